//! The leader's loop that restores the wanted number of voters, as `voter_plan` decides.
//!
//! Invariant: each step is one entry of the log and follows from a new view, so it may be
//! cancelled, repeated or left to the next leader.

use std::time::Duration;

use proto::admin::Repair;
use proto::admin::repair::State;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest};
use proto::status::EtcdError;
use raft::MemberChange;
use raft_proto::log::command;
use store::MemberId;
use tokio::time::Instant;

use super::observe::{measure_silence, observe};
use super::record;
use super::voter_plan::{REMOVED, VoterStep};
use crate::member::Member;
use crate::member::error::ServeError;

/// The time for which this leader has waited for the latest repair.
#[derive(Default)]
pub(super) struct RepairClock {
    sequence: u64,
    since: Option<Instant>,
    has_died: bool,
    has_returned: bool,
}

impl RepairClock {
    /// Returns the age of a record. The clock starts again when the member first seems dead, and
    /// when it first returns, but not later, so that a member that keeps crashing ends its repair.
    fn measure(&mut self, sequence: u64, seems_dead: bool, now: Instant) -> Duration {
        if sequence != self.sequence {
            *self = Self { sequence, ..Self::default() };
        }
        if seems_dead != self.has_died && !self.has_returned {
            self.has_returned = self.has_died;
            self.has_died = true;
            self.since = None;
        }
        now - *self.since.get_or_insert(now)
    }
}

/// Takes all steps that are possible now.
pub(super) async fn restore(leader: &Member, clock: &mut RepairClock) -> Result<(), ServeError> {
    let (settings, longest) = (leader.config.upkeep, measure_silence(leader).into_values().max());
    if settings.auto_repair || settings.replace_dead_after.is_some() {
        // Once a member is dead, its release cannot be checked any more.
        leader.enable_controls(None).await?;
    }
    let has_dead = settings.replace_dead_after.is_some_and(|limit| longest >= Some(limit));
    // A view costs a call to every member, so a healthy cluster needs none.
    while has_dead || running_repair(leader).is_some() {
        let view = observe(leader).await?;
        let mut age = Duration::ZERO;
        if let Some(latest) = &view.latest {
            age = clock.measure(latest.sequence, view.is_abandoned(), Instant::now());
            clear_alarms(leader, latest.old_id).await?;
        }
        match view.next_step(age)? {
            VoterStep::Wait => break,
            VoterStep::Record(repair, state) => return record(leader, repair, state).await,
            VoterStep::Change(change) => {
                leader.consensus.change_members(change).await.map_err(|it| it.etcd_error())?;
            }
        }
    }
    Ok(())
}

/// Cancels the replacement of a member that an operator is about to remove, because that removal
/// lowers the wanted number of voters.
pub(crate) async fn cancel_replacement(leader: &Member, id: MemberId) -> Result<(), EtcdError> {
    let Some(repair) = running_repair(leader).filter(|it| it.old_id == id.0) else { return Ok(()) };
    let removal = MemberChange::Remove { id };
    leader.consensus.check_change(&removal).await.map_err(|it| it.etcd_error())?;
    let repair = Repair { reason: REMOVED.to_owned(), ..repair };
    // The member has not been removed, whatever has become of this command.
    record(leader, repair, State::Canceled).await.or(Err(EtcdError::Unhealthy))
}

fn running_repair(leader: &Member) -> Option<Repair> {
    leader.reader.repair().filter(|repair| repair.state() == State::Running)
}

/// Clears the alarms of a member if it is removed. They would otherwise keep rejecting writes.
async fn clear_alarms(leader: &Member, id: u64) -> Result<(), ServeError> {
    for AlarmMember { member_id, alarm } in leader.reader.alarms() {
        if member_id == id && leader.reader.is_removed(MemberId(id)) {
            let request = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            leader.propose_fenced(command::Request::Alarm(request), 0).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_that_keeps_crashing_restarts_the_clock_of_its_repair_only_twice() {
        let mut clock = RepairClock::default();
        let mut now = Instant::now();
        let mut measure = |sequence, seems_dead| {
            now += Duration::from_secs(1);
            clock.measure(sequence, seems_dead, now).as_secs()
        };
        let ages = [false, false, true, true, false, true, false, true].map(|it| measure(1, it));
        assert_eq!(ages, [0, 1, 0, 1, 0, 1, 2, 3]);
        assert_eq!(measure(2, true), 0);
    }
}
