//! The protobuf messages that clients and backups use, and etcd's error table.
//!
//! Contents:
//! - etcd 3.7's published packages ([`etcdserverpb`], [`mvccpb`], [`authpb`], [`v3lockpb`],
//!   [`v3electionpb`], [`membershippb`]), generated from Engram's own `.proto` files;
//! - [`spliced`]: wire-identical forms of frequent responses, with pre-encoded key-values;
//! - [`admin`]: load, limits and repairs; [`archive`]: the records of backups;
//! - [`status`]: etcd's error table; [`metadata`]: the names of gRPC metadata.
//!
//! Invariants: field numbers and error messages are etcd's and never change. Every `bytes`
//! field is a [`bytes::Bytes`] that shares the buffer it was decoded from. Copy such a field before
//! storing it in a long-lived map, or a small key keeps a large buffer alive.
//!
//! Limits: decoding stops at 100 levels of nesting (prost's recursion limit); [`limits`] gives the
//! resulting limit for nested transactions.
//!
//! Must not know: sockets, gRPC libraries, the store, behaviour of any kind.

mod follow_phase;
pub mod key_range;
pub mod limits;
pub mod metadata;
pub mod spliced;
pub mod status;

/// etcd's request and response messages.
///
/// # Source
/// etcd 3.7, package `etcdserverpb` (API messages and `raft_internal`).
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// The stored key-value and its change events.
///
/// # Source
/// etcd 3.7, package `mvccpb`.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Users, roles and permissions.
///
/// # Source
/// etcd 3.7, package `authpb`.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// The messages of the lock service.
///
/// # Source
/// etcd 3.7, package `v3lockpb`.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The messages of the election service.
///
/// # Source
/// etcd 3.7, package `v3electionpb`.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// Membership as etcd keeps it in its own log and backend.
///
/// # Source
/// etcd 3.7, package `membershippb`.
#[allow(missing_docs, clippy::all)]
pub mod membershippb {
    include!(concat!(env!("OUT_DIR"), "/membershippb.rs"));
}

/// The messages of Engram's own service for operators.
#[allow(missing_docs, clippy::all)]
pub mod admin {
    include!(concat!(env!("OUT_DIR"), "/engram.admin.rs"));
}

/// The records of a backup archive.
#[allow(missing_docs, clippy::all)]
pub mod archive {
    include!(concat!(env!("OUT_DIR"), "/engram.archive.rs"));
}
