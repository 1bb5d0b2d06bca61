//! Handles a request for a repair on the leader: observes the cluster, and follows the plan.

use proto::admin::Repair;
use proto::admin::repair::State;
use raft::ClusterMember;
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{RepairRequest, RepairResponse};
use store::MemberId;

use super::agreement::{Agreement, health_of};
use super::record;
use super::repair_plan::{FAILED, IN_PROGRESS, RepairPlan, RepairView};
use crate::member::Member;
use crate::member::error::ServeError;

/// The free space that a repair needs beyond the size of the state, for the log and a flush.
const SPARE_BYTES: u64 = 256 << 20;

pub(crate) async fn respond(leader: &Member, request: &RepairRequest) -> RepairResponse {
    let decided = decide(leader, request).await;
    RepairResponse {
        result: Some(decided.unwrap_or_else(|error| Decision::Postponed(error.to_string()))),
    }
}

async fn decide(leader: &Member, request: &RepairRequest) -> Result<Decision, ServeError> {
    let agreement = Agreement::establish(leader).await;
    leader.read_index().await?;
    let known_to = |counts: &dyn Fn(u64) -> bool| {
        let reports = agreement.reports.iter().filter(|(id, _)| counts(**id)).flat_map(|it| it.1);
        let reported = reports.flat_map(|report| report.identities.clone());
        Vec::from_iter(reported.chain(leader.consensus.known_identities()))
    };
    let is_healthy =
        |id: &u64| health_of(&agreement.reports, *id).is_some_and(|it| it.damage.is_empty());
    let view = RepairView {
        cluster_id: leader.ids.cluster_id,
        known: known_to(&|_| true),
        trusted: known_to(&|id| leader.consensus.is_live(MemberId(id))),
        healthy: agreement.reports.keys().copied().filter(is_healthy).collect(),
        members: leader.consensus.members(),
        latest: leader.reader.repair(),
        // Order: this is read after the members, so that it covers them.
        is_membership_applied: leader.consensus.membership_index() <= leader.reader.applied_index(),
        repaired: leader.upkeep.repaired.lock().keys().copied().collect(),
    };
    let (old, has_failed) = match view.plan(request) {
        RepairPlan::Respond(decision) => return Ok(decision),
        RepairPlan::Begin(old) => (old, false),
        RepairPlan::Fail(old) => (old, true),
    };
    let outcome = begin(leader, request, &agreement, old, view.latest, has_failed).await?;
    Ok(Decision::Postponed(outcome.to_owned()))
}

/// Records a new repair if that is safe. Returns the reason why the requester has to ask again.
async fn begin(
    leader: &Member,
    request: &RepairRequest,
    agreement: &Agreement,
    old: ClusterMember,
    latest: Option<Repair>,
    has_failed: bool,
) -> Result<&'static str, ServeError> {
    let (sequence, reason) = (latest.map_or(0, |it| it.sequence), request.reason.clone());
    let ClusterMember { id, peer_urls, is_learner, .. } = old;
    let mut repair =
        Repair { sequence, old_id: id.0, peer_urls, is_learner, reason, ..Repair::default() };
    leader.enable_controls(Some(id.0)).await?;
    if has_failed {
        let reason = format!("the repaired member needs a repair again: {}", repair.reason);
        return record(leader, Repair { new_id: id.0, reason, ..repair }, State::Failed)
            .await
            .map(|()| FAILED);
    }
    let (needed, available) =
        (leader.reader.sizes().total_bytes + SPARE_BYTES, request.available_bytes);
    if available < needed {
        let (needed, available) = (needed >> 20, available >> 20);
        let text =
            format!("a second copy of the data needs {needed} MiB, and {available} MiB are free");
        return Err(ServeError::Precondition(text));
    }
    repair.witnesses = agreement.witnesses(leader, id.0)?;
    let (token, index) =
        (&leader.config.initial_cluster_token, leader.consensus.membership_index());
    repair.new_id = raft::added_member_id(&repair.peer_urls, token, index, leader.new_nonce()).0;
    record(leader, repair, State::Running).await.map(|()| IN_PROGRESS)
}
