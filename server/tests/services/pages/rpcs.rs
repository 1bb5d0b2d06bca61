//! The support level of each RPC.
//!
//! Invariant: the table lists exactly the methods that the server routes; a test compares them.

use engram_server::methods::Service;

use super::support::{SAME, SupportClaim, better, partly};

/// Engram's support for one RPC.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RpcSupport {
    pub(crate) service: Service,
    pub(crate) name: &'static str,
    pub(crate) support: SupportClaim,
}

const fn rpc(service: Service, name: &'static str, support: SupportClaim) -> RpcSupport {
    RpcSupport { service, name, support }
}

/// All RPCs.
#[rustfmt::skip]
pub(crate) const RPCS: &[RpcSupport] = &[
    rpc(Service::Kv, "Range", SAME),
    rpc(Service::Kv, "RangeStream", better(
        "with a sort target and no order the range is sorted as a whole; etcd sorts \
         each chunk by the target, and then skips or repeats keys")),
    rpc(Service::Kv, "Put", SAME),
    rpc(Service::Kv, "DeleteRange", SAME),
    rpc(Service::Kv, "Txn", partly(
        "nesting ends at 32 levels; better: a put that keeps what the same transaction deleted \
         does not crash the member")),
    rpc(Service::Kv, "Compact", SAME),
    rpc(Service::Watch, "Watch", better(
        "ends within a second when its user loses read permission")),
    rpc(Service::Lease, "LeaseGrant", SAME),
    rpc(Service::Lease, "LeaseRevoke", SAME),
    rpc(Service::Lease, "LeaseKeepAlive", SAME),
    rpc(Service::Lease, "LeaseTimeToLive", better(
        "the remaining TTL survives elections and restarts; etcd needs a feature gate for that")),
    rpc(Service::Lease, "LeaseLeases", SAME),
    rpc(Service::Cluster, "MemberAdd", SAME),
    rpc(Service::Cluster, "MemberRemove", SAME),
    rpc(Service::Cluster, "MemberUpdate", better(
        "invalid or missing peer URLs are rejected")),
    rpc(Service::Cluster, "MemberList", SAME),
    rpc(Service::Cluster, "MemberPromote", SAME),
    rpc(Service::Maintenance, "Alarm", better(
        "CORRUPT is raised within an election timeout, by continuous comparison")),
    rpc(Service::Maintenance, "Status", SAME),
    rpc(Service::Maintenance, "Defragment", better(
        "does not block reads or writes")),
    rpc(Service::Maintenance, "Hash", better(
        "equal on members with the same last entry; etcd's covers its whole file")),
    rpc(Service::Maintenance, "HashKV", SAME),
    rpc(Service::Maintenance, "Snapshot", SAME),
    rpc(Service::Maintenance, "MoveLeader", SAME),
    rpc(Service::Maintenance, "Downgrade", partly(
        "`ENABLE` is recorded and shown by Status; no version changes, as the files are not \
         etcd's. To go back to etcd, use a snapshot")),
    rpc(Service::Auth, "AuthEnable", SAME),
    rpc(Service::Auth, "AuthDisable", SAME),
    rpc(Service::Auth, "AuthStatus", SAME),
    rpc(Service::Auth, "Authenticate", better(
        "an unknown user takes as long as a wrong password")),
    rpc(Service::Auth, "UserAdd", SAME),
    rpc(Service::Auth, "UserGet", SAME),
    rpc(Service::Auth, "UserList", SAME),
    rpc(Service::Auth, "UserDelete", SAME),
    rpc(Service::Auth, "UserChangePassword", SAME),
    rpc(Service::Auth, "UserGrantRole", SAME),
    rpc(Service::Auth, "UserRevokeRole", SAME),
    rpc(Service::Auth, "RoleAdd", SAME),
    rpc(Service::Auth, "RoleGet", SAME),
    rpc(Service::Auth, "RoleList", SAME),
    rpc(Service::Auth, "RoleDelete", SAME),
    rpc(Service::Auth, "RoleGrantPermission", SAME),
    rpc(Service::Auth, "RoleRevokePermission", SAME),
    rpc(Service::Lock, "Lock", SAME),
    rpc(Service::Lock, "Unlock", SAME),
    rpc(Service::Election, "Campaign", SAME),
    rpc(Service::Election, "Proclaim", SAME),
    rpc(Service::Election, "Leader", SAME),
    rpc(Service::Election, "Observe", SAME),
    rpc(Service::Election, "Resign", SAME),
    rpc(Service::Health, "Check", SAME),
    rpc(Service::Health, "List", SAME),
    rpc(Service::Health, "Watch", SAME),
    rpc(Service::Reflection, "ServerReflectionInfo",
        better("etcd has none")),
    rpc(Service::ReflectionAlpha, "ServerReflectionInfo",
        better("etcd has none")),
];

#[cfg(test)]
mod tests {
    use engram_server::methods::{METHODS, Service};

    use super::RPCS;

    #[test]
    fn the_page_lists_every_method_that_the_server_routes() {
        let listed: Vec<_> = RPCS.iter().map(|rpc| (rpc.service, rpc.name)).collect();
        let routed: Vec<_> = METHODS
            .iter()
            .filter(|method| method.service != Service::Admin)
            .map(|method| (method.service, method.name))
            .collect();
        assert_eq!(listed, routed);
    }
}
