//! Adapts the store to openraft's state machine interface.
//!
//! Here an openraft "snapshot" is the flushed state: building a snapshot flushes the store and
//! records the flushed position, up to which the log may be purged. Snapshot files are created only
//! when a follower needs them, so their position and membership are read from the finished
//! checkpoint.
//!
//! Invariants: the state is durable up to the log ID that is reported for a snapshot; a storage
//! error stops the member.
//! Must not know: the contents of entries, or how snapshots are transferred.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{Stream, StreamExt as _};
use openraft::storage::EntryResponder;
use openraft::{OptionalSend, RaftSnapshotBuilder, storage::RaftStateMachine};
use parking_lot::RwLock;
use store::engine::{CheckpointFile, CheckpointSink, Engine};

use super::task::ApplyTask;
use super::{ApplyCounters, ToApply};
use crate::limits::PipelineLimits;
use crate::runtime::blocking::{BackgroundDrop, BlockingRunner};
use crate::snapshot::state_copies::StateCopies;
use crate::types::membership::decode_membership;
use crate::types::{Payload, RaftLogId, SnapshotMeta, StoredMembership, TypeConfig, from_store};

/// The data of a snapshot that is sent or received.
pub(crate) enum SnapshotData {
    /// This member's state, to be sent to a follower. The checkpoint is created when the transfer
    /// starts.
    Local(StateCopies),
    /// A received checkpoint, to be installed.
    Received(BackgroundDrop<Box<dyn CheckpointSink>>, Vec<CheckpointFile>),
}

/// The Raft state machine that openraft applies committed entries to.
pub(crate) struct Machine {
    apply: ApplyTask,
    flusher: Flusher,
    copies: StateCopies,
    counters: Arc<ApplyCounters>,
    limits: PipelineLimits,
}

/// Flushes the storage engine that is currently in use. Installing a snapshot replaces that engine.
#[derive(Clone)]
pub(crate) struct Flusher {
    apply: ApplyTask,
    engine: Arc<RwLock<Arc<dyn Engine>>>,
    blocking: BlockingRunner,
    is_running: Arc<AtomicBool>,
}

impl Flusher {
    pub(crate) fn new(apply: ApplyTask, engine: Arc<dyn Engine>, blocking: BlockingRunner) -> Self {
        Self { apply, engine: Arc::new(RwLock::new(engine)), blocking, is_running: Arc::default() }
    }

    /// Returns whether a flush that openraft has started is still running.
    pub(crate) fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// Makes the applied state durable and returns a log position up to which the state is
    /// guaranteed to be durable.
    pub(crate) async fn flush(&self) -> io::Result<SnapshotMeta> {
        let engine = Arc::clone(&self.engine.read());
        let flushed = self.blocking.run(move || engine.flush()).await?;
        flushed.map_err(|error| {
            tracing::error!(%error, "flushing the state failed: the member stops");
            io::Error::other(error)
        })?;
        self.durable().await
    }

    /// Calls [`Engine::set_saving_space`], and measures the files while they may shrink.
    pub(crate) async fn set_saving_space(&self, saves_space: bool) {
        let engine = Arc::clone(&self.engine.read());
        engine.set_saving_space(saves_space);
        if saves_space {
            // An error means that the runtime is shutting down.
            drop(self.blocking.run(move || engine.measure_files()).await);
        }
    }

    async fn durable(&self) -> io::Result<SnapshotMeta> {
        let durable = self.apply.durable().await?;
        let (_, last_membership) = applied_state(&self.apply).await?;
        Ok(SnapshotMeta { last_log_id: durable.map(from_store), last_membership })
    }
}

impl Machine {
    pub(crate) fn new(
        apply: ApplyTask,
        flusher: Flusher,
        copies: StateCopies,
        counters: Arc<ApplyCounters>,
        limits: PipelineLimits,
    ) -> Self {
        Self { apply, flusher, copies, counters, limits }
    }

    async fn apply_entries(&self, entries: Vec<ToApply>) -> io::Result<()> {
        *self.counters.waiting_since.lock() = Some(tokio::time::Instant::now());
        let applied = self.apply.apply(entries).await;
        *self.counters.waiting_since.lock() = None;
        applied
    }
}

/// Returns the applied log position and the membership as openraft types.
pub(crate) async fn applied_state(
    apply: &ApplyTask,
) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
    let state = apply.state().await?;
    let membership = match state.membership {
        None => StoredMembership::default(),
        Some(stored) => {
            let membership = decode_membership(&stored.bytes)
                .ok_or_else(|| io::Error::other("the stored membership is damaged"))?;
            StoredMembership::new(stored.log_id.map(from_store), membership)
        }
    };
    Ok((state.log_id.map(from_store), membership))
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        applied_state(&self.apply).await
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut taken: Vec<ToApply> = Vec::new();
        let mut bytes = 0;
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if let Payload::Normal(batch) = &entry.payload {
                bytes += batch.plain_bytes();
            }
            taken.push((entry, responder));
            if taken.len() >= self.limits.apply_entries_max || bytes >= self.limits.apply_bytes_max
            {
                self.apply_entries(std::mem::take(&mut taken)).await?;
                bytes = 0;
            }
        }
        if taken.is_empty() { Ok(()) } else { self.apply_entries(taken).await }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        Builder { flusher: self.flusher.clone(), copies: self.copies.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let SnapshotData::Received(sink, files) = snapshot else {
            return Err(io::Error::other("a member cannot install its own state"));
        };
        let finished = self.flusher.blocking.run(move || sink.into_inner().finish(&files)).await?;
        let engine = finished.map_err(|error| {
            tracing::error!(%error, "installing a snapshot failed: the member stops");
            io::Error::other(error)
        })?;
        let state = self.apply.install(Arc::clone(&engine)).await?;
        *self.flusher.engine.write() = engine;
        if state.log_id.map(from_store) != meta.last_log_id {
            let text = format!(
                "the installed state is at {:?} instead of {:?}",
                state.log_id, meta.last_log_id
            );
            return Err(io::Error::other(text));
        }
        let index = meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        tracing::info!("incoming-leader-snapshot-index" = index, "applied snapshot");
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::alias::SmSnapshotOf<TypeConfig, Self>>> {
        // Order: openraft assumes that the receiver reaches the log ID announced here, so that ID
        // must not be ahead of the data sent.
        let meta = match self.copies.cached_meta() {
            Some(kept) => kept,
            None => self.flusher.durable().await?,
        };
        if meta.last_log_id.is_none() {
            return Ok(None);
        }
        let snapshot = SnapshotData::Local(self.copies.clone());
        Ok(Some(openraft::Snapshot { meta, snapshot }))
    }
}

/// The snapshot builder for openraft. It flushes the store and reports the durable log position.
pub(crate) struct Builder {
    flusher: Flusher,
    copies: StateCopies,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(
        &mut self,
    ) -> io::Result<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>> {
        self.flusher.is_running.store(true, Ordering::Relaxed);
        // An error stops the member.
        let meta = self.flusher.flush().await?;
        self.flusher.is_running.store(false, Ordering::Relaxed);
        let snapshot = SnapshotData::Local(self.copies.clone());
        Ok(openraft::Snapshot { meta, snapshot })
    }
}
