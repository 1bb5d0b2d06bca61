//! The calls that the authentication comparison makes, and their callers.

use proto::etcdserverpb as pb;

pub(super) use crate::diff::caller::{CallerKind, PASSWORD_MARK, USERS, password};

/// One API call in the authentication comparison.
#[derive(Debug, Clone)]
pub(super) enum AuthCall {
    AuthEnable,
    AuthDisable,
    AuthStatus,
    /// A login with a user name and a password.
    Authenticate(&'static str, String),
    UserAdd(pb::AuthUserAddRequest),
    UserGet(&'static str),
    UserList,
    UserDelete(&'static str),
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    UserGrantRole(&'static str, &'static str),
    UserRevokeRole(&'static str, &'static str),
    RoleAdd(&'static str),
    RoleGet(&'static str),
    RoleList,
    RoleDelete(&'static str),
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    Range(pb::RangeRequest),
    RangeStream(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(i64),
    /// The creation of a watch. Only its first response is compared.
    Watch(pb::WatchCreateRequest),
    LeaseGrant(i64),
    LeaseRevoke(i64),
    LeaseKeepAlive(i64),
    LeaseTimeToLive(i64, bool),
    LeaseLeases,
    Status,
    MemberList,
    MemberRemove,
    Alarm(pb::AlarmRequest),
    HashKv,
    Defragment,
    MoveLeader,
}

/// One call, with its caller and the member that receives it.
#[derive(Debug, Clone)]
pub(super) struct AuthStep {
    pub(super) caller: CallerKind,
    pub(super) member: usize,
    pub(super) call: AuthCall,
}
