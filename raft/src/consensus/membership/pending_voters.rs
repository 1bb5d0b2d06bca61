//! The leader's background task that promotes pending voters to full voters.
//!
//! A voter that has not started, or lacks part of the log, would raise the quorum without helping
//! to reach it. It is therefore added without a vote, and promoted by a second entry.
//!
//! Invariants: a promoted member is reachable and completed its last catch-up round within one
//! leader lease; the voters still have a reachable quorum afterwards. The membership holds all the
//! state that a new leader needs to continue. Must not know: who added a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use store::MemberId;
use tokio::time::{Instant, MissedTickBehavior};

use super::change::MemberChange;
use crate::consensus::{Consensus, Core};
use crate::leadership::was_heard;
use crate::types::membership::is_pending;
use crate::types::{CoreMetrics, RaftLogId};

/// Promotes pending voters that have caught up, while this member is the leader. Runs until the
/// member stops.
pub(crate) async fn promote_pending_voters(core: Arc<Core>) {
    let lease = core.config.timing.lease();
    let mut ticks = tokio::time::interval(Duration::from_millis(core.config.timing.heartbeat_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut rounds = CatchUpRounds::default();
    loop {
        tokio::select! {
            () = core.stopped() => return,
            _ = ticks.tick() => {}
        }
        let ready = rounds.next_caught_up(&core.metrics.borrow_watched(), lease);
        let Some(id) = ready.map(MemberId) else { continue };
        let consensus = Consensus { core: Arc::clone(&core) };
        match consensus.change_members(MemberChange::GiveVote { id }).await {
            Ok(_) => tracing::info!(member_id = %id, "the new member caught up and is now a voter"),
            Err(error) => {
                tracing::debug!(member_id = %id, %error, "the new member cannot be promoted yet")
            }
        }
    }
}

/// Tracks the catch-up rounds of the pending voters. *Source*: Ongaro's dissertation on Raft,
/// 4.2.1.
///
/// A round ends when the member has all entries that the leader had at the start of the round.
/// Rounds get shorter as long as the member replicates faster than clients write.
#[derive(Default)]
struct CatchUpRounds(BTreeMap<u64, CatchUpRound>);

struct CatchUpRound {
    last_log_index: Option<u64>,
    began: Instant,
}

impl CatchUpRounds {
    /// Advances the catch-up rounds, and returns a pending voter whose latest round took no longer
    /// than one lease.
    fn next_caught_up(&mut self, metrics: &CoreMetrics, lease: Duration) -> Option<u64> {
        let replication =
            metrics.replication.as_ref().filter(|_| metrics.state == ServerState::Leader);
        let Some(replication) = replication else {
            self.0.clear();
            return None;
        };
        let membership = metrics.membership_config.membership();
        self.0.retain(|id, _| is_pending(membership, *id));
        let last_log_index = metrics.last_log_index;
        let begin = || CatchUpRound { last_log_index, began: Instant::now() };
        for (id, _) in membership.nodes().filter(|(id, _)| is_pending(membership, **id)) {
            let round = self.0.entry(*id).or_insert_with(begin);
            let matched: Option<RaftLogId> = replication.get(id).copied().flatten();
            if matched.map(|matched| matched.index) < round.last_log_index {
                continue;
            }
            if round.began.elapsed() <= lease && was_heard(metrics, *id, lease) {
                return Some(*id);
            }
            *round = begin();
        }
        None
    }
}
