//! Handles a request for a repair on the leader: observes the cluster, and follows the plan.

use proto::admin::Repair;
use proto::admin::repair::State;
use proto::status::EtcdError;
use raft::ClusterMember;
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{RepairRequest, RepairResponse};

use super::observe::{RepairView, observe};
use super::record;
use super::request_plan::{FAILED, IN_PROGRESS, RepairPlan};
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
    let view = observe(leader).await?;
    let (old, has_failed) = match view.plan(request) {
        RepairPlan::Respond(decision) => return Ok(decision),
        RepairPlan::Begin(old) => (old, false),
        RepairPlan::Fail(old) => (old, true),
    };
    let outcome = begin(leader, request, &view, old, has_failed).await?;
    Ok(Decision::Postponed(outcome.to_owned()))
}

/// Records a new repair if that is safe. Returns the reason why the requester has to ask again.
async fn begin(
    leader: &Member,
    request: &RepairRequest,
    view: &RepairView,
    old: ClusterMember,
    has_failed: bool,
) -> Result<&'static str, ServeError> {
    let (sequence, reason) =
        (view.latest.as_ref().map_or(0, |it| it.sequence), request.reason.clone());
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
    // A spare counts against the limit until it runs again, so it could not be added back.
    let counts = |it: &&ClusterMember| it.is_learner && !view.spares.contains(&it.id.0);
    let learners = view.members.iter().filter(counts).filter(|it| it.id != id).count();
    if is_learner && learners >= leader.config.max_learners {
        return Err(EtcdError::TooManyLearners.into());
    }
    repair.witnesses = view.witnesses(id.0)?;
    let (token, index) =
        (&leader.config.initial_cluster_token, leader.consensus.membership_index());
    repair.new_id = raft::added_member_id(&repair.peer_urls, token, index, leader.new_nonce()).0;
    record(leader, repair, State::Running).await.map(|()| IN_PROGRESS)
}
