//! Decides on the next step towards the wanted number of voters. It performs no I/O.
//!
//! The wanted number is that of the listed voters, in which the old and the new member of a running
//! repair count as one. Only an operator changes it.
//!
//! Invariants: a member is removed only while the other voters have a quorum and agree. A spare
//! votes before the dead voter is removed, and a voter that has come back is not removed. A record
//! is replaced only while the membership lists one of its members, so no voter is forgotten.

use std::time::Duration;

use proto::admin::Repair;
use proto::admin::repair::State;
use raft::{ClusterMember, MemberChange};
use store::MemberId;

use super::observe::RepairView;
use crate::member::error::ServeError;

/// The time after which an unfinished repair ends, in election timeouts.
const REPAIR_ELECTIONS_MAX: u32 = 1800;
/// The silence of a repaired member after which other repairs may begin, in election timeouts.
const ABANDON_ELECTIONS: u32 = 60;

pub(super) const REMOVED: &str = "an operator has removed the member";
const RETURNED_EARLY: &str = "the member responds again, and the spare stays a learner";
/// Release 0.3.0 records this reason too, whether or not the spare votes.
const RETURNED_LATE: &str = "the member responds again";

/// The leader's next action.
#[derive(Debug, PartialEq)]
pub enum VoterStep {
    /// The leader changes nothing.
    Wait,
    /// The leader changes the membership.
    Change(MemberChange),
    /// The leader replaces the record that has this sequence number.
    Record(Repair, State),
}

impl RepairView {
    /// Returns the next step. `age` is the time for which this leader has known the latest record.
    ///
    /// *Errors*: a step is due, but is not safe or not possible now.
    pub fn next_step(&self, age: Duration) -> Result<VoterStep, ServeError> {
        let repair = match &self.latest {
            _ if !self.is_membership_applied => return Ok(VoterStep::Wait),
            Some(repair) if repair.state() == State::Failed => return Ok(VoterStep::Wait),
            Some(repair) if repair.state() == State::Running => repair,
            _ => return self.use_spare(),
        };
        let end = |state, reason: &str| {
            Ok(VoterStep::Record(Repair { reason: reason.to_owned(), ..repair.clone() }, state))
        };
        let cancel = |reason| end(State::Canceled, reason);
        let find = |id| self.members.iter().find(|it| it.id.0 == id);
        let (id, peer_urls) = (MemberId(repair.new_id), repair.peer_urls.clone());
        let limit = self.election_timeout * REPAIR_ELECTIONS_MAX;
        let is_unpromoted = |new: &ClusterMember| repair.uses_spare && new.is_learner;
        let change = match (find(repair.old_id), find(repair.new_id)) {
            _ if self.has_lost_participant => return cancel("an operator has changed the members"),
            _ if self.is_abandoned() && age > limit => return cancel("the member is dead"),
            _ if self.is_abandoned() => return self.use_spare(),
            _ if age > limit => {
                return end(State::Failed, &format!("it did not finish within {limit:?}"));
            }
            (Some(old), new) if repair.uses_spare && !self.silent.contains_key(&old.id.0) => {
                let is_late = new.is_some_and(|it| !it.is_learner);
                return cancel(if is_late { RETURNED_LATE } else { RETURNED_EARLY });
            }
            (Some(old), new) => {
                self.witnesses(old.id.0)?;
                match new.is_some_and(is_unpromoted) {
                    true if self.sound.contains(&id.0) => MemberChange::Promote { id },
                    true => return cancel("the spare is not healthy"),
                    false => MemberChange::Remove { id: old.id },
                }
            }
            (None, None) if self.members.iter().any(|it| it.peer_urls == peer_urls) => {
                return cancel("an operator has replaced the member");
            }
            (None, None) if repair.is_learner => MemberChange::AddLearner { id, peer_urls },
            (None, None) => MemberChange::AddVoter { id, peer_urls },
            (None, Some(new)) if is_unpromoted(new) => return cancel(REMOVED),
            (None, Some(new)) if !new.is_pending && self.started.contains(&id.0) => {
                return end(State::Done, &repair.reason);
            }
            (None, Some(_)) => return Ok(VoterStep::Wait),
        };
        Ok(VoterStep::Change(change))
    }

