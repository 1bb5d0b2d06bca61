//! The RocksDB storage engine of the store.
//!
//! Invariants:
//! - RocksDB's WAL is disabled for every write, and every flush covers all column families at once,
//!   so the data on disk reflects a prefix of the written batches, and the Raft log replays the
//!   rest;
//! - a member's generation is swapped as a whole, by renaming one pointer file.
//!
//!
//! This crate must not know revisions, messages or the Raft log, only the traits of
//! `store::engine`. No other crate refers to rocksdb.

mod checkpoint;
mod database;
mod engine;
mod engines;
mod exit;
mod files;
mod manifest;
mod options;
mod read_ahead;

pub use engine::Rocks;
pub use engines::RocksEngines;
pub use exit::prepare_exit;
pub use options::RocksOptions;
