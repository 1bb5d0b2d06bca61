//! Finds out whether the voters can connect to their leader.
//!
//! Heartbeats travel on connections that the leader opens, but a follower forwards reads and writes
//! on connections of its own. So a leader whose peer port is closed keeps its followers, and they
//! can serve nothing. Each voter therefore probes the leader and reports the result in its
//! responses to heartbeats.
//!
//! Invariant: a report never affects a vote, a lease or an acknowledgement.
//! Must not know: how the leadership moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use proto::peer;
use store::MemberId;
use tokio::time::Instant;

use crate::consensus::Core;
use crate::leadership::Leadership;
use crate::peer::Lane;
use crate::types::CoreMetrics;

/// A link is broken once this many probes in a row have failed, over as many election timeouts.
const FAILURES_MIN: u32 = 2;

/// The lanes that carry a follower's reads and writes. Each is a connection of its own.
const LANES: [Lane; 2] = [Lane::Heartbeat, Lane::Requests];

/// The state of a follower's connections to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkState {
    Working,
    Broken { reaches_quorum: bool },
}

/// This member's link to its leader and, on the leader, the followers' reports.
#[derive(Default)]
pub(crate) struct LeaderLinks {
    /// For each of [`LANES`], the term of the leader that was probed last, and the result.
    own: Mutex<[Option<(u64, LinkState)>; LANES.len()]>,
    reports: Mutex<BTreeMap<u64, (Instant, LinkState)>>,
}

impl LeaderLinks {
    /// Adds this member's report to a response for the leader of `term`.
    pub(crate) fn report(&self, term: u64, response: &mut peer::AppendResponse) {
        if let LinkState::Broken { reaches_quorum } = self.own_state(term) {
            response.cannot_reach_leader = true;
            response.reaches_quorum = reaches_quorum;
        }
    }

    /// Returns the state of the link to the leader of `term`, which is broken if any lane is.
    fn own_state(&self, term: u64) -> LinkState {
        let lanes = *self.own.lock();
        let mut probes = lanes.into_iter().flatten();
        let broken = probes.find(|(probed, state)| *probed == term && *state != LinkState::Working);
        broken.map_or(LinkState::Working, |(_, state)| state)
    }

    /// Records the report in a follower's response.
    pub(crate) fn record(&self, follower: MemberId, response: &peer::AppendResponse) {
        let state = if response.cannot_reach_leader {
            LinkState::Broken { reaches_quorum: response.reaches_quorum }
        } else {
            LinkState::Working
        };
        self.reports.lock().insert(follower.0, (Instant::now(), state));
    }

    /// Returns the voters that should take over from this leader.
    ///
    /// *Shape*: empty while a majority, the leader included, can connect to the leader. Reports
    /// older than `age_max` do not count.
    pub(crate) fn successors(&self, metrics: &CoreMetrics, age_max: Duration) -> Vec<MemberId> {
        let mut reports = self.reports.lock();
        reports.retain(|_, (at, _)| at.elapsed() < age_max);
        let voters_in = |wanted: LinkState| {
            let voters = metrics.membership_config.voter_ids();
            let has_state = |id: &u64| reports.get(id).is_some_and(|(_, state)| *state == wanted);
            voters.filter(has_state).map(MemberId).collect::<Vec<_>>()
        };
        let served = 1 + voters_in(LinkState::Working).len();
        if 2 * served > metrics.membership_config.voter_ids().count() {
            return Vec::new();
        }
        voters_in(LinkState::Broken { reaches_quorum: true })
    }
}

/// Probes the leader while this member follows one. Runs until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    let probes = (0..LANES.len()).map(|position| probe_leaders(&core, position));
    tokio::select! {
        biased;
        () = core.stopped() => {}
        _ = futures::future::join_all(probes) => {}
    }
}

/// Probes each leader on the lane at `position` of [`LANES`].
async fn probe_leaders(core: &Core, position: usize) {
    let (lane, election) = (LANES[position], core.config.timing.election());
    // A probe waits behind forwarded writes. A lane on which those arrive in time is only busy.
    let timeout =
        if lane == Lane::Requests { core.config.timing.request_timeout() } else { election };
    let mut probed = Leadership::default();
    let (mut failures, mut last_success) = (0, Instant::now());
    let mut next_probe = Instant::now();
    loop {
        tokio::time::sleep_until(next_probe).await;
        next_probe = Instant::now() + election / 2;
        let leadership = core.leadership();
        if std::mem::replace(&mut probed, leadership) != leadership {
            (failures, last_success) = (0, Instant::now());
            core.links.own.lock()[position] = None;
        }
        let Some(leader) = leadership.leader.filter(|_| !leadership.is_leader) else { continue };
        if can_call(core, leader, lane, timeout).await {
            (failures, last_success) = (0, Instant::now());
        } else {
            failures = FAILURES_MIN.min(failures + 1);
        }
        let is_broken = failures == FAILURES_MIN && last_success.elapsed() >= failures * election;
        let state = if is_broken {
            LinkState::Broken { reaches_quorum: reaches_quorum_without(core, leader).await }
        } else {
            LinkState::Working
        };
        let is_link_broken = || core.links.own_state(leadership.term) != LinkState::Working;
        let was_broken = is_link_broken();
        core.links.own.lock()[position] = Some((leadership.term, state));
        match (was_broken, is_link_broken()) {
            (false, true) => tracing::warn!(
                peer = %leader,
                "cannot connect to the leader, although its heartbeats arrive; check its peer URLs \
                 and firewalls"
            ),
            (true, false) => tracing::info!(peer = %leader, "connected to the leader again"),
            _ => {}
        }
    }
}

/// Whether `member` responds on `lane` within `timeout`.
async fn can_call(core: &Core, member: MemberId, lane: Lane, timeout: Duration) -> bool {
    let Some(peer) = core.peer(member, lane) else { return false };
    let request = peer::HelloRequest { header: Some(core.identity.header_to(member)) };
    let response = tokio::time::timeout(timeout, peer.hello(request)).await;
    matches!(response, Ok(Ok(response)) if response.member_id == member.0)
}

/// Whether `member` responds on all [`LANES`] within an election timeout.
async fn can_reach(core: &Core, member: MemberId) -> bool {
    let calls = LANES.map(|lane| can_call(core, member, lane, core.config.timing.election()));
    !futures::future::join_all(calls).await.contains(&false)
}

/// Whether this member is a voter, and a majority without `leader` responds to it.
async fn reaches_quorum_without(core: &Core, leader: MemberId) -> bool {
    let own = core.identity.member_id();
    let voters: Vec<MemberId> =
        core.metrics.borrow_watched().membership_config.voter_ids().map(MemberId).collect();
    if !voters.contains(&own) {
        return false;
    }
    let others = voters.iter().filter(|voter| ![own, leader].contains(voter));
    let mut probes: FuturesUnordered<_> = others.map(|voter| can_reach(core, *voter)).collect();
    let mut reached = 1;
    while let Some(has_responded) = probes.next().await {
        reached += usize::from(has_responded);
        if 2 * reached > voters.len() {
            return true;
        }
    }
    false
}
