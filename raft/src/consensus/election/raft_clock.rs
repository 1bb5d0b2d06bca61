//! Raft's clock, kept the way etcd keeps it: a leader beats at a fixed interval, whether or not the
//! answers are back, and a voter campaigns after one to two election timeouts without a leader.
//!
//! openraft's own timers are off: they end the wait for a heartbeat's answer when the next beat is
//! due, so members further apart than that would not keep a leader.
//!
//! Invariant: a campaign begins with a pre-vote: a member that cannot win does not raise the term.
//! Must not know: how votes are counted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, RaftState, ServerState};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::{Instant, MissedTickBehavior};

use crate::config::{MemberConfig, Timing};
use crate::consensus::Core;
use crate::log::LogBacklog;
use crate::types::{RaftLogId, TypeConfig};

/// In this many election timeouts, every fit voter campaigns twice. An unfit member does campaign
/// afterwards, because it may be the only one with the newest entries.
const UNFIT_DELAY_ELECTIONS: u32 = 4;

/// Sends heartbeats while this member leads. One task runs it, until the member stops.
///
/// A leader whose log disk hangs takes no more writes. It sends no heartbeats either, so that the
/// others elect a leader that can.
pub(crate) async fn beat(core: Arc<Core>) {
    let mut disk = DiskWatch::new(&core.config);
    let mut ticks = tokio::time::interval(Duration::from_millis(core.config.timing.heartbeat_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Changes with the leader, the term and the members, not with each entry.
    let mut role = core.raft.server_metrics();
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            // A new leader makes itself known at once.
            changed = role.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        let leads = role.borrow_watched().state == ServerState::Leader;
        let hangs = disk.hangs(core.log.backlog());
        core.log_disk_hangs.store(hangs, Ordering::Relaxed);
        if leads && !hangs && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Distinguishes a log disk that hangs from one that is slow.
struct DiskWatch {
    patience: Duration,
    unsynced_bytes_max: usize,
    /// The newest count of syncs, and when it was seen first.
    syncs: (u64, Instant),
    hangs: bool,
}

impl DiskWatch {
    fn new(config: &MemberConfig) -> Self {
        Self {
            patience: Duration::from_millis(config.timing.election_ms),
            unsynced_bytes_max: config.log_limits.unsynced_bytes_max,
            syncs: (0, Instant::now()),
            hangs: false,
        }
    }

    /// Whether as much as may wait for the disk has waited for an election timeout, without a sync.
    fn hangs(&mut self, backlog: &LogBacklog) -> bool {
        let is_full = backlog.bytes() >= self.unsynced_bytes_max;
        if !is_full || self.syncs.0 != backlog.syncs() {
            self.syncs = (backlog.syncs(), Instant::now());
        }
        let hangs = self.syncs.1.elapsed() >= self.patience;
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

/// Seeks election when no leader was heard for too long. One task runs it, until the member stops.
pub(crate) async fn campaign(core: Arc<Core>) {
    let own = core.identity.member_id().0;
    let mut waits = ElectionWaits::new(core.config.timing, core.config.seed);
    let mut heard = Instant::now();
    let (mut wait, mut is_first_wait) = (waits.first(), true);
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            () = tokio::time::sleep_until(heard + wait + unfit_delay(&core)) => {}
        }
        let state = core.raft.with_raft_state(|state| {
            (silence(state), state.server_state, state.vote_ref().leader_id.voted_for)
        });
        let Ok((silence, role, voted_for)) = state.await else { return };
        if silence < wait + unfit_delay(&core) {
            // The short first wait ends when a leader is heard or a candidate gets the vote.
            if is_first_wait && voted_for != own {
                (wait, is_first_wait) = (waits.next(), false);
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
        (heard, wait, is_first_wait) = (Instant::now(), waits.next(), false);
    }
}

/// Whether this member rejects a rival's pre-vote in favour of its own, which is on its way.
///
/// Two members that grant each other's pre-votes split the vote and wait for another timeout. So if
/// their logs are equal, only the one with the higher id goes on.
pub(crate) fn wins_tie(
    core: &Core,
    own_log: Option<RaftLogId>,
    (rival, rival_log): (u64, Option<RaftLogId>),
) -> bool {
    // A heartbeat interval is about one round trip.
    let round_trip = Duration::from_millis(core.config.timing.heartbeat_ms);
    let is_campaigning = core.campaigned_at.lock().is_some_and(|at| at.elapsed() < round_trip);
    is_campaigning && own_log == rival_log && core.identity.member_id().0 > rival
}

/// Returns how much longer than the other voters this member waits before it campaigns.
fn unfit_delay(core: &Core) -> Duration {
    let is_unfit = core.is_unfit.load(Ordering::Relaxed);
    if is_unfit { UNFIT_DELAY_ELECTIONS * core.config.timing.election() } else { Duration::ZERO }
}

/// How long ago a leader was heard, or a vote was given.
fn silence(state: &RaftState<TypeConfig>) -> Duration {
    state.vote_last_modified().map_or(Duration::MAX, |at| at.elapsed())
}

/// How long a voter waits for a leader before each campaign: one to two election timeouts, drawn
/// again each time, so that two voters seldom campaign together.
struct ElectionWaits {
    timing: Timing,
    dice: StdRng,
}

impl ElectionWaits {
    fn new(timing: Timing, seed: u64) -> Self {
        Self { timing, dice: StdRng::seed_from_u64(seed) }
    }

    /// The wait of a member that has just started: one heartbeat instead of the election timeout,
    /// since a leader is heard within that, and a cluster without one should not stand still.
    ///
    /// *Source*: etcd, `--initial-election-tick-advance`.
    fn first(&mut self) -> Duration {
        let drawn = self.next();
        let Timing { election_ms, heartbeat_ms } = self.timing;
        drawn - Duration::from_millis(election_ms.saturating_sub(heartbeat_ms))
    }

    fn next(&mut self) -> Duration {
        let election_ms = self.timing.election_ms;
        Duration::from_millis(self.dice.random_range(election_ms..2 * election_ms))
    }
}
