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

/// The description of one RPC.
#[derive(Debug, Clone, Copy)]
pub struct Method {
    /// The service that has the method.
    pub service: Service,
    /// The name of the method within its service.
    pub name: &'static str,
    pub(crate) call_type: CallType,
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

const fn method(service: Service, name: &'static str, call_type: CallType) -> Method {
    Method { service, name, call_type }
}

/// Every RPC.
pub const METHODS: &[Method] = &[
    method(Service::Kv, "Range", Unary),
    method(Service::Kv, "RangeStream", ServerStream),
    method(Service::Kv, "Put", Unary),
    method(Service::Kv, "DeleteRange", Unary),
    method(Service::Kv, "Txn", Unary),
    method(Service::Kv, "Compact", Unary),
    method(Service::Watch, "Watch", BidiStream),
    method(Service::Lease, "LeaseGrant", Unary),
    method(Service::Lease, "LeaseRevoke", Unary),
    method(Service::Lease, "LeaseKeepAlive", BidiStream),
    method(Service::Lease, "LeaseTimeToLive", Unary),
    method(Service::Lease, "LeaseLeases", Unary),
    method(Service::Cluster, "MemberAdd", Unary),
    method(Service::Cluster, "MemberRemove", Unary),
    method(Service::Cluster, "MemberUpdate", Unary),
    method(Service::Cluster, "MemberList", Unary),
    method(Service::Cluster, "MemberPromote", Unary),
    method(Service::Maintenance, "Alarm", Unary),
    method(Service::Maintenance, "Status", Unary),
    method(Service::Maintenance, "Defragment", Unary),
    method(Service::Maintenance, "Hash", Unary),
    method(Service::Maintenance, "HashKV", Unary),
    method(Service::Maintenance, "Snapshot", ServerStream),
    method(Service::Maintenance, "MoveLeader", Unary),
    method(Service::Maintenance, "Downgrade", Unary),
    method(Service::Auth, "AuthEnable", Unary),
    method(Service::Auth, "AuthDisable", Unary),
    method(Service::Auth, "AuthStatus", Unary),
    method(Service::Auth, "Authenticate", Unary),
    method(Service::Auth, "UserAdd", Unary),
    method(Service::Auth, "UserGet", Unary),
    method(Service::Auth, "UserList", Unary),
    method(Service::Auth, "UserDelete", Unary),
    method(Service::Auth, "UserChangePassword", Unary),
    method(Service::Auth, "UserGrantRole", Unary),
    method(Service::Auth, "UserRevokeRole", Unary),
    method(Service::Auth, "RoleAdd", Unary),
    method(Service::Auth, "RoleGet", Unary),
    method(Service::Auth, "RoleList", Unary),
    method(Service::Auth, "RoleDelete", Unary),
    method(Service::Auth, "RoleGrantPermission", Unary),
    method(Service::Auth, "RoleRevokePermission", Unary),
    method(Service::Lock, "Lock", Unary),
    method(Service::Lock, "Unlock", Unary),
    method(Service::Election, "Campaign", Unary),
    method(Service::Election, "Proclaim", Unary),
    method(Service::Election, "Leader", Unary),
    method(Service::Election, "Observe", ServerStream),
    method(Service::Election, "Resign", Unary),
    method(Service::Health, "Check", Unary),
    method(Service::Health, "List", Unary),
    method(Service::Health, "Watch", ServerStream),
    method(Service::Reflection, "ServerReflectionInfo", BidiStream),
    method(Service::ReflectionAlpha, "ServerReflectionInfo", BidiStream),
    method(Service::Admin, "Overview", Unary),
    method(Service::Admin, "History", Unary),
    method(Service::Admin, "Load", Unary),
    method(Service::Admin, "Sizes", Unary),
    method(Service::Admin, "Versions", Unary),
    method(Service::Admin, "LimitList", Unary),
    method(Service::Admin, "LimitChange", Unary),
    method(Service::Admin, "RepairReset", Unary),
    method(Service::Admin, "Follow", Unary),
    method(Service::Admin, "Replay", Unary),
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
