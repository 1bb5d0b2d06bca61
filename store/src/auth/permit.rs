//! Checks the permissions that a call requires against the permissions of its caller.
//!
//! Invariants: the default is to deny, so a call requires root unless it has its own rule. A
//! transaction requires the permissions of all its operations, in both branches and at any depth. A
//! range is checked as the client sent it, before its end is rewritten (GHSA-xg4h-6gfc-h4m8).
//! Compat: the errors, and the order in which they are checked, match etcd.

use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use proto::status::EtcdError;

use super::state::{AuthState, ROOT};
use super::{AuthCaller, Call};
use crate::leases::Leases;
use crate::types::LeaseId;

/// Checks that `caller` may make `check_call`. Every call is allowed while authentication is
/// disabled.
pub(crate) fn permit(
    auth: &AuthState,
    leases: &Leases,
    caller: AuthCaller<'_>,
    call: &Call<'_>,
) -> Result<(), EtcdError> {
    if !auth.enabled {
        return Ok(());
    }
    Permit { auth, leases, caller }.check_call(call)
}

struct Permit<'s> {
    auth: &'s AuthState,
    leases: &'s Leases,
    caller: AuthCaller<'s>,
}

/// The kind of access to keys.
#[derive(Clone, Copy)]
enum KeyAccess {
    Read,
    Write,
}

type PermitResult = Result<(), EtcdError>;

impl Permit<'_> {
    fn check_call(&self, call: &Call<'_>) -> PermitResult {
        match *call {
            Call::Range(range) => self.check_keys(KeyAccess::Read, &range.key, &range.range_end),
            Call::Watch { key, range_end } => self.check_keys(KeyAccess::Read, key, range_end),
            Call::Put(put) => self.check_put(put),
            Call::DeleteRange(delete) => self.check_delete_range(delete),
            Call::Txn(txn) => self.check_txn(txn),
            Call::LeaseRevoke(id) | Call::LeaseKeepAlive(id) => {
                self.require_user()?;
                self.check_lease(KeyAccess::Write, id)
            }
            Call::LeaseTimeToLive { id, keys } => {
                self.require_user()?;
                if keys { self.check_lease(KeyAccess::Read, id) } else { Ok(()) }
            }
            Call::LeaseLeases => self.check_all_leases(),
            Call::LeaseGrant | Call::Status | Call::MemberList | Call::AlarmList => {
                self.require_user()
            }
            Call::AuthStatus | Call::Authenticate => Ok(()),
            Call::UserGet(name) => match self.require_root() {
                Err(_) if name == self.caller.username => Ok(()),
                decided => decided,
            },
            Call::RoleGet(role) => match self.require_root() {
                Err(_) if self.has_role(role) => Ok(()),
                decided => decided,
            },
            Call::Administration => self.require_root(),
        }
    }

    /// Requires an authenticated user. Compat: a client certificate without a name counts as a
    /// user.
    fn require_user(&self) -> PermitResult {
        match self.caller.username.is_empty() && self.caller.auth_revision == 0 {
            true => Err(EtcdError::UserEmpty),
            false => Ok(()),
        }
    }

    /// Requires the root role. Compat: the auth revision is not checked, so an older root token is
    /// still accepted for administration.
    fn require_root(&self) -> PermitResult {
        if self.caller.username.is_empty() {
            return Err(EtcdError::UserEmpty);
        }
        let account = self.auth.account(self.caller.username).ok_or(EtcdError::UserNotFound)?;
        match account.has_role(ROOT) {
            true => Ok(()),
            false => Err(EtcdError::PermissionDenied),
        }
    }

    fn has_role(&self, role: &str) -> bool {
        self.auth.account(self.caller.username).is_some_and(|account| account.has_role(role))
    }

    fn check_keys(&self, access: KeyAccess, key: &[u8], range_end: &[u8]) -> PermitResult {
        if self.caller.auth_revision == 0 {
            return Err(EtcdError::UserEmpty);
        }
        if self.caller.auth_revision < self.auth.revision {
            return Err(EtcdError::AuthOldRevision);
        }
        let account = self.auth.account(self.caller.username).ok_or(EtcdError::PermissionDenied)?;
        if account.has_role(ROOT) {
            return Ok(());
        }
        let granted = account.granted(self.auth);
        let covered = match access {
            KeyAccess::Read => granted.read.covers(key, range_end),
            KeyAccess::Write => granted.write.covers(key, range_end),
        };
        if covered { Ok(()) } else { Err(EtcdError::PermissionDenied) }
    }

    /// Authorizes a put, which can also affect the other keys of a lease and return the previous
    /// value (GHSA-x35m-3gp4-4fh5). Compat: keeping the existing value or lease does not reveal it,
    /// and needs no further permission.
    fn check_put(&self, put: &PutRequest) -> PermitResult {
        self.check_keys(KeyAccess::Write, &put.key, &[])?;
        self.check_lease(KeyAccess::Write, LeaseId(put.lease))?;
        match put.prev_kv {
            true => self.check_keys(KeyAccess::Read, &put.key, &[]),
            false => Ok(()),
        }
    }

    fn check_delete_range(&self, delete: &DeleteRangeRequest) -> PermitResult {
        self.check_keys(KeyAccess::Write, &delete.key, &delete.range_end)?;
        match delete.prev_kv {
            true => self.check_keys(KeyAccess::Read, &delete.key, &delete.range_end),
            false => Ok(()),
        }
    }

    fn check_txn(&self, txn: &TxnRequest) -> PermitResult {
        for compare in &txn.compare {
            self.check_keys(KeyAccess::Read, &compare.key, &compare.range_end)?;
        }
        txn.success
            .iter()
            .chain(&txn.failure)
            .try_for_each(|operation| self.check_operation(operation))
    }

    fn check_operation(&self, operation: &RequestOp) -> PermitResult {
        match &operation.request {
            Some(Operation::RequestRange(range)) => {
                self.check_keys(KeyAccess::Read, &range.key, &range.range_end)
            }
            Some(Operation::RequestPut(put)) => self.check_put(put),
            Some(Operation::RequestDeleteRange(delete)) => self.check_delete_range(delete),
            Some(Operation::RequestTxn(txn)) => self.check_txn(txn),
            None => Ok(()),
        }
    }

    /// Requires access to all keys of a lease. A lease that has no keys or does not exist needs no
    /// permission.
    fn check_lease(&self, access: KeyAccess, id: LeaseId) -> PermitResult {
        if id == LeaseId(0) || self.require_root().is_ok() {
            return Ok(());
        }
        self.leases.keys(id).iter().try_for_each(|key| self.check_keys(access, key, &[]))
    }

    fn check_all_leases(&self) -> PermitResult {
        self.require_user()?;
        if self.require_root().is_ok() {
            return Ok(());
        }
        self.leases.attached_keys().try_for_each(|key| self.check_keys(KeyAccess::Read, key, &[]))
    }
}
