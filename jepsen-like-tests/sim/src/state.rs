//! Wraps the storage engines of a process so that the observer is notified before every write.
//!
//! An engine flushes on request, and may also flush spontaneously between any two writes. The
//! checkpoints of a damaged disk have a damaged row.
//!
//! Must not know: the meaning of the stored rows.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use store::StorageError;
use store::engine::{
    Checkpoint, CheckpointFile, CheckpointSink, Direction, Engine, EngineSnapshot, Engines,
    MemoryEngines, Operation, Space, Visitor, WriteBatch,
};

use crate::observer::Observer;
use crate::random::Dice;

/// The generations of a member's storage engine, each wrapped to notify the observer of writes.
#[derive(Clone)]
pub(crate) struct ObservedEngines {
    inner: MemoryEngines,
    observer: Arc<Observer>,
    faults: Arc<EngineFaults>,
}

/// The ways in which the engines of a process differ from a plain engine in memory.
pub(crate) struct EngineFaults {
    pub(crate) flushes: SpontaneousFlushes,
    /// If set, the engine occasionally loses rows.
    pub(crate) loss: Option<RowLoss>,
    /// Returns whether the checkpoint that is being created has a damaged row.
    pub(crate) is_damaged: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The settings for flushes that an engine performs without a request.
pub(crate) struct SpontaneousFlushes {
    /// The probability of a flush before each write, in thousandths.
    per_mille: u32,
    dice: Mutex<Dice>,
}

impl SpontaneousFlushes {
    pub(crate) fn new(per_mille: u32, dice: Dice) -> Self {
        Self { per_mille, dice: Mutex::new(dice) }
    }
}

/// The settings for an injected bug in which an engine loses rows.
pub(crate) struct RowLoss {
    space: Space,
    /// The probability, in thousandths, that a batch loses its last row in `space`.
    per_mille: u32,
    dice: Mutex<Dice>,
}

impl RowLoss {
    pub(crate) fn new(space: Space, per_mille: u32, dice: Dice) -> Self {
        Self { space, per_mille, dice: Mutex::new(dice) }
    }
}

impl ObservedEngines {
    pub(crate) fn new(
        inner: MemoryEngines,
        observer: &Arc<Observer>,
        faults: EngineFaults,
    ) -> Self {
        Self { inner, observer: Arc::clone(observer), faults: Arc::new(faults) }
    }

    fn wrap_engine(&self, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
        let observer = Arc::downgrade(&self.observer);
        Arc::new(ObservedEngine { observer, engine, faults: Arc::clone(&self.faults) })
    }
}

impl Engines for ObservedEngines {
    fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(self.wrap_engine(self.inner.open_current()?))
    }

    fn receive(&self) -> Result<Box<dyn CheckpointSink>, StorageError> {
        Ok(Box::new(ObservedSink { sink: self.inner.receive()?, engines: self.clone() }))
    }
}

struct ObservedSink {
    sink: Box<dyn CheckpointSink>,
    engines: ObservedEngines,
}

impl CheckpointSink for ObservedSink {
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        self.sink.write(name, offset, bytes)
    }

    fn discard(&mut self, name: &str) -> Result<(), StorageError> {
        self.sink.discard(name)
    }

    fn open(&mut self, expected: &[CheckpointFile]) -> Result<Arc<dyn Engine>, StorageError> {
        self.sink.open(expected)
    }

    fn finish(
        self: Box<Self>,
        expected: &[CheckpointFile],
    ) -> Result<Arc<dyn Engine>, StorageError> {
        if self.engines.observer.is_dead() {
            return Err(StorageError::Injected("the process is gone"));
        }
        Ok(self.engines.wrap_engine(self.sink.finish(expected)?))
    }
}

/// One generation of the engine.
struct ObservedEngine {
    /// The observer to notify. The reference is weak to avoid a cycle, because the observer's
    /// reader holds the engine.
    observer: Weak<Observer>,
    engine: Arc<dyn Engine>,
    faults: Arc<EngineFaults>,
}

impl Engine for ObservedEngine {
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        if let Some(observer) = self.observer.upgrade() {
            observer.check_state();
            // The writes that remove rows are rare, and leave a compaction half done.
            let removes_rows = batch.operations().iter().any(|operation| {
                matches!(operation, Operation::Delete { space: Space::KeyValues, .. })
            });
            observer.sample_restart(&*self.engine, if removes_rows { 50 } else { 2 });
        }
        let EngineFaults { flushes, loss, .. } = &*self.faults;
        if flushes.dice.lock().chance(flushes.per_mille) {
            // A failed flush can be ignored, because the next flush retries it.
            drop(self.engine.flush());
        }
        match loss {
            Some(loss) => self.engine.write(maybe_drop_row(batch, loss)),
            None => self.engine.write(batch),
        }
    }

    fn checkpoint(&self, dir: &Path) -> Result<Box<dyn Checkpoint>, StorageError> {
        let sound = self.engine.checkpoint(dir)?;
        let is_alive = self.observer.upgrade().is_some_and(|observer| !observer.is_dead());
        if !(is_alive && (self.faults.is_damaged)()) {
            return Ok(sound);
        }
        // The checksums of the files are computed afterwards, so they cover the damaged bytes.
        let copy = sound.open()?;
        let mut damage = WriteBatch::new();
        copy.scan(Space::KeyValues, &[], None, Direction::Descending, &mut |name, _| {
            damage.put(Space::KeyValues, name.to_vec(), vec![0xff; 2]);
            ControlFlow::Break(())
        })?;
        copy.write(damage)?;
        copy.checkpoint(dir)
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(space, key)
    }

    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StorageError> {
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
        self.engine.scan(space, from, to, direction, visit)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_> {
        self.engine.snapshot()
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.engine.flush()
    }

    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.persisted(space, key)
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.engine.reclaim()
    }

    fn file_bytes(&self) -> u64 {
        self.engine.file_bytes()
    }
}

/// Returns the batch, occasionally with its last put in the configured space removed.
fn maybe_drop_row(batch: WriteBatch, loss: &RowLoss) -> WriteBatch {
    let is_row = |operation: &Operation| match operation {
        Operation::Put { space, .. } => *space == loss.space,
        _ => false,
    };
    let Some(lost) = batch.operations().iter().rposition(is_row) else { return batch };
    if !loss.dice.lock().chance(loss.per_mille) {
        return batch;
    }
    let mut remaining = WriteBatch::new();
    for (index, operation) in batch.operations().iter().cloned().enumerate() {
        match operation {
            _ if index == lost => {}
            Operation::Put { space, key, value } => remaining.put(space, key, value),
            Operation::Delete { space, key } => remaining.delete(space, key),
            Operation::DeleteRange { space, from, to } => remaining.delete_range(space, from, to),
        }
    }
    remaining
}
