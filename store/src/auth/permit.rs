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
use super::{Asker, Call};
use crate::leases::Leases;
use crate::types::LeaseId;

/// Checks that `asker` may make `call`. Every call is allowed while authentication is disabled.
pub(crate) fn permit(
    auth: &AuthState,
    leases: &Leases,
    asker: Asker<'_>,
    call: &Call<'_>,
) -> Result<(), EtcdError> {
    if !auth.enabled {
        return Ok(());
    }
    Permit { auth, leases, asker }.call(call)
}

struct Permit<'s> {
    auth: &'s AuthState,
    leases: &'s Leases,
    asker: Asker<'s>,
}

/// The kind of access to keys.
#[derive(Clone, Copy)]
enum Use {
    Read,
    Write,
}

type PermitResult = Result<(), EtcdError>;

impl Permit<'_> {
    fn call(&self, call: &Call<'_>) -> PermitResult {
        match *call {
            Call::Range(range) => self.keys(Use::Read, &range.key, &range.range_end),
            Call::Watch { key, range_end } => self.keys(Use::Read, key, range_end),
            Call::Put(put) => self.put(put),
            Call::DeleteRange(delete) => self.delete_range(delete),
            Call::Txn(txn) => self.txn(txn),
            Call::LeaseRevoke(id) | Call::LeaseKeepAlive(id) => {
                self.user()?;
                self.lease(Use::Write, id)
            }
            Call::LeaseTimeToLive { id, keys } => {
                self.user()?;
                if keys { self.lease(Use::Read, id) } else { Ok(()) }
            }
            Call::LeaseLeases => self.all_leases(),
            Call::LeaseGrant | Call::Status | Call::MemberList | Call::AlarmList => self.user(),
            Call::AuthStatus | Call::Authenticate => Ok(()),
            Call::UserGet(name) => match self.root() {
                Err(_) if name == self.asker.username => Ok(()),
                decided => decided,
            },
            Call::RoleGet(role) => match self.root() {
                Err(_) if self.has_role(role) => Ok(()),
                decided => decided,
            },
            Call::Administration => self.root(),
        }
    }

    /// Requires an authenticated user. Compat: a client certificate without a name counts as a
    /// user.
    fn user(&self) -> PermitResult {
        match self.asker.username.is_empty() && self.asker.auth_revision == 0 {
            true => Err(EtcdError::UserEmpty),
            false => Ok(()),
        }
    }

    /// Requires the root role. Compat: the auth revision is not checked, so an older root token is
    /// still accepted for administration.
    fn root(&self) -> PermitResult {
        if self.asker.username.is_empty() {
            return Err(EtcdError::UserEmpty);
        }
        let account = self.auth.account(self.asker.username).ok_or(EtcdError::UserNotFound)?;
        match account.has_role(ROOT) {
            true => Ok(()),
            false => Err(EtcdError::PermissionDenied),
        }
    }

    fn has_role(&self, role: &str) -> bool {
        self.auth.account(self.asker.username).is_some_and(|account| account.has_role(role))
    }

    fn keys(&self, what: Use, key: &[u8], range_end: &[u8]) -> PermitResult {
        if self.asker.auth_revision == 0 {
            return Err(EtcdError::UserEmpty);
        }
        if self.asker.auth_revision < self.auth.revision {
            return Err(EtcdError::AuthOldRevision);
        }
        let account = self.auth.account(self.asker.username).ok_or(EtcdError::PermissionDenied)?;
        if account.has_role(ROOT) {
            return Ok(());
        }
        let granted = account.granted(self.auth);
        let covered = match what {
            Use::Read => granted.read.cover(key, range_end),
            Use::Write => granted.write.cover(key, range_end),
        };
        if covered { Ok(()) } else { Err(EtcdError::PermissionDenied) }
    }

    /// Authorizes a put, which can also affect the other keys of a lease and return the previous
    /// value (GHSA-x35m-3gp4-4fh5). Compat: keeping the existing value or lease does not reveal it,
    /// and needs no further permission.
    fn put(&self, put: &PutRequest) -> PermitResult {
        self.keys(Use::Write, &put.key, &[])?;
        self.lease(Use::Write, LeaseId(put.lease))?;
        match put.prev_kv {
            true => self.keys(Use::Read, &put.key, &[]),
            false => Ok(()),
        }
    }

    fn delete_range(&self, delete: &DeleteRangeRequest) -> PermitResult {
        self.keys(Use::Write, &delete.key, &delete.range_end)?;
        match delete.prev_kv {
            true => self.keys(Use::Read, &delete.key, &delete.range_end),
            false => Ok(()),
        }
    }

    fn txn(&self, txn: &TxnRequest) -> PermitResult {
        for compare in &txn.compare {
            self.keys(Use::Read, &compare.key, &compare.range_end)?;
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| self.operation(operation))
    }

    fn operation(&self, operation: &RequestOp) -> PermitResult {
        match &operation.request {
            Some(Operation::RequestRange(range)) => {
                self.keys(Use::Read, &range.key, &range.range_end)
            }
            Some(Operation::RequestPut(put)) => self.put(put),
            Some(Operation::RequestDeleteRange(delete)) => self.delete_range(delete),
            Some(Operation::RequestTxn(txn)) => self.txn(txn),
            None => Ok(()),
        }
    }

    /// Requires access to all keys of a lease. A lease that has no keys or does not exist needs no
    /// permission.
    fn lease(&self, what: Use, id: LeaseId) -> PermitResult {
        if id == LeaseId(0) || self.root().is_ok() {
            return Ok(());
        }
        self.leases.keys(id).iter().try_for_each(|key| self.keys(what, key, &[]))
    }

    fn all_leases(&self) -> PermitResult {
        self.user()?;
        if self.root().is_ok() {
            return Ok(());
        }
        self.leases.attached_keys().try_for_each(|key| self.keys(Use::Read, key, &[]))
    }
}