    /// Begins to replace a dead voter, which may not have got its vote yet.
    fn use_spare(&self) -> Result<VoterStep, ServeError> {
        let mut voters = self.members.iter().filter(|it| !it.is_learner).map(|it| it.id.0);
        let find_dead = |limit| Some((voters.find(|id| self.is_silent_for(*id, limit))?, limit));
        let Some((old_id, limit)) = self.dead_after.and_then(find_dead) else {
            return Ok(VoterStep::Wait);
        };
        let reason = format!("the member has not responded for {limit:?}");
        // The voter has died again after it had canceled its replacement by a spare that votes now.
        let voters =
            Vec::from_iter(self.members.iter().filter(|it| !it.is_learner).map(|it| it.id.0));
        if let Some(last) = self.latest.as_ref().filter(|it| it.uses_spare && it.old_id == old_id)
            && (last.state() == State::Canceled && last.reason == RETURNED_LATE)
            && (voters.contains(&last.new_id) && voters.len() % 2 == 0)
        {
            let repair = Repair { witnesses: self.witnesses(old_id)?, reason, ..last.clone() };
            return Ok(VoterStep::Record(repair, State::Running));
        }
        let is_ready = |id| self.spares.contains(&id) && self.sound.contains(&id);
        let spare = self.members.iter().find(|it| it.is_learner && is_ready(it.id.0));
        let missing = || format!("member {old_id:x} is dead, and no spare has caught up");
        let spare = spare.ok_or_else(|| ServeError::Precondition(missing()))?;
        let repair = Repair {
            sequence: self.latest.as_ref().map_or(0, |it| it.sequence),
            old_id,
            new_id: spare.id.0,
            peer_urls: spare.peer_urls.clone(),
            uses_spare: true,
            witnesses: self.witnesses(old_id)?,
            reason,
            ..Repair::default()
        };
        Ok(VoterStep::Record(repair, State::Running))
    }

    /// Returns whether the latest repair has added its member, and that member seems to be dead.
    pub(super) fn is_abandoned(&self) -> bool {
        let limit = self.election_timeout * ABANDON_ELECTIONS;
        let limit = self.dead_after.map_or(limit, |dead_after| dead_after.min(limit));
        self.latest
            .as_ref()
            .is_some_and(|it| !it.uses_spare && self.is_silent_for(it.new_id, limit))
    }

    fn is_silent_for(&self, id: u64, limit: Duration) -> bool {
        self.silent.get(&id).is_some_and(|silence| *silence >= limit)
    }

