//! Raft's timers, as in etcd: a leader sends heartbeats at a fixed interval, whether or not
//! responses have arrived, and a voter campaigns after one to two election timeouts without a
//! leader.
//!
//! openraft's own timers are disabled. They stop waiting for a heartbeat response when the next
//! heartbeat is due, so members with a longer round trip could not keep a leader.
//!
//! Invariant: a campaign starts with a pre-vote, so a member that cannot win does not raise the
//! term. Must not know: how votes are counted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, RaftState, ServerState};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, MissedTickBehavior};

use crate::config::{MemberConfig, Timing};
use crate::consensus::Core;
use crate::log::LogBacklog;
use crate::types::{RaftLogId, TypeConfig};

/// The number of extra election timeouts that a member unfit to lead waits before it campaigns,
/// during which every fit voter campaigns twice. The unfit member still campaigns afterwards,
/// because it may be the only one with the newest entries.
const UNFIT_DELAY_ELECTIONS: u32 = 4;

/// Sends heartbeats while this member is the leader. Runs as a single task until the member stops.
///
/// A leader whose log disk hangs cannot accept writes. It also stops sending heartbeats, so that
/// the other members elect a leader that can.
pub(crate) async fn send_heartbeats(core: Arc<Core>) {
    let mut disk = DiskWatch::new(&core.config);
    let mut ticks = tokio::time::interval(Duration::from_millis(core.config.timing.heartbeat_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // On a leader, the server metrics change only with the term or the membership, not with every
    // entry.
    let mut role = core.raft.server_metrics();
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            // A newly elected leader sends a heartbeat immediately.
            changed = role.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        let leads = role.borrow_watched().state == ServerState::Leader;
        let hangs = disk.is_hung(core.log.backlog());
        core.log_disk_hangs.store(hangs, Ordering::Relaxed);
        if leads && !hangs && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Distinguishes a log disk that hangs from one that is slow.
struct DiskWatch {
    timeout: Duration,
    unsynced_bytes_max: usize,
    /// The latest sync count, and the time at which that count was first seen.
    syncs: (u64, Instant),
    hangs: bool,
}

impl DiskWatch {
    fn new(config: &MemberConfig) -> Self {
        Self {
            timeout: Duration::from_millis(config.timing.election_ms),
            unsynced_bytes_max: config.log_limits.unsynced_bytes_max,
            syncs: (0, Instant::now()),
            hangs: false,
        }
    }

    /// Returns whether the log's write backlog has been full for an election timeout without any
    /// sync completing.
    fn is_hung(&mut self, backlog: &LogBacklog) -> bool {
        let is_full = backlog.bytes() >= self.unsynced_bytes_max;
        if !is_full || self.syncs.0 != backlog.syncs() {
            self.syncs = (backlog.syncs(), Instant::now());
        }
        let hangs = self.syncs.1.elapsed() >= self.timeout;
        if hangs && !self.hangs {
            tracing::error!(
                "the raft log's disk has stored nothing for an election timeout: this member stops \
                 leading, so that another one can"
            );
        }
        self.hangs = hangs;
        hangs
    }
}

/// Starts an election when no leader has been heard from for too long. Runs as a single task until
/// the member stops.
pub(crate) async fn campaign(core: Arc<Core>) {
    let own = core.identity.member_id().0;
    let mut waits = ElectionWaits::new(core.config.timing, core.config.seed);
    let mut heard = Instant::now();
    // The vote for which the wait was drawn. It is `None` during the shortened first wait.
    let (mut wait, mut drawn_for) = (waits.first(), None);
    let mut leadership = core.leadership_changes.clone();
    loop {
        let needed = tokio::select! {
            biased;
            () = core.stopped() => return,
            () = tokio::time::sleep_until(heard + wait + unfit_delay(&core)) => wait,
            () = core.rival_lags.notified() => core.config.timing.election(),
        } + unfit_delay(&core);
        let state = core.raft.with_raft_state(|state| {
            (time_since_leader_contact(state), state.server_state, *state.vote_ref())
        });
        let Ok((silence, role, vote)) = state.await else { return };
        if heard.elapsed() < needed {
            continue;
        }
        // A restarted follower keeps the promise that it may have made to its leader.
        let follows = vote.committed && vote.leader_id.voted_for != own;
        if silence < needed || (follows && silence < core.config.timing.lease()) {
            // The shortened first wait ends with a vote for another member. A long wait is kept
            // during an election, which helps on slow disks, but not for the next failover.
            let needs_draw = drawn_for.is_none_or(|earlier| vote.committed && earlier != vote);
            let has_lost_leader = leadership.borrow_and_update().has_changed();
            if needs_draw && vote.leader_id.voted_for != own {
                (wait, drawn_for) = (waits.next(), Some(vote));
            } else if follows && has_lost_leader {
                // The same leader is back. If it hears no one, it pauses again and again for four
                // of its own election timeouts, and this wait could outlast every pause.
                wait = waits.shorten(wait);
            }
            heard = Instant::now() - silence;
            continue;
        }
        // A leader never renews its own vote, so it always seems to hear nothing. Its request for
        // an election could be handled just after it has voted for a successor, and depose that
        // successor. On a member that has no vote, the request has no effect.
        if role != ServerState::Leader {
            *core.campaigned_at.lock() = Some(Instant::now());
            if core.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
        (heard, wait, drawn_for) = (Instant::now(), waits.next(), Some(vote));
    }
}

/// Returns whether this member should reject a rival's pre-vote because its own pre-vote is in
/// flight.
///
/// Two members that grant each other's pre-votes split the vote and wait for another timeout. So if
/// their logs are equal, only the member with the higher ID proceeds.
pub(crate) fn wins_tie(
    core: &Core,
    own_log: Option<RaftLogId>,
    (rival, rival_log): (u64, Option<RaftLogId>),
) -> bool {
    // Source: etcd's tuning guide, by which a heartbeat interval is at least half a round trip.
    let round_trip = 2 * Duration::from_millis(core.config.timing.heartbeat_ms);
    let is_campaigning = core.campaigned_at.lock().is_some_and(|at| at.elapsed() < round_trip);
    is_campaigning && own_log == rival_log && core.identity.member_id().0 > rival
}

/// Returns how much longer than the other voters this member waits before it campaigns.
fn unfit_delay(core: &Core) -> Duration {
    let is_unfit = core.is_unfit.load(Ordering::Relaxed);
    if is_unfit { UNFIT_DELAY_ELECTIONS * core.config.timing.election() } else { Duration::ZERO }
}

/// Returns the time since this member last heard from a leader or granted a vote.
fn time_since_leader_contact(state: &RaftState<TypeConfig>) -> Duration {
    state.vote_last_modified().map_or(Duration::MAX, |at| at.elapsed())
}

/// Generates the randomized election timeouts of a voter. Each is between one and two times the
/// configured timeout, so that two voters rarely campaign at once.
struct ElectionWaits {
    timing: Timing,
    rng: StdRng,
}

impl ElectionWaits {
    fn new(timing: Timing, seed: u64) -> Self {
        Self { timing, rng: StdRng::seed_from_u64(seed) }
    }

    /// Returns the shortened timeout for a member that has just started. It is based on one
    /// heartbeat interval instead of the election timeout, because an existing leader is heard
    /// within that time, and a cluster without a leader should elect one quickly.
    ///
    /// *Source*: etcd, `--initial-election-tick-advance`.
    fn first(&mut self) -> Duration {
        let drawn = self.next();
        let Timing { election_ms, heartbeat_ms } = self.timing;
        drawn - Duration::from_millis(election_ms.saturating_sub(heartbeat_ms))
    }

    /// Maps a drawn timeout into the first quarter of the range.
    fn shorten(&self, drawn: Duration) -> Duration {
        let election_ms = self.timing.election_ms;
        Duration::from_millis(election_ms + drawn.as_millis() as u64 % election_ms.div_ceil(4))
    }

    fn next(&mut self) -> Duration {
        let election_ms = self.timing.election_ms;
        Duration::from_millis(self.rng.random_range(election_ms..2 * election_ms))
    }
}
