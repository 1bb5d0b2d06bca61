//! The dependencies that are injected into a member at startup: storage, files, transport, listener
//! and runtime.
//!
//! Must not know: the concrete implementation of any dependency.

use std::path::PathBuf;
use std::sync::Arc;

use proto::archive::Position;
use raft_proto::log::Batch;
use store::engine::Engines;
use store::{AppliedBatch, Revision};

use crate::log::{LogFiles, SyncTime};
use crate::peer::Transport;

/// Where the consensus core runs.
#[derive(Clone, Debug)]
pub enum RuntimeChoice {
    /// Runs the Raft core on its own runtime and threads, separate from those that serve clients,
    /// so that no request can delay a heartbeat. Used in production.
    Dedicated,
    /// Runs the Raft core on the caller's runtime, without extra threads. Used in simulation and in
    /// tests on a seeded, single-threaded runtime.
    Caller {
        /// How long a sync of the log takes, on that runtime's clock.
        sync_takes: SyncTime,
    },
}

/// Receives every change to the state machine, in order.
///
/// *Order*: the apply task calls it after the store has applied the batch and before any proposer
/// gets a response. It must not block.
pub trait Publisher: Send + Sync {
    /// Reports an applied batch. Its events follow those of the previous call without a gap.
    fn publish(&self, batch: &AppliedBatch);

    /// Reports that the whole state was replaced by a snapshot at `revision`.
    fn installed(&self, revision: Revision);
    /// Reports each new position of the state, including the first, and the step that led to it.
    fn advanced(&self, _: Position, _: StateStep<'_>) {}
}

/// The way in which the state reached a position.
#[derive(Clone, Copy, Debug)]
pub enum StateStep<'a> {
    /// The state was opened, or replaced by a snapshot.
    Replaced,
    /// An entry without commands was applied.
    Empty,
    /// A batch was applied, with this result.
    Batch(&'a Batch, &'a AppliedBatch),
}

/// The dependencies needed to start a member.
#[derive(Clone)]
pub struct ConsensusParts {
    /// The storage engines that hold this member's state. Installing a snapshot creates a new
    /// engine generation.
    pub engines: Arc<dyn Engines>,
    /// The files of the log directory.
    pub log_files: Arc<dyn LogFiles>,
    /// The transport used to call peers.
    pub transport: Arc<dyn Transport>,
    /// Receives each applied change.
    pub publisher: Arc<dyn Publisher>,
    /// The directory for checkpoints that are sent as snapshots. It must be on the same file system
    /// as the engines.
    pub snapshot_dir: PathBuf,
    /// Where the consensus core runs.
    pub runtime: RuntimeChoice,
}
