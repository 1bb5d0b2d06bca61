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

/// The state of a follower's connections to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkState {
    Working,
    Broken { reaches_quorum: bool },
}

/// This member's link to its leader and, on the leader, the followers' reports.
#[derive(Default)]
pub(crate) struct LeaderLinks {
    /// The term of the leader that was probed last, and the result.
    own: Mutex<Option<(u64, LinkState)>>,
    reports: Mutex<BTreeMap<u64, (Instant, LinkState)>>,
}

impl LeaderLinks {
    /// Adds this member's report to a response for the leader of `term`.
    pub(crate) fn report(&self, term: u64, response: &mut peer::AppendResponse) {
        if let Some((probed, LinkState::Broken { reaches_quorum })) = *self.own.lock()
            && probed == term
        {
            response.cannot_reach_leader = true;
            response.reaches_quorum = reaches_quorum;
        }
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
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = probe_leaders(&core) => {}
    }
}

async fn probe_leaders(core: &Core) {
    let election = core.config.timing.election();
    let mut probed = Leadership::default();
    let (mut failures, mut last_success) = (0, Instant::now());
    let mut next_probe = Instant::now();
    loop {
        tokio::time::sleep_until(next_probe).await;
        next_probe = Instant::now() + election / 2;
        let leadership = core.leadership();
        if std::mem::replace(&mut probed, leadership) != leadership {
            (failures, last_success) = (0, Instant::now());
            *core.links.own.lock() = None;
        }
        let Some(leader) = leadership.leader.filter(|_| !leadership.is_leader) else { continue };
        if can_call(core, leader).await {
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
        let before = core.links.own.lock().replace((leadership.term, state));
        match (matches!(before, Some((_, LinkState::Broken { .. }))), is_broken) {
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

/// Whether `member` responds on the lanes that carry a follower's reads and writes.
async fn can_call(core: &Core, member: MemberId) -> bool {
    let call = async |lane| {
        let request = peer::HelloRequest { header: Some(core.identity.header_to(member)) };
        let response = core.peer(member, lane)?.hello(request).await.ok()?;
        (response.member_id == member.0).then_some(())
    };
    let calls = futures::future::join(call(Lane::Heartbeat), call(Lane::Requests));
    tokio::time::timeout(core.config.timing.election(), calls).await == Ok((Some(()), Some(())))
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
    let mut probes: FuturesUnordered<_> = others.map(|voter| can_call(core, *voter)).collect();
    let mut reached = 1;
    while let Some(has_responded) = probes.next().await {
        reached += usize::from(has_responded);
        if 2 * reached > voters.len() {
            return true;
        }
    }
    false
}
