//! Queries the other members before the leader changes the membership.
//!
//! Invariant: only members that responded within the leader lease are queried, so a dead member
//! causes no delay. A member that is not queried or does not respond has no entry. Must not know:
//! how the responses are used.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer::{HelloRequest, HelloResponse, Inquiry};
use store::MemberId;

use crate::consensus::Core;
use crate::leadership::was_heard;
use crate::peer::Lane;

/// The `Hello` responses of the other members, by member ID.
#[derive(Default)]
pub(crate) struct MemberSurvey(BTreeMap<u64, HelloResponse>);

impl MemberSurvey {
    /// Queries every other member that this leader has heard from recently.
    pub(crate) async fn collect(core: &Core) -> Self {
        let lease = core.config.timing.lease();
        let voters = Vec::from_iter(core.metrics.borrow_watched().membership_config.voter_ids());
        let requests = recently_heard_members(core, lease).into_iter().filter_map(|member| {
            let peer = core.peer(member, Lane::Requests)?;
            // Only a report shows whether a learner is a spare.
            let inquiry = (!voters.contains(&member.0)).then(Inquiry::default);
            let request = HelloRequest { header: Some(core.identity.header_to(member)), inquiry };
            Some(async move {
                let response = tokio::time::timeout(lease, peer.hello(request)).await;
                Some((member.0, response.ok()?.ok()?))
            })
        });
        Self(join_all(requests).await.into_iter().flatten().collect())
    }

    /// Returns whether `member` has known a leader for at least `time`.
    ///
    /// Compat: members running the first release do not report this duration, so any response from
    /// them counts.
    pub(crate) fn is_connected_for(&self, member: u64, time: Duration) -> bool {
        let response = self.0.get(&member);
        let reported = response.map(|response| response.connected_ms.map(Duration::from_millis));
        reported.is_some_and(|connected| connected.is_none_or(|connected| connected >= time))
    }

    /// Returns whether `member` has no vote, and reports that it is a spare.
    pub(crate) fn is_spare(&self, member: u64) -> bool {
        let report = self.0.get(&member).and_then(|response| response.report.as_ref());
        report.and_then(|report| report.health.as_ref()).is_some_and(|health| health.is_spare)
    }

    /// Returns whether `member` reports support for this state machine version.
    pub(crate) fn can_apply(&self, member: u64, state_machine_version: u32) -> bool {
        let response = self.0.get(&member);
        response.is_some_and(|response| response.state_machine_version_max >= state_machine_version)
    }

    /// Returns whether `member` has responded, and lacks support for this state machine version.
    pub(crate) fn cannot_apply(&self, member: u64, state_machine_version: u32) -> bool {
        self.0.contains_key(&member) && !self.can_apply(member, state_machine_version)
    }
}

fn recently_heard_members(core: &Core, lease: Duration) -> Vec<MemberId> {
    let metrics = core.metrics.borrow_watched();
    let ids = metrics.membership_config.nodes().map(|(id, _)| *id);
    let others = ids.filter(|id| *id != metrics.id);
    others.filter(|id| was_heard(&metrics, *id, lease)).map(MemberId).collect()
}
