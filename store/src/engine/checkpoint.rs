//! Checkpoints, which are consistent copies of an engine as a set of named files, and the sink that
//! receives them.
//!
//! Neither side knows how the bytes are transported.

use std::sync::Arc;

use bytes::Bytes;

use super::{Engine, Space};
use crate::error::StorageError;

/// The name, size and checksum of one checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointFile {
    /// A plain file name: no separators.
    pub name: String,
    /// The size of the file. *Units*: bytes.
    pub bytes: u64,
    /// CRC-32C of the whole file.
    pub crc32c: u32,
}

/// A finished, unchanging copy of an engine. Dropping it removes its files.
pub trait Checkpoint: Send + Sync {
    /// Returns the checkpoint's files, sorted by name.
    fn files(&self) -> &[CheckpointFile];

    /// Reads up to `bytes_max` bytes of a file from `offset`. Returns no bytes at or after the end
    /// of the file.
    fn read(&self, name: &str, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError>;

    /// Reads a row from the checkpoint, as a member that installs the checkpoint would see it.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Checks that the files still match their descriptions, and opens them for reading. The
    /// engine must be dropped before the checkpoint.
    ///
    /// *Errors*: [`StorageError::Damaged`] if a file has changed or cannot be read.
    fn open(&self) -> Result<Arc<dyn Engine>, StorageError>;
}

/// Receives the files of a checkpoint into a generation that is not current yet.
///
/// A sink may outlive the connection that fills it: received data is kept until the sink is
/// dropped.
///
/// *Cancellation*: dropping the sink removes the received data.
pub trait CheckpointSink: Send {
    /// Writes bytes to a file at `offset`. The first write creates the file, even if it has no
    /// bytes.
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), StorageError>;

    /// Removes a file that is not needed. It is not an error if the file was never received.
    fn discard(&mut self, name: &str) -> Result<(), StorageError>;

    /// Verifies the received files against `expected`, and opens them for reading without changing
    /// the current generation. The engine must be dropped before the sink is used again.
    ///
    /// *Errors*: [`StorageError::Received`] as for [`CheckpointSink::finish`], or any error of
    /// opening an engine.
    fn open(&mut self, expected: &[CheckpointFile]) -> Result<Arc<dyn Engine>, StorageError>;

    /// Verifies the received files against `expected`, makes the generation durable and current,
    /// and opens it.
    ///
    /// *Errors*: [`StorageError::Received`] if a file is missing, unexpected, truncated or altered;
    /// the current generation is then unchanged. *Durability*: on return the new generation is
    /// current, even after a crash.
    fn finish(
        self: Box<Self>,
        expected: &[CheckpointFile],
    ) -> Result<Arc<dyn Engine>, StorageError>;
}
