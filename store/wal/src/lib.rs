//! Reads etcd's on-disk Raft log (WAL) and converts its entries into Engram commands.
//!
//! - [`survey`] reads every record once, verifies the checksums, and summarizes the log;
//! - [`entries`] reads the entries after the last entry applied to a database;
//! - [`committed`] returns how many of those entries a restarted etcd would apply;
//! - [`command`] converts an entry into a command that Engram can apply.
//!
//!
//! Invariants: corruption causes an error, never a panic; as in etcd, a torn end of the last file
//! is allowed; memory use is bounded by the size of the files.
//!
//! Must not know: directories, etcd's database, Engram's own log.

mod command;
mod committed;
mod error;
mod frame;
mod fuzz;
mod record;
mod seal;
mod segment;
mod walk;

pub use command::command;
pub use committed::{committed, names};
pub use error::WalError;
pub use fuzz::fuzz_read;
pub use record::{ConfChange, HardState, SnapshotMark, WalEntry, entry_kind, record_kind};
pub use seal::seal;
pub use segment::{Segment, SegmentName};
pub use walk::{Survey, Tail, TornWrite, entries, survey};
