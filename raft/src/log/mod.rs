//! The Raft log, stored in Engram's own segmented append-only files rather than in a database.
//!
//! `format` describes the byte layout, and `tail` the rule for torn tails. One driver writes all
//! pending appends with a single sync (`drive`). `storage` implements openraft's traits.
//!
//! Must not know: what a command means.

mod backlog;
mod codec;
mod drive;
#[cfg(test)]
mod driver_tests;
mod entry;
mod error;
mod files;
mod format;
mod fuzz;
mod handle;
mod inspect;
mod memory_files;
mod newest_segment;
mod recover;
mod seal;
mod state;
mod storage;
mod tail;
mod wake;
mod writer;

pub use backlog::LogBacklog;
pub use drive::{SYNC_BUCKETS, SyncLatency, SyncTime, on_runtime, on_thread};
pub use entry::LogEntry;
pub use error::LogError;
pub(crate) use files::ReadFailure;
pub use files::{LogFile, LogFiles, RealLogFiles};
pub use format::{LogOwner, RecordKind};
pub use fuzz::{FUZZ_OWNER, fuzz_read};
pub use handle::{Driver, Log, LogLimits, LogStart, SyncCallback};
pub use inspect::{InspectedRecord, LogReport, inspect, inspect_files, verify, voted_term};
pub use memory_files::MemoryLogFiles;
pub use recover::TornTail;
pub use state::LogPosition;
pub use storage::{Drive, RaftLog, RunningLog, open};
