//! The deterministic state machine: applies one batch per log entry and serves reads at a revision.
//!
//! - [`Store`] is the single writer. It takes entries, returns outcomes and events, and writes one
//!   engine batch per entry.
//! - [`Reader`] serves reads from the last published state, at any retained revision.
//! - [`auth`] decides which user may make which call.
//! - [`validate`] holds the checks that the gRPC services run before they propose a request.
//! - [`engine`] is the interface to disk storage, and [`index`] is the in-memory key index.
//!
//!
//! This crate must not know clocks, randomness, sockets, tokio or the Raft log's files.

pub mod auth;
pub mod engine;
pub mod index;
pub mod limits;
pub mod validate;

mod alarms;
mod apply;
mod compaction;
mod compaction_hashes;
mod compare;
mod controls;
mod counters;
mod digest;
mod disk_reserve;
mod error;
mod event;
mod fetch;
mod format;
mod hash;
mod import;
mod leases;
mod open;
mod outcome;
mod plan;
mod range;
mod read_error;
mod reader;
mod recent_rows;
mod root;
mod sizes;
mod store;
mod summaries;
mod types;
mod view;

pub use compaction_hashes::HashKv;
pub use counters::OperationCounts;
pub use disk_reserve::DiskReserve;
pub use error::{EIO, StorageError};
pub use event::{Event, EventKind, EventLimits, RevisionEvents};
pub use import::{Import, ImportedHead};
pub use leases::LeaseInfo;
pub use open::verify_state;
pub use outcome::{
    AppliedBatch, ApplyError, AuthEffect, OtherEffect, Outcome, Response, ResponseMode,
};
pub use read_error::ReadError;
pub use reader::Reader;
pub use reader::export::{Export, ExportedHead, VisitChange};
pub use reader::pinned::{PinSource, PinnedReader};
pub use root::{AppliedState, StoredMembership};
pub use sizes::Sizes;
pub use store::{CompactProgress, Store, StoreOptions};
pub use types::{Digest, LeaseId, LogId, MemberId, Revision, RowRevision};