    /// Returns the sound voters other than `replaced`.
    ///
    /// *Errors*: they are no quorum, or the leader, whose data would be copied, is not among them.
    pub fn witnesses(&self, replaced: u64) -> Result<Vec<u64>, ServeError> {
        let voters = self.members.iter().filter(|it| !it.is_learner && !it.is_pending);
        let mut witnesses = Vec::from_iter(voters.map(|it| it.id.0));
        let quorum = witnesses.len() / 2 + 1;
        witnesses.retain(|id| *id != replaced && self.sound.contains(id));
        if witnesses.len() >= quorum && witnesses.contains(&self.leader_id) {
            return Ok(witnesses);
        }
        Err(ServeError::Precondition(format!(
            "{quorum} other voters, including the leader, must be healthy and agree; {} do",
            witnesses.len()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the view of leader 1, which replaces a voter after 10 s. The members are numbered
    /// from 1. Each is absent (`-`), a voter, pending, a learner or a spare, followed by `!` if it
    /// is not sound, or by the seconds of its silence.
    fn view(members: &str, latest: Option<Repair>) -> RepairView {
        let mut view = RepairView {
            leader_id: 1,
            election_timeout: Duration::from_secs(1),
            dead_after: Some(Duration::from_secs(10)),
            is_membership_applied: true,
            latest,
            ..RepairView::default()
        };
        for (id, word) in (1..).zip(members.split(' ')).filter(|(_, word)| *word != "-") {
            let (role, condition) = word.split_at(1);
            view.members.push(ClusterMember {
                id: MemberId(id),
                peer_urls: vec![id.to_string()],
                is_learner: "ls".contains(role),
                is_pending: role == "p",
            });
            view.spares.extend((role == "s").then_some(id));
            view.sound.extend(condition.is_empty().then_some(id));
            view.silent.extend(condition.parse().map(|seconds| (id, Duration::from_secs(seconds))));
        }
        view.started.clone_from(&view.sound);
        view
    }

    /// Returns a record in which member 4 replaces member 3.
    fn record(state: State, uses_spare: bool) -> Option<Repair> {
        let (state, peer_urls) = (state.into(), vec!["5".to_owned()]);
        Some(Repair { old_id: 3, new_id: 4, state, peer_urls, uses_spare, ..Repair::default() })
    }

    fn step(view: &RepairView, age_s: u64) -> String {
        match view.next_step(Duration::from_secs(age_s)) {
            Ok(VoterStep::Wait) => "wait".to_owned(),
            Ok(VoterStep::Change(MemberChange::Remove { id })) => format!("remove {}", id.0),
            Ok(VoterStep::Change(MemberChange::Promote { id })) => format!("promote {}", id.0),
            Ok(VoterStep::Change(MemberChange::AddVoter { id, .. })) => format!("add {}", id.0),
            Ok(VoterStep::Change(other)) => format!("{other:?}"),
            Ok(VoterStep::Record(it, State::Running)) => format!("{} for {}", it.new_id, it.old_id),
            Ok(VoterStep::Record(_, state)) => state.as_str_name().to_lowercase(),
            Err(_) => "blocked".to_owned(),
        }
    }

    #[track_caller]
    fn check(latest: &Option<Repair>, age_s: u64, table: &[(&str, &str)]) {
        for (members, expected) in table {
            assert_eq!(step(&view(members, latest.clone()), age_s), *expected, "{members}");
        }
    }

    #[test]
    fn only_a_dead_voter_is_replaced_and_only_by_a_sound_spare_with_a_sound_quorum() {
        let table = [
            ("v v v s", "wait"),
            ("v v - s", "wait"),
            ("v v v9 s", "wait"),
            ("v v v l99 s", "wait"),
            ("v v v10 l s", "5 for 3"),
            ("v v p10 s", "4 for 3"),
            ("v v v10 l", "blocked"),
            ("v v v10 s!", "blocked"),
            ("v v! v10 s", "blocked"),
            ("v! v v10 v v s", "blocked"),
        ];
        for latest in [None, record(State::Done, false), record(State::Canceled, true)] {
            check(&latest, 9999, &table);
        }
    }

    #[test]
    fn spare_is_not_used_without_the_flag_or_after_a_failure() {
        assert_eq!(step(&RepairView { dead_after: None, ..view("v v v99 s", None) }, 0), "wait");
        check(&record(State::Failed, false), 0, &[("v v v99 - s", "wait")]);
    }

    #[test]
    fn damaged_member_is_removed_added_and_awaited() {
        let table = [
            ("v v v!", "remove 3"),
            ("v v v99", "remove 3"),
            ("v v! v!", "blocked"),
            ("v v", "add 4"),
            ("v v - - p", "canceled"),
            ("v v - p", "wait"),
            ("v v - v!", "wait"),
            ("v v - v", "done"),
        ];
        check(&record(State::Running, false), 0, &table);
        let learner = record(State::Running, false).map(|it| Repair { is_learner: true, ..it });
        assert!(step(&view("v v", learner), 0).starts_with("AddLearner"));
    }

    #[test]
    fn spare_votes_before_the_dead_voter_is_removed() {
        let table = [
            ("v v v0 s", "promote 4"),
            ("v v v0 v", "remove 3"),
            ("v v p0 v", "remove 3"),
            ("v v - v", "done"),
            ("v v v0 s!", "canceled"),
            ("v v! v0 s", "blocked"),
            ("v v v s", "canceled"),
            ("v v v v", "canceled"),
            ("v v - s", "canceled"),
        ];
        check(&record(State::Running, true), 0, &table);
    }

    #[test]
    fn canceled_replacement_is_resumed_only_if_it_has_promoted_the_spare_itself() {
        let cancel =
            |members| match view(members, record(State::Running, true)).next_step(Duration::ZERO) {
                Ok(VoterStep::Record(it, state)) => Some(Repair { state: state.into(), ..it }),
                other => panic!("{other:?}"),
            };
        check(&cancel("v v v v"), 0, &[("v v v10 v s", "4 for 3"), ("v v v10 v v", "blocked")]);
        check(&cancel("v v v s"), 0, &[("v v v10 v s", "5 for 3")]);
        check(&cancel("v v v0 s!"), 0, &[("v v v10 v s", "5 for 3")]);
    }

    #[test]
    fn replacement_that_release_0_3_canceled_after_the_promotion_is_resumed() {
        let reason = "the member responds again".to_owned();
        let canceled = record(State::Canceled, true).map(|it| Repair { reason, ..it });
        check(&canceled, 0, &[("v v v10 v s", "4 for 3")]);
    }

    #[test]
    fn member_that_dies_in_its_repair_blocks_no_spare_and_is_no_failure() {
        let running = record(State::Running, false);
        let table = [
            ("v v - p9 s", "wait"),
            ("v v - p10 s", "5 for 4"),
            ("v v - v10 s", "5 for 4"),
            ("v v10 - p10 v v s", "7 for 2"),
            ("v v10 - p! v v s", "wait"),
        ];
        check(&running, 1800, &table);
        check(&running, 1801, &[("v v - p10", "canceled"), ("v v - p!", "failed")]);
    }

    #[test]
    fn no_step_is_taken_on_an_unapplied_membership_or_after_an_operator_intervened() {
        let view = || view("v v", record(State::Running, false));
        assert_eq!(step(&RepairView { is_membership_applied: false, ..view() }, 0), "wait");
        assert_eq!(step(&RepairView { has_lost_participant: true, ..view() }, 0), "canceled");
    }
}
