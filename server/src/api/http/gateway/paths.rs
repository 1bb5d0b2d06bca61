//! Maps the gateway's paths to RPCs, as etcd does.
//!
//! Invariant: every RPC in the descriptors has a path, except RangeStream and gRPC health, which
//! etcd does not map either; a test checks this. Must not know: how the RPCs are implemented.

use crate::methods::{METHODS, MethodEffect};

/// A gateway path and the RPC that it maps to.
#[derive(Debug, Clone, Copy)]
pub struct GatewayPath {
    /// The path of the HTTP request.
    pub path: &'static str,
    /// The fully qualified name of the gRPC service.
    pub service: &'static str,
    /// The name of the method within its service.
    pub method: &'static str,
}

const fn entry(path: &'static str, service: &'static str, method: &'static str) -> GatewayPath {
    GatewayPath { path, service, method }
}

const KV: &str = "etcdserverpb.KV";
const WATCH: &str = "etcdserverpb.Watch";
const LEASE: &str = "etcdserverpb.Lease";
const CLUSTER: &str = "etcdserverpb.Cluster";
const MAINTENANCE: &str = "etcdserverpb.Maintenance";
const AUTH: &str = "etcdserverpb.Auth";
const LOCK: &str = "v3lockpb.Lock";
const ELECTION: &str = "v3electionpb.Election";
const ADMIN: &str = "engram.admin.Admin";

/// The paths of Engram's own service.
pub(super) const ADMIN_PATHS: &[GatewayPath] = &[
    entry("/v3/engram/overview", ADMIN, "Overview"),
    entry("/v3/engram/history", ADMIN, "History"),
    entry("/v3/engram/load", ADMIN, "Load"),
    entry("/v3/engram/sizes", ADMIN, "Sizes"),
    entry("/v3/engram/versions", ADMIN, "Versions"),
    entry("/v3/engram/limit/list", ADMIN, "LimitList"),
    entry("/v3/engram/limit/change", ADMIN, "LimitChange"),
    entry("/v3/engram/repair/reset", ADMIN, "RepairReset"),
    entry("/v3/engram/follow", ADMIN, "Follow"),
    entry("/v3/engram/replay", ADMIN, "Replay"),
];

/// The paths of etcd's gateway.
pub const GATEWAY_PATHS: &[GatewayPath] = &[
    entry("/v3/kv/range", KV, "Range"),
    entry("/v3/kv/put", KV, "Put"),
    entry("/v3/kv/deleterange", KV, "DeleteRange"),
    entry("/v3/kv/txn", KV, "Txn"),
    entry("/v3/kv/compaction", KV, "Compact"),
    entry("/v3/watch", WATCH, "Watch"),
    entry("/v3/lease/grant", LEASE, "LeaseGrant"),
    entry("/v3/lease/revoke", LEASE, "LeaseRevoke"),
    entry("/v3/kv/lease/revoke", LEASE, "LeaseRevoke"),
    entry("/v3/lease/keepalive", LEASE, "LeaseKeepAlive"),
    entry("/v3/lease/timetolive", LEASE, "LeaseTimeToLive"),
    entry("/v3/kv/lease/timetolive", LEASE, "LeaseTimeToLive"),
    entry("/v3/lease/leases", LEASE, "LeaseLeases"),
    entry("/v3/kv/lease/leases", LEASE, "LeaseLeases"),
    entry("/v3/cluster/member/add", CLUSTER, "MemberAdd"),
    entry("/v3/cluster/member/remove", CLUSTER, "MemberRemove"),
    entry("/v3/cluster/member/update", CLUSTER, "MemberUpdate"),
    entry("/v3/cluster/member/list", CLUSTER, "MemberList"),
    entry("/v3/cluster/member/promote", CLUSTER, "MemberPromote"),
    entry("/v3/maintenance/alarm", MAINTENANCE, "Alarm"),
    entry("/v3/maintenance/status", MAINTENANCE, "Status"),
    entry("/v3/maintenance/defragment", MAINTENANCE, "Defragment"),
    entry("/v3/maintenance/hash", MAINTENANCE, "Hash"),
    entry("/v3/maintenance/hashkv", MAINTENANCE, "HashKV"),
    entry("/v3/maintenance/snapshot", MAINTENANCE, "Snapshot"),
    entry("/v3/maintenance/transfer-leadership", MAINTENANCE, "MoveLeader"),
    entry("/v3/maintenance/downgrade", MAINTENANCE, "Downgrade"),
    entry("/v3/auth/enable", AUTH, "AuthEnable"),
    entry("/v3/auth/disable", AUTH, "AuthDisable"),
    entry("/v3/auth/status", AUTH, "AuthStatus"),
    entry("/v3/auth/authenticate", AUTH, "Authenticate"),
    entry("/v3/auth/user/add", AUTH, "UserAdd"),
    entry("/v3/auth/user/get", AUTH, "UserGet"),
    entry("/v3/auth/user/list", AUTH, "UserList"),
    entry("/v3/auth/user/delete", AUTH, "UserDelete"),
    entry("/v3/auth/user/changepw", AUTH, "UserChangePassword"),
    entry("/v3/auth/user/grant", AUTH, "UserGrantRole"),
    entry("/v3/auth/user/revoke", AUTH, "UserRevokeRole"),
    entry("/v3/auth/role/add", AUTH, "RoleAdd"),
    entry("/v3/auth/role/get", AUTH, "RoleGet"),
    entry("/v3/auth/role/list", AUTH, "RoleList"),
    entry("/v3/auth/role/delete", AUTH, "RoleDelete"),
    entry("/v3/auth/role/grant", AUTH, "RoleGrantPermission"),
    entry("/v3/auth/role/revoke", AUTH, "RoleRevokePermission"),
    entry("/v3/lock/lock", LOCK, "Lock"),
    entry("/v3/lock/unlock", LOCK, "Unlock"),
    entry("/v3/election/campaign", ELECTION, "Campaign"),
    entry("/v3/election/proclaim", ELECTION, "Proclaim"),
    entry("/v3/election/leader", ELECTION, "Leader"),
    entry("/v3/election/observe", ELECTION, "Observe"),
    entry("/v3/election/resign", ELECTION, "Resign"),
];

/// Returns whether a path belongs to an RPC that only reads.
pub(crate) fn only_reads(path: &str) -> bool {
    GATEWAY_PATHS.iter().chain(ADMIN_PATHS).filter(|it| it.path == path).any(|path| {
        let mut reading = METHODS.iter().filter(|it| it.effect == MethodEffect::Reads);
        reading.any(|it| (it.service.name(), it.name) == (path.service, path.method))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_rpc_that_etcd_maps_has_a_path() {
        let mapped: BTreeSet<_> = GATEWAY_PATHS
            .iter()
            .chain(ADMIN_PATHS)
            .map(|path| (path.service, path.method))
            .collect();
        let served: BTreeSet<_> = METHODS
            .iter()
            .map(|method| (method.service.name(), method.name))
            .filter(|(service, method)| !service.starts_with("grpc.") && *method != "RangeStream")
            .collect();
        assert_eq!(mapped, served);
        let distinct: BTreeSet<_> = GATEWAY_PATHS.iter().map(|path| path.path).collect();
        assert_eq!((distinct.len(), GATEWAY_PATHS.len()), (51, 51));
    }
}
