//! Probes the leader from a follower, and records the results in [`LeaderLinks`].
//!
//! [`LeaderLinks`]: crate::leadership::links::LeaderLinks

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer;
use store::MemberId;
use tokio::time::Instant;

use crate::consensus::Core;
use crate::leadership::Leadership;
use crate::leadership::links::{LANES, LinkState};
use crate::peer::Lane;

/// The number of consecutive failed probes, spanning as many election timeouts, after which the
/// link to the leader counts as broken.
const FAILURES_MIN: u32 = 2;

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
    // On the requests lane a probe waits behind forwarded writes, so it gets the request timeout: a
    // lane that delivers them in time is busy, not broken.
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
            core.links.set_own_state(position, None);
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
        core.links.set_own_state(position, Some((leadership.term, state)));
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

/// Returns whether `member` responds on `lane` within `timeout`.
async fn can_call(core: &Core, member: MemberId, lane: Lane, timeout: Duration) -> bool {
    let Some(peer) = core.peer(member, lane) else { return false };
    let request =
        peer::HelloRequest { header: Some(core.identity.header_to(member)), inquiry: None };
    let response = tokio::time::timeout(timeout, peer.hello(request)).await;
    matches!(response, Ok(Ok(response)) if response.member_id == member.0)
}

/// Returns whether `member` responds on all [`LANES`] within an election timeout.
async fn can_reach(core: &Core, member: MemberId) -> bool {
    let calls = LANES.map(|lane| can_call(core, member, lane, core.config.timing.election()));
    !futures::future::join_all(calls).await.contains(&false)
}

/// Returns whether this member is a voter and can reach a majority that does not include `leader`.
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
