//! The table of all RPCs on the client port.
//!
//! Invariant: the table lists exactly the methods of etcd's services, Engram's own, gRPC health and
//! reflection; a test compares it with the `.proto` files.

/// The streaming type of a call, as in the metric label `grpc_type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum CallType {
    Unary,
    ServerStream,
    BidiStream,
}

impl CallType {
    /// Returns the value of the `grpc_type` metric label.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            CallType::Unary => "unary",
            CallType::ServerStream => "server_stream",
            CallType::BidiStream => "bidi_stream",
        }
    }
}

/// The service that a path belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the name of a gRPC service")]
pub enum Service {
    Kv,
    Watch,
    Lease,
    Cluster,
    Maintenance,
    Auth,
    Lock,
    Election,
    Health,
    Reflection,
    ReflectionAlpha,
    Admin,
}

impl Service {
    /// Returns the fully qualified gRPC service name.
    pub const fn name(self) -> &'static str {
        match self {
            Service::Kv => "etcdserverpb.KV",
            Service::Watch => "etcdserverpb.Watch",
            Service::Lease => "etcdserverpb.Lease",
            Service::Cluster => "etcdserverpb.Cluster",
            Service::Maintenance => "etcdserverpb.Maintenance",
            Service::Auth => "etcdserverpb.Auth",
            Service::Lock => "v3lockpb.Lock",
            Service::Election => "v3electionpb.Election",
            Service::Health => "grpc.health.v1.Health",
            Service::Reflection => "grpc.reflection.v1.ServerReflection",
            Service::ReflectionAlpha => "grpc.reflection.v1alpha.ServerReflection",
            Service::Admin => "engram.admin.Admin",
        }
    }
}

/// The effect that an RPC can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MethodEffect {
    /// The call only reads, so `engram ctl console` passes it on.
    Reads,
    /// The call renews a lease, which is too frequent for the audit log.
    Renews,
    /// The call can change the cluster, log in or copy all data. The audit log records it under
    /// this action, unless its handler describes it more precisely.
    Audited(&'static str),
}

/// The description of one RPC.
#[derive(Debug, Clone, Copy)]
pub struct Method {
    /// The service that has the method.
    pub service: Service,
    /// The name of the method within its service.
    pub name: &'static str,
    pub(crate) call_type: CallType,
    pub(crate) effect: MethodEffect,
}

impl Method {
    /// Returns whether a learner serves this RPC. A learner serves only serializable range
    /// requests.
    ///
    /// *Source*: etcd.
    pub(crate) fn is_served_by_learners(&self) -> bool {
        matches!(
            (self.service, self.name),
            (Service::Kv, "Range")
                | (Service::Maintenance, "Status" | "Snapshot")
                | (Service::Admin, _)
        )
    }
}

use CallType::{BidiStream, ServerStream, Unary};
use MethodEffect::{Audited, Reads, Renews};

const fn method(
    service: Service,
    name: &'static str,
    call_type: CallType,
    effect: MethodEffect,
) -> Method {
    Method { service, name, call_type, effect }
}

