//! The interface of key-value engines: atomic batches, ordered reads, and explicit durability.
//!
//! Invariants of every engine, checked by the conformance suite:
//! - a [`WriteBatch`] becomes visible atomically, across all spaces;
//! - after a crash the state reflects a prefix of the written batches, at least up to the last
//!   [`Engine::flush`]. A batch is never partly applied, and no space is ahead of another;
//! - a read sees every batch written before it, and a scan sees a single point in time.
//!
//!
//! An engine handles only bytes. It knows nothing about revisions, protobuf messages or the log.

mod batch;
mod checkpoint;
#[cfg(feature = "conformance")]
pub mod conformance;
mod hooked;
mod memory;
#[cfg(feature = "conformance")]
mod mirror;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub use batch::{Operation, WriteBatch};
pub use checkpoint::{Checkpoint, CheckpointFile, CheckpointSink};
pub use hooked::{EngineHooks, HookedEngine};
pub use memory::{Faults, Memory, MemoryEngines};
#[cfg(feature = "conformance")]
pub use mirror::MirrorEngine;

use crate::error::StorageError;

/// A part of a large read, which an engine may run on a separate thread.
pub type ReadJob<'a> = Box<dyn FnOnce() + Send + 'a>;

/// A separate ordered key space within an engine. Its number is part of the disk format and must
/// never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Space {
    /// A few small metadata rows: the applied position, membership, digest and revisions.
    Meta = 0,
    /// The history of keys.
    KeyValues = 1,
    /// Lease records.
    Leases = 2,
    /// Member attributes.
    Members = 3,
    /// Active alarms.
    Alarms = 4,
    /// Users, roles and authentication settings.
    Auth = 5,
}

impl Space {
    /// Every space, in the order of their numbers.
    pub const ALL: [Space; 6] =
        [Space::Meta, Space::KeyValues, Space::Leases, Space::Members, Space::Alarms, Space::Auth];

    /// Returns the name of the space on disk.
    pub const fn name(self) -> &'static str {
        match self {
            Space::Meta => "meta",
            Space::KeyValues => "key_values",
            Space::Leases => "leases",
            Space::Members => "members",
            Space::Alarms => "alarms",
            Space::Auth => "auth",
        }
    }

    /// Returns the number of the space, which is its index in [`Space::ALL`].
    pub const fn number(self) -> usize {
        self as usize
    }
}

/// The callback that a scan calls with each key and value, until the callback returns `Break`.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the smallest key to the largest.
    Ascending,
    /// From the largest key to the smallest.
    Descending,
}

/// A point-in-time view of an engine's rows, which later writes do not affect.
pub trait EngineSnapshot: Send + Sync {
    /// Returns the value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Visits the rows of a space with `key < to` in ascending order, until the visitor breaks.
    fn scan(&self, space: Space, to: &[u8], visit: Visitor<'_>) -> Result<(), StorageError>;
}

/// A key-value engine with several ordered spaces. Shared by one writer and any number of readers.
///
/// *Errors*: a failed write or flush stops the member; a retry never helps.
pub trait Engine: Send + Sync {
    /// Applies a batch atomically. *Durability*: none until [`Engine::flush`]; visible on return.
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError>;

    /// Returns the value of a key.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Returns the values of several keys, in the order of `keys`. The values are not necessarily
    /// from the same point in time.
    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StorageError>;

    /// Runs read jobs in parallel, each at most once, and waits for them. The caller does the
    /// remaining work: an engine without threads runs no job.
    fn run_parallel_reads(&self, _jobs: Vec<ReadJob<'_>>) {}

    /// Visits the rows with `from <= key < to` as of a single point in time, until the visitor
    /// breaks. A `to` of `None` means no upper bound.
    ///
    /// The visitor may read from and write to the engine, but the scan does not see those writes.
    fn scan(
        &self,
        space: Space,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: Visitor<'_>,
    ) -> Result<(), StorageError>;

    /// Returns a snapshot for several scans that must all see the same rows. The engine keeps those
    /// rows on disk until the snapshot is dropped.
    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_>;

    /// Makes every batch written before the call durable, all spaces together. *Durability*: on
    /// return.
    fn flush(&self) -> Result<(), StorageError>;

    /// Returns the number of completed flushes if a flush is running, and `None` otherwise. A
    /// number that does not change for a long time means that the disk is stalled.
    fn flush_in_progress(&self) -> Option<u64> {
        None
    }

    /// Checks the engine's list of files, and empties the engine's cache, so that the
    /// following reads verify the files.
    fn begin_verification(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns the value that a key would have after a crash at this moment.
    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Writes a consistent copy of the engine to `dir`. The directory must not exist, but its
    /// parent must. `Memory` ignores `dir`. The copy includes at least the batches written before
    /// the call, which are also flushed.
    ///
    /// *Shape*: the returned checkpoint owns the directory and removes it on drop. The caller must
    /// remove a directory left behind by a crash.
    fn checkpoint(&self, dir: &Path) -> Result<Box<dyn Checkpoint>, StorageError>;

    /// Returns the disk space of deleted and overwritten rows to the file system (Defragment). This
    /// is slow.
    fn reclaim(&self) -> Result<(), StorageError>;

    /// Sets whether the following flushes lead to the prompt removal of deleted rows from the
    /// files. Otherwise the engine may collect deletions, so that it rewrites each file less often.
    fn set_saving_space(&self, _saves_space: bool) {}

    /// Returns the bytes of all files and of unflushed writes. The call is cheap, and the result
    /// may be a few MiB out of date.
    fn file_bytes(&self) -> u64;

    /// Lets [`Engine::file_bytes`] show the space that was freed in the background. It may block.
    fn measure_files(&self) {}

    /// Returns how much memory the store may use for copies of the rows that it has read.
    fn row_cache_bytes(&self) -> usize {
        1 << 20
    }
}

/// A member's engine generations. One generation is current, and a received checkpoint replaces it
/// entirely.
pub trait Engines: Send + Sync {
    /// Opens the current generation, or creates an empty first generation. Removes leftovers of
    /// interrupted installs.
    ///
    /// *Errors*: storage errors, or the current generation is already open.
    fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError>;

    /// Starts receiving a checkpoint as the next generation. Dropping an unfinished sink leaves
    /// nothing behind.
    fn receive(&self) -> Result<Box<dyn CheckpointSink>, StorageError>;
}
