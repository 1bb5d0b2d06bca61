//! Describes a request for the purpose of authorization, with one variant for each kind of call.
//!
//! Invariant: a call without its own variant is [`Call::Administration`], so an overlooked call
//! requires root. Must not know: the caller, or which permissions are granted.

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use raft_proto::log::command;

use crate::types::LeaseId;

/// An API call, with the request fields that authorization depends on.
#[derive(Clone, Copy, Debug)]
pub enum Call<'r> {
    /// Reads keys, with either a unary or a streamed response.
    Range(&'r RangeRequest),
    /// Watches keys. The range is as the client sent it: a range end of `[]` means a single key,
    /// and `[0]` means no upper bound.
    Watch {
        /// The first key; never empty.
        key: &'r [u8],
        /// The end of the range, encoded as in a range request.
        range_end: &'r [u8],
    },
    /// Writes a key.
    Put(&'r PutRequest),
    /// Deletes keys.
    DeleteRange(&'r DeleteRangeRequest),
    /// A transaction, which may contain reads, writes, deletions and nested transactions.
    Txn(&'r TxnRequest),
    /// Grants a lease.
    LeaseGrant,
    /// Revokes a lease and deletes its keys.
    LeaseRevoke(LeaseId),
    /// Renews a lease, which keeps its keys alive.
    LeaseKeepAlive(LeaseId),
    /// Queries the remaining TTL of a lease.
    LeaseTimeToLive {
        /// The ID of the lease.
        id: LeaseId,
        /// Whether the keys attached to the lease are requested too.
        keys: bool,
    },
    /// Lists all leases.
    LeaseLeases,
    /// Queries the status of a member.
    Status,
    /// Lists the members.
    MemberList,
    /// Lists alarms.
    AlarmList,
    /// Queries whether authentication is enabled.
    AuthStatus,
    /// Requests an auth token.
    Authenticate,
    /// Reads a user.
    UserGet(&'r str),
    /// Reads a role.
    RoleGet(&'r str),
    /// Any other call: membership changes, maintenance, compaction, and management of users and
    /// roles.
    Administration,
}

impl<'r> Call<'r> {
    /// Returns the call that corresponds to a log command.
    pub fn from_command(request: &'r command::Request) -> Self {
        use command::Request;
        match request {
            Request::Put(put) => Call::Put(put),
            Request::DeleteRange(delete) => Call::DeleteRange(delete),
            Request::Txn(txn) => Call::Txn(txn),
            Request::LeaseGrant(_) => Call::LeaseGrant,
            Request::LeaseRevoke(revoke) => Call::LeaseRevoke(LeaseId(revoke.id)),
            Request::Authenticate(_) => Call::Authenticate,
            Request::Alarm(alarm) if alarm.action == AlarmAction::Get as i32 => Call::AlarmList,
            _ => Call::Administration,
        }
    }
}
