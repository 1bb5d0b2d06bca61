//! Keeps a member's lack of disk space from spreading (docs/adr/0033-a-full-disk-stays-local.md).
//!
//! Invariant: a member rejects entries before the Raft core sees them, so to the leader it looks
//! like a follower on a slow link. It still responds to heartbeats and votes.
//!
//! Must not know: how space is measured, or which commands add data.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use raft_proto::peer;
use store::MemberId;
use tokio::time::Instant;

use super::election::transfer::active_voters;
use super::{Consensus, Core};
use crate::errors::PeerError;
use crate::runtime::blocking::BackgroundDrop;
use crate::space::rules::{self, DiskBudget};
use crate::types::plain_entry_bytes;

/// The effects of a lack of disk space on a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortage {
    /// Whether this member is short of space.
    pub of_member: bool,
    /// Whether no running majority has space.
    pub of_cluster: bool,
    /// Whether this member has stopped storing entries, and therefore lags.
    pub is_paused: bool,
}

impl Consensus {
    /// Records a measurement of this member's disks.
    pub fn set_disk_budget(&self, budget: DiskBudget) {
        self.core.space.set_own(budget);
        survey_if_leader(&self.core);
    }

    /// Returns the budget that a running majority has for further commands, beyond those that are
    /// pending on this member.
    pub fn cluster_budget(&self) -> peer::SpaceBudget {
        let (budget, pending) =
            (self.core.space.cluster_budget(), self.core.admission.bytes() as u64);
        peer::SpaceBudget {
            growth_bytes: budget.growth_bytes.saturating_sub(pending),
            reserve_bytes: budget.reserve_bytes.saturating_sub(pending),
        }
    }

    /// Returns whether this member or the cluster lacks disk space.
    pub fn shortage(&self) -> Shortage {
        let space = &self.core.space;
        Shortage {
            of_member: space.is_short(),
            of_cluster: !rules::has_space(space.cluster_budget().growth_bytes),
            is_paused: space.is_paused(),
        }
    }

    /// Returns whether a follower has told this leader that it has the disk space to take over.
    pub fn has_space_to_lead(&self, follower: MemberId) -> bool {
        has_space_to_lead(&self.core, follower)
    }
}

fn has_space_to_lead(core: &Core, follower: MemberId) -> bool {
    let budget = core.space.follower_budget(follower.0, core.config.timing.lease());
    budget.is_some_and(rules::can_take_over)
}

/// Returns the running voters that have the disk space to take over from this leader.
pub(super) fn voters_with_space(core: &Core) -> Vec<MemberId> {
    active_voters(core).into_iter().filter(|voter| has_space_to_lead(core, *voter)).collect()
}

/// Keeps the budget of the cluster current while this member leads. Runs until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    let interval = Duration::from_millis(core.config.timing.heartbeat_ms);
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            () = tokio::time::sleep(interval) => survey_if_leader(&core),
        }
    }
}

fn survey_if_leader(core: &Core) {
    let metrics = core.metrics.borrow_watched();
    if metrics.state == ServerState::Leader {
        core.space.survey(&metrics, core.config.timing.lease());
    }
}

/// Passes on the appends that fit on the disk. The first one that does not ends the stream, and
/// leaves the reason in `error`.
pub(super) fn admit_appends(
    core: &Arc<Core>,
    requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    error: &Arc<Mutex<Option<PeerError>>>,
) -> BoxStream<'static, peer::AppendRequest> {
    let (core, error) = (Arc::clone(core), Arc::clone(error));
    let admitted = requests.take_while(move |request| {
        let bytes = request.entries.iter().map(|entry| plain_entry_bytes(entry) as u64).sum();
        let last_index = request.entries.last().map_or(0, |entry| entry.index);
        let lag_entries = request.leader_commit.map_or(0, |at| at.index.saturating_sub(last_index));
        let fits = request.entries.is_empty() || admit_append(&core, bytes, lag_entries);
        let waiting = (!fits).then(|| (Arc::clone(&core), Arc::clone(&error)));
        async move {
            let Some((core, error)) = waiting else { return true };
            let fits = wait_for_space(&core, bytes, lag_entries).await;
            if !fits {
                *error.lock() = Some(no_space());
            }
            fits
        }
    });
    admitted.boxed()
}

fn admit_append(core: &Core, bytes: u64, lag_entries: u64) -> bool {
    core.space.admit(rules::charge_append(core.space.cluster_budget(), bytes, lag_entries))
}

/// Waits up to an election timeout. The leader repeats a rejected append at once, and would
/// otherwise fill the network with entries that are dropped.
async fn wait_for_space(core: &Core, bytes: u64, lag_entries: u64) -> bool {
    let deadline = Instant::now() + core.config.timing.election();
    while Instant::now() < deadline && !core.is_stopped() {
        tokio::time::sleep(Duration::from_millis(core.config.timing.heartbeat_ms)).await;
        if admit_append(core, bytes, lag_entries) {
            return true;
        }
    }
    false
}

/// Rejects the offer of a snapshot if the missing parts of its files do not fit on the disk, and
/// then discards the parts that have arrived. The caller must hold the right to receive.
pub(super) fn admit_snapshot(
    core: &Core,
    total_bytes: u64,
    held_bytes: &[u64],
) -> Result<(), PeerError> {
    let missing_bytes = total_bytes.saturating_sub(held_bytes.iter().sum());
    // A budget counts commands, which are stored twice. A snapshot is stored once.
    if core.space.admit(missing_bytes / 2) {
        return Ok(());
    }
    // The sender gives up a checkpoint that is rejected, so these parts would only take the space
    // that the next one needs.
    drop(core.receiving.take().map(|partial| BackgroundDrop::new(partial, core.blocking)));
    Err(no_space())
}

fn no_space() -> PeerError {
    PeerError::Rejected("the member is short of disk space".to_owned())
}
