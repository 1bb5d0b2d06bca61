//! Transfers the leadership when another member would serve the cluster better: when this member is
//! unfit to lead or short of disk space, or when most voters cannot connect to it.
//!
//! Invariant: a leader steps down only through a transfer, so it stays the leader if no voter can
//! take over.
//!
//! Must not know: why a member is unfit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use store::MemberId;

use super::transfer::{active_voters, step_down_for};
use crate::consensus::disk_space::voters_with_space;
use crate::consensus::{Consensus, Core};

/// The interval between two transfer attempts, in election timeouts. Each attempt may pause writes.
const RETRY_ELECTIONS: u32 = 3;

impl Consensus {
    /// Marks this member as unfit to lead, or as fit again.
    ///
    /// An unfit leader transfers the leadership to a fit voter, if there is one. An unfit follower
    /// rejects transfers and campaigns only after the other voters had their chance. It still votes
    /// and stores the log.
    pub fn set_unfit_to_lead(&self, is_unfit: bool) {
        self.core.is_unfit.store(is_unfit, Ordering::Relaxed);
    }
}

/// Transfers the leadership whenever this member should not lead. Runs until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = transfer_when_needed(&core) => {}
    }
}

async fn transfer_when_needed(core: &Arc<Core>) {
    let timing = core.config.timing;
    let mut logged = None;
    loop {
        tokio::time::sleep(Duration::from_millis(timing.heartbeat_ms)).await;
        let Some((reason, successors)) = reason_to_transfer(core) else { continue };
        let cause = (core.leadership().term, reason);
        if logged.replace(cause) != Some(cause) {
            tracing::warn!(reason, "trying to transfer the leadership");
        }
        if let Err(error) = step_down_for(core, successors, timing.election()).await {
            tracing::debug!(%error, "no voter accepted the leadership transfer");
            tokio::time::sleep(RETRY_ELECTIONS * timing.election()).await;
        }
    }
}

/// Returns the reason to transfer the leadership, if there is one, and the voters that could take
/// over.
fn reason_to_transfer(core: &Core) -> Option<(&'static str, Vec<MemberId>)> {
    // A leader whose log disk hangs must stay silent, and a transfer would send a heartbeat.
    if !core.leadership().is_leader || core.log_disk_hangs.load(Ordering::Relaxed) {
        return None;
    }
    let with_space = if core.space.is_short() { voters_with_space(core) } else { Vec::new() };
    let (reason, successors) = if core.is_unfit.load(Ordering::Relaxed) {
        ("this member is unfit to lead", active_voters(core))
    } else if !with_space.is_empty() {
        ("this member is short of disk space", with_space)
    } else {
        let lease = core.config.timing.lease();
        let successors = core.links.successors(&core.metrics.borrow_watched(), lease);
        ("most voters cannot connect to this member's peer URLs", successors)
    };
    (!successors.is_empty()).then_some((reason, successors))
}