/// Every RPC.
pub const METHODS: &[Method] = &[
    method(Service::Kv, "Range", Unary, Reads),
    method(Service::Kv, "RangeStream", ServerStream, Reads),
    method(Service::Kv, "Put", Unary, Audited("put")),
    method(Service::Kv, "DeleteRange", Unary, Audited("delete")),
    method(Service::Kv, "Txn", Unary, Audited("txn")),
    method(Service::Kv, "Compact", Unary, Audited("compact")),
    method(Service::Watch, "Watch", BidiStream, Reads),
    method(Service::Lease, "LeaseGrant", Unary, Audited("lease-grant")),
    method(Service::Lease, "LeaseRevoke", Unary, Audited("lease-revoke")),
    method(Service::Lease, "LeaseKeepAlive", BidiStream, Renews),
    method(Service::Lease, "LeaseTimeToLive", Unary, Reads),
    method(Service::Lease, "LeaseLeases", Unary, Reads),
    method(Service::Cluster, "MemberAdd", Unary, Audited("member-add")),
    method(Service::Cluster, "MemberRemove", Unary, Audited("member-remove")),
    method(Service::Cluster, "MemberUpdate", Unary, Audited("member-update")),
    method(Service::Cluster, "MemberList", Unary, Reads),
    method(Service::Cluster, "MemberPromote", Unary, Audited("member-promote")),
    method(Service::Maintenance, "Alarm", Unary, Audited("alarm")),
    method(Service::Maintenance, "Status", Unary, Reads),
    method(Service::Maintenance, "Defragment", Unary, Audited("defragment")),
    method(Service::Maintenance, "Hash", Unary, Reads),
    method(Service::Maintenance, "HashKV", Unary, Reads),
    method(Service::Maintenance, "Snapshot", ServerStream, Audited("snapshot")),
    method(Service::Maintenance, "MoveLeader", Unary, Audited("move-leader")),
    method(Service::Maintenance, "Downgrade", Unary, Audited("downgrade")),
    method(Service::Auth, "AuthEnable", Unary, Audited("auth")),
    method(Service::Auth, "AuthDisable", Unary, Audited("auth")),
    method(Service::Auth, "AuthStatus", Unary, Reads),
    method(Service::Auth, "Authenticate", Unary, Audited("login")),
    method(Service::Auth, "UserAdd", Unary, Audited("auth")),
    method(Service::Auth, "UserGet", Unary, Reads),
    method(Service::Auth, "UserList", Unary, Reads),
    method(Service::Auth, "UserDelete", Unary, Audited("auth")),
    method(Service::Auth, "UserChangePassword", Unary, Audited("auth")),
    method(Service::Auth, "UserGrantRole", Unary, Audited("auth")),
    method(Service::Auth, "UserRevokeRole", Unary, Audited("auth")),
    method(Service::Auth, "RoleAdd", Unary, Audited("auth")),
    method(Service::Auth, "RoleGet", Unary, Reads),
    method(Service::Auth, "RoleList", Unary, Reads),
    method(Service::Auth, "RoleDelete", Unary, Audited("auth")),
    method(Service::Auth, "RoleGrantPermission", Unary, Audited("auth")),
    method(Service::Auth, "RoleRevokePermission", Unary, Audited("auth")),
    method(Service::Lock, "Lock", Unary, Audited("lock")),
    method(Service::Lock, "Unlock", Unary, Audited("unlock")),
    method(Service::Election, "Campaign", Unary, Audited("campaign")),
    method(Service::Election, "Proclaim", Unary, Audited("proclaim")),
    method(Service::Election, "Leader", Unary, Reads),
    method(Service::Election, "Observe", ServerStream, Reads),
    method(Service::Election, "Resign", Unary, Audited("resign")),
    method(Service::Health, "Check", Unary, Reads),
    method(Service::Health, "List", Unary, Reads),
    method(Service::Health, "Watch", ServerStream, Reads),
    method(Service::Reflection, "ServerReflectionInfo", BidiStream, Reads),
    method(Service::ReflectionAlpha, "ServerReflectionInfo", BidiStream, Reads),
    method(Service::Admin, "Overview", Unary, Reads),
    method(Service::Admin, "History", Unary, Reads),
    method(Service::Admin, "Load", Unary, Reads),
    method(Service::Admin, "Sizes", Unary, Reads),
    method(Service::Admin, "Versions", Unary, Reads),
    method(Service::Admin, "LimitList", Unary, Reads),
    method(Service::Admin, "LimitChange", Unary, Audited("limit-change")),
    method(Service::Admin, "RepairReset", Unary, Audited("repair-reset")),
    method(Service::Admin, "Follow", Unary, Audited("follow")),
    method(Service::Admin, "Replay", Unary, Audited("replay")),
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_method_table_matches_the_proto_files() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/messages/proto");
        let names = ["kv", "watch", "lease", "cluster", "maintenance", "auth", "lock", "election"];
        let files: Vec<String> = names
            .iter()
            .map(|name| format!("etcd/{name}.proto"))
            .chain(["engram/admin.proto".to_owned()])
            .collect();
        let set = protox::compile(&files, [root]).expect("the proto files compile");
        let mut described = BTreeSet::new();
        for file in &set.file {
            for service in &file.service {
                let full = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    let call_type = match (method.client_streaming(), method.server_streaming()) {
                        (false, false) => "unary",
                        (false, true) => "server_stream",
                        _ => "bidi_stream",
                    };
                    described.insert((full.clone(), method.name().to_owned(), call_type));
                }
            }
        }
        let table: BTreeSet<_> = METHODS
            .iter()
            // gRPC's own services are described by their own crates.
            .filter(|method| !method.service.name().starts_with("grpc."))
            .map(|m| (m.service.name().to_owned(), m.name.to_owned(), m.call_type.label()))
            .collect();
        assert_eq!(table, described);
    }
}
