//! Wraps an engine with hooks that run before each call. Tests use them to observe, drop or alter
//! data.
//!
//! For tests and the simulation. Must not know: what the hooks do.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::{Checkpoint, Direction, Engine, EngineSnapshot, Space, Visitor, WriteBatch};
use crate::error::StorageError;

/// Hooks that run before an engine is called.
pub trait EngineHooks: Send + Sync {
    /// Runs before a write, and returns the batch to write instead.
    fn before_write(&self, batch: WriteBatch) -> WriteBatch {
        batch
    }

    /// Runs before rows are read from a space.
    fn before_read(&self, _space: Space) {}
}

/// An engine wrapper that calls hooks before reads and writes.
pub struct HookedEngine<A> {
    engine: Arc<dyn Engine>,
    hooks: A,
}

impl<A: EngineHooks> HookedEngine<A> {
    /// Wraps an engine.
    pub fn new(engine: Arc<dyn Engine>, hooks: A) -> Self {
        Self { engine, hooks }
    }
}

impl<A: EngineHooks> Engine for HookedEngine<A> {
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.engine.write(self.hooks.before_write(batch))
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.hooks.before_read(space);
        self.engine.get(space, key)
    }

    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StorageError> {
        self.hooks.before_read(space);
        self.engine.multi_get(space, keys)
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: Visitor<'_>,
    ) -> Result<(), StorageError> {
        self.hooks.before_read(space);
        self.engine.scan(space, from, to, direction, visit)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_> {
        self.hooks.before_read(Space::KeyValues);
        self.engine.snapshot()
    }

    fn flush_in_progress(&self) -> Option<u64> {
        self.engine.flush_in_progress()
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.engine.flush()
    }

    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.persisted(space, key)
    }

    fn checkpoint(&self, dir: &Path) -> Result<Box<dyn Checkpoint>, StorageError> {
        self.engine.checkpoint(dir)
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.engine.reclaim()
    }

    fn file_bytes(&self) -> u64 {
        self.engine.file_bytes()
    }
}
