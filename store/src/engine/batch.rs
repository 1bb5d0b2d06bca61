//! A batch of writes that an engine applies atomically.
//!
//! Operations take effect in the order in which they were added, so a later write overrides an
//! earlier one.

use bytes::Bytes;

use super::Space;

/// A single write in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a key.
    Put {
        /// The key space to write to.
        space: Space,
        /// The key to set.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Removes a key, if it is there.
    Delete {
        /// The key space to delete from.
        space: Space,
        /// The key to delete.
        key: Bytes,
    },
    /// Removes all keys with `from <= key < to`.
    DeleteRange {
        /// The key space to delete from.
        space: Space,
        /// The first key, inclusive.
        from: Bytes,
        /// The exclusive end of the range. Nothing is removed unless it is greater than `from`.
        to: Bytes,
    },
}

/// Writes that become visible, and durable, together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    operations: Vec<Operation>,
    bytes: usize,
}

impl WriteBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reserves memory for this many further writes.
    pub(crate) fn reserve(&mut self, writes: usize) {
        self.operations.reserve(writes);
    }

    /// Sets a key.
    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.bytes += key.len() + value.len();
        self.operations.push(Operation::Put { space, key, value });
    }

    /// Removes a key, if it is there.
    pub fn delete(&mut self, space: Space, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.operations.push(Operation::Delete { space, key });
    }

    /// Removes all keys with `from <= key < to`.
    pub fn delete_range(&mut self, space: Space, from: impl Into<Bytes>, to: impl Into<Bytes>) {
        let (from, to) = (from.into(), to.into());
        self.bytes += from.len() + to.len();
        self.operations.push(Operation::DeleteRange { space, from, to });
    }

    /// Returns the writes in order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns whether the batch has no writes.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns the number of writes.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Returns the total size of all keys and values. *Units*: bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
