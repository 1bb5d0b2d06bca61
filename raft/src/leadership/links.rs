//! Detects whether the voters can connect to their leader.
//!
//! Heartbeats travel on connections that the leader opens, but a follower forwards reads and writes
//! on connections of its own. A leader whose peer port is closed therefore keeps its followers, but
//! they cannot serve requests. Each voter probes the leader and reports the result in its heartbeat
//! responses.
//!
//! Invariant: a report never affects a vote, a lease or an acknowledgement.
//!
//! Must not know: how the leadership is transferred.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use raft_proto::peer;
use store::MemberId;
use tokio::time::Instant;

use crate::peer::Lane;
use crate::types::CoreMetrics;

/// The lanes that carry a follower's reads and writes. Each is a connection of its own.
pub(crate) const LANES: [Lane; 2] = [Lane::Heartbeat, Lane::Requests];

/// The state of a follower's connections to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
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
    pub(crate) fn own_state(&self, term: u64) -> LinkState {
        let lanes = *self.own.lock();
        let mut probes = lanes.into_iter().flatten();
        let broken = probes.find(|(probed, state)| *probed == term && *state != LinkState::Working);
        broken.map_or(LinkState::Working, |(_, state)| state)
    }

    /// Records the term and the result of the last probe on the lane at `position` of [`LANES`].
    pub(crate) fn set_own_state(&self, position: usize, probe: Option<(u64, LinkState)>) {
        self.own.lock()[position] = probe;
    }

    /// Records the link state that a follower reports in its response.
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
