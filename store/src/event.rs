//! The events of a revision, for watchers.
//!
//! Invariant: events of one revision are in the order of their sub revisions and are never split.

use std::sync::Arc;

use bytes::Bytes;

use crate::types::{LeaseId, Revision};

/// The type of change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or overwritten.
    Put,
    /// The key was deleted, by a request or because its lease was revoked.
    Delete,
}

/// A single change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the change is a put or a deletion.
    pub kind: EventKind,
    /// The key. Shares memory with `kv`.
    pub key: Bytes,
    /// The encoded `mvccpb.KeyValue`. It is complete for a put, and has only the key and mod
    /// revision for a deletion.
    pub kv: Bytes,
    /// Whether a put created the key (after its last deletion). False for deletes.
    pub created: bool,
    /// The lease a put attached the key to; 0 for none and for deletes.
    pub lease: LeaseId,
}

/// All changes of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The main revision of all the changes.
    pub revision: Revision,
    /// The changes, in order; never empty.
    pub events: Arc<[Event]>,
}

/// Limits on how much history a single read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventLimits {
    /// The maximum number of revisions to read. At least one revision is always read.
    pub revisions_max: usize,
    /// The size limit for the `kv` fields. Reading stops after the revision that reaches the limit,
    /// so a revision is never split. *Units*: bytes.
    pub bytes_max: usize,
}
