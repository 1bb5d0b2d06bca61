//! The protobuf messages that only members use: the entries of the Raft log, and peer calls.
//!
//! They are separate from [`proto`], so that a change to them does not rebuild the Kubernetes
//! layer.
//!
//! Invariant: the log's messages are extended only together with the state-machine version (see
//! `engram/log.proto`).

/// The entries and commands of the Raft log.
///
/// # Durability
/// These messages are persisted and replicated, so golden tests pin their encoding.
#[allow(missing_docs, clippy::all)]
pub mod log {
    include!(concat!(env!("OUT_DIR"), "/engram.log.rs"));
}

/// The messages that members exchange.
#[allow(missing_docs, clippy::all)]
pub mod peer {
    include!(concat!(env!("OUT_DIR"), "/engram.peer.rs"));
}
