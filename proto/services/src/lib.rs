//! The generated gRPC service traits and clients for Engram's messages.
//!
//! In every package, the `…_server` modules hold the trait to implement and the tonic service
//! around it, and the `…_client` modules hold the client.
//!
//! Invariant: servers respond to Range, RangeStream, Put, DeleteRange, Txn and Watch with the types
//! of [`proto::spliced`], while clients get the plain message types; both have the same wire
//! format. The messages themselves are in the crate `proto`.
//!
//! # Limits
//! tonic's defaults apply unless a service or client overrides them: 4 MiB for a decoded message,
//! no limit for an encoded message.
//!
//! Must not know: what any call does.

pub mod codec;
pub mod gathered;

/// The descriptors of etcd's services with everything they refer to: a `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The descriptors of Engram's own service, which refer to [`DESCRIPTORS`].
pub const ADMIN_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/admin.bin"));

/// Includes the generated client and server code of one package in the same module.
macro_rules! package {
    ($file:literal) => {
        include!(concat!(env!("OUT_DIR"), "/clients/", $file));
        include!(concat!(env!("OUT_DIR"), "/servers/", $file));
    };
}

/// etcd's services: KV, Watch, Lease, Cluster, Maintenance, Auth.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod etcdserverpb {
    package!("etcdserverpb.rs");
}

/// etcd's lock service.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod v3lockpb {
    package!("v3lockpb.rs");
}

/// etcd's election service.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod v3electionpb {
    package!("v3electionpb.rs");
}

/// Engram's own service for operators.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod admin {
    package!("engram.admin.rs");
}
