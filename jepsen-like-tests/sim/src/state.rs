//! Wraps the storage engines of a process so that the observer is notified before every write.
//!
//! An engine flushes on request, and may also flush spontaneously between any two writes.
//!
//! Must not know: the meaning of the stored rows.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::StorageError;
use store::engine::{
    CheckpointFile, CheckpointSink, Engine, EngineHooks, Engines, HookedEngine, MemoryEngines,
    Operation, Space, WriteBatch,
};

use crate::observer::Observer;
use crate::random::Dice;

/// The generations of a member's storage engine, each wrapped to notify the observer of writes.
pub(crate) struct ObservedEngines {
    inner: MemoryEngines,
    observer: Arc<Observer>,
    /// The schedule of spontaneous flushes.
    flushes: Arc<SpontaneousFlushes>,
    /// If set, the engine occasionally loses rows.
    loss: Option<Arc<RowLoss>>,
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
        flushes: SpontaneousFlushes,
        loss: Option<RowLoss>,
    ) -> Self {
        let (observer, flushes) = (Arc::clone(observer), Arc::new(flushes));
        Self { inner, observer, flushes, loss: loss.map(Arc::new) }
    }

    fn wrap_engine(&self, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
        let hooks = WriteObserver {
            observer: Arc::downgrade(&self.observer),
            engine: Arc::clone(&engine),
            flushes: Arc::clone(&self.flushes),
            loss: self.loss.clone(),
        };
        Arc::new(HookedEngine::new(engine, hooks))
    }
}

impl Engines for ObservedEngines {
    fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(self.wrap_engine(self.inner.open_current()?))
    }

    fn receive(&self) -> Result<Box<dyn CheckpointSink>, StorageError> {
        let engines = Self {
            inner: self.inner.clone(),
            observer: Arc::clone(&self.observer),
            flushes: Arc::clone(&self.flushes),
            loss: self.loss.clone(),
        };
        Ok(Box::new(ObservedSink { sink: self.inner.receive()?, engines }))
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

/// Engine hooks that notify the observer before every write.
struct WriteObserver {
    /// The observer to notify. The reference is weak to avoid a cycle, because the observer's
    /// reader holds the engine.
    observer: Weak<Observer>,
    engine: Arc<dyn Engine>,
    flushes: Arc<SpontaneousFlushes>,
    loss: Option<Arc<RowLoss>>,
}

impl EngineHooks for WriteObserver {
    fn before_write(&self, batch: WriteBatch) -> WriteBatch {
        if let Some(observer) = self.observer.upgrade() {
            observer.check_state();
        }
        if self.flushes.dice.lock().chance(self.flushes.per_mille) {
            // A failed flush can be ignored, because the next flush retries it.
            drop(self.engine.flush());
        }
        match &self.loss {
            Some(loss) => maybe_drop_row(batch, loss),
            None => batch,
        }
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
