//! Carries out the recorded repair on the leader, one membership change at a time, and starts the
//! replacement of a dead voter by a spare.
//!
//! Invariants: a member is removed only while the other voters have a quorum and agree. A spare
//! votes before the dead voter is removed, and a voter that has come back is not removed.

use std::collections::BTreeMap;

use proto::admin::Repair;
use proto::admin::repair::State;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest};
use raft::{ClusterMember, MemberChange};
use raft_proto::log::command;
use store::MemberId;
use tokio::time::Instant;

use super::agreement::{Agreement, health_of};
use super::record;
use super::repair_plan::{RejoinStep, has_lost_participant, plan_rejoin};
use crate::member::Member;
use crate::member::error::ServeError;
use crate::member::membership::voter_ids;

/// The time after which an unfinished repair counts as failed, in election timeouts.
const REPAIR_ELECTIONS_MAX: u32 = 1800;

/// The observations of one leader in one term.
#[derive(Default)]
pub(super) struct Replacements {
    dead_since: BTreeMap<u64, Instant>,
    /// The sequence number of the running repair, and the time at which this leader first saw it.
    running: Option<(u64, Instant)>,
}

impl Replacements {
    pub(super) async fn step(&mut self, leader: &Member) -> Result<(), ServeError> {
        let dead =
            voter_ids(leader).into_iter().filter(|id| !leader.consensus.is_live(MemberId(*id)));
        let since = |id| self.dead_since.get(&id).copied().unwrap_or_else(Instant::now);
        self.dead_since = dead.map(|id| (id, since(id))).collect();
        let settings = leader.config.upkeep;
        if settings.auto_repair || settings.replace_dead_after.is_some() {
            // Once a member is dead, its release cannot be checked any more.
            leader.enable_controls(None).await?;
        }
        match leader.reader.repair() {
            Some(repair) if repair.state() == State::Failed => Ok(()),
            Some(repair) if repair.state() == State::Running => {
                self.continue_repair(leader, repair).await
            }
            latest => self.use_spare(leader, latest.map_or(0, |it| it.sequence)).await,
        }
    }

    async fn continue_repair(&mut self, leader: &Member, repair: Repair) -> Result<(), ServeError> {
        leader.read_index().await?;
        if leader.reader.repair().as_ref() != Some(&repair) {
            return Ok(());
        }
        self.running.take_if(|(sequence, _)| *sequence != repair.sequence);
        let (_, since) = self.running.get_or_insert((repair.sequence, Instant::now()));
        let limit = leader.config.election_timeout * REPAIR_ELECTIONS_MAX;
        if has_lost_participant(&repair, |id| leader.reader.is_removed(id)) {
            cancel(leader, repair, "an operator has changed the members").await
        } else if since.elapsed() > limit {
            let reason = format!("it did not finish within {limit:?}");
            record(leader, Repair { reason, ..repair }, State::Failed).await
        } else if repair.uses_spare {
            promote_spare(leader, repair).await
        } else {
            rejoin(leader, repair).await
        }
    }

    async fn use_spare(&self, leader: &Member, sequence: u64) -> Result<(), ServeError> {
        let Some(limit) = leader.config.upkeep.replace_dead_after else { return Ok(()) };
        let dead = self.dead_since.iter().find(|(_, since)| since.elapsed() >= limit);
        let Some((&old_id, _)) = dead else { return Ok(()) };
        let agreement = Agreement::establish(leader).await;
        let spare = leader.consensus.members().into_iter().find(|it| {
            let is_spare = health_of(&agreement.reports, it.id.0).is_some_and(|it| it.is_spare);
            it.is_learner && is_spare && agreement.sound.contains(&it.id.0)
        });
        let missing = || format!("member {old_id:x} is dead, and no spare has caught up");
        let spare = spare.ok_or_else(|| ServeError::Precondition(missing()))?;
        let repair = Repair {
            sequence,
            old_id,
            new_id: spare.id.0,
            peer_urls: spare.peer_urls,
            uses_spare: true,
            witnesses: agreement.witnesses(leader, old_id)?,
            reason: format!("the member has not responded for {limit:?}"),
            ..Repair::default()
        };
        record(leader, repair, State::Running).await
    }
}

/// Removes the damaged member, adds it under its new ID, and waits until it has caught up.
async fn rejoin(leader: &Member, repair: Repair) -> Result<(), ServeError> {
    if find(leader, repair.old_id).is_some() {
        Agreement::establish(leader).await.witnesses(leader, repair.old_id)?;
        change(leader, MemberChange::Remove { id: MemberId(repair.old_id) }).await?;
    }
    clear_alarms(leader, repair.old_id).await?;
    let (id, peer_urls) = (MemberId(repair.new_id), repair.peer_urls.clone());
    // A member publishes its name once it has the data.
    let has_data = leader.reader.members().iter().any(|it| it.member_id == id.0);
    match plan_rejoin(&repair, &leader.consensus.members(), has_data) {
        RejoinStep::Cancel => cancel(leader, repair, "an operator has replaced the member").await,
        RejoinStep::Add if repair.is_learner => {
            change(leader, MemberChange::AddLearner { id, peer_urls }).await
        }
        RejoinStep::Add => change(leader, MemberChange::AddVoter { id, peer_urls }).await,
        RejoinStep::Finish => record(leader, repair, State::Done).await,
        RejoinStep::Wait => Ok(()),
    }
}

/// Lets the spare vote, and then removes the dead voter.
async fn promote_spare(leader: &Member, repair: Repair) -> Result<(), ServeError> {
    let (agreement, old) = (Agreement::establish(leader).await, MemberId(repair.old_id));
    agreement.witnesses(leader, old.0)?;
    if leader.consensus.is_live(old) {
        return cancel(leader, repair, "the member responds again").await;
    }
    if find(leader, repair.new_id).is_some_and(|spare| spare.is_learner) {
        return match agreement.sound.contains(&repair.new_id) {
            true => change(leader, MemberChange::Promote { id: MemberId(repair.new_id) }).await,
            false => cancel(leader, repair, "the spare is not healthy").await,
        };
    }
    if find(leader, old.0).is_some() {
        change(leader, MemberChange::Remove { id: old }).await?;
    }
    clear_alarms(leader, old.0).await?;
    record(leader, repair, State::Done).await
}

/// Clears the alarms of a removed member, which would otherwise keep rejecting writes.
async fn clear_alarms(leader: &Member, removed: u64) -> Result<(), ServeError> {
    for AlarmMember { member_id, alarm } in leader.reader.alarms() {
        if member_id == removed {
            let request = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            leader.propose_fenced(command::Request::Alarm(request), 0).await?;
        }
    }
    Ok(())
}

async fn cancel(leader: &Member, repair: Repair, reason: &str) -> Result<(), ServeError> {
    record(leader, Repair { reason: reason.to_owned(), ..repair }, State::Canceled).await
}

async fn change(leader: &Member, change: MemberChange) -> Result<(), ServeError> {
    leader.consensus.change_members(change).await.map(drop).map_err(|it| it.etcd_error().into())
}

fn find(leader: &Member, id: u64) -> Option<ClusterMember> {
    leader.consensus.members().into_iter().find(|member| member.id.0 == id)
}
