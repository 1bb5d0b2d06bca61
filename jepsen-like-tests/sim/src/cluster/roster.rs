//! Tracks the voters, so that lasting faults and removals together never take a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use raft::ClusterMember;
use store::MemberId;
use store::limits::IDENTITY_VERSION;

use super::SimCluster;
use crate::features::Feature;
use crate::member_book::MemberFact;
use crate::rare::RareState;

/// The voters, and the changes to them that restrict further faults.
#[derive(Default)]
pub(crate) struct Roster {
    /// The log index and the voters of the newest committed membership that was sampled.
    voters: (u64, Vec<MemberId>),
    /// The members whose data was damaged or lost, with the IDs that they had then.
    pub(crate) victims: BTreeMap<usize, MemberId>,
    /// The victims whose data was lost.
    pub(crate) wiped: BTreeSet<usize>,
    /// The members that cannot rely on a repair, for a reason in `docs/reference/repair.md`.
    pub(crate) unrepairable: BTreeSet<usize>,
    /// Whether the next voter that sends a snapshot has damage that it has not noticed yet.
    pub(crate) damages_next_sender: bool,
}

impl SimCluster {
    /// Returns the leader's members, unless there is no leader or a change is under way.
    pub(crate) fn committed_members(&self) -> Option<Vec<ClusterMember>> {
        let leader = self.process(self.leader()?)?;
        let is_applied = leader.consensus().membership_index() <= leader.reader().applied_index();
        is_applied.then(|| leader.consensus().members())
    }

    /// Records the present voters, once the cluster records their data directories.
    pub(crate) fn sample_voters(&self) {
        let leader = self.leader().and_then(|leader| self.process(leader));
        let Some((leader, members)) = leader.zip(self.committed_members()) else { return };
        let index = leader.consensus().membership_index();
        let mut roster = self.roster.lock();
        if index > roster.voters.0 && leader.reader().state_machine_version() >= IDENTITY_VERSION {
            let voters = members.iter().filter(|it| !it.is_learner && !it.is_pending);
            roster.voters = (index, voters.map(|it| it.id).collect());
        }
    }

    /// Returns the voters that have their data, and whose removal was not requested. The spare does
    /// not count, because it only takes the place of another voter.
    pub(crate) fn sound_voters(&self) -> Vec<usize> {
        self.sample_voters();
        let (roster, book) = (self.roster.lock(), self.book.lock());
        let is_sound = |member: &usize| {
            let id = self.id(*member);
            roster.voters.1.contains(&id)
                && !book.is_possible(&MemberFact::Removed(id.0))
                && !roster.victims.contains_key(member)
                && self.plan.spare() != Some(*member)
        };
        self.members().into_iter().filter(is_sound).collect()
    }

    /// Returns whether a majority is left if one more sound voter fails for good.
    pub(crate) fn can_lose_a_voter(&self) -> bool {
        let victims = self.roster.lock().victims.len();
        self.sound_voters().len() > victims + 2
    }

    /// Returns whether the victims are still a minority after the removal of `member`.
    pub(crate) fn can_remove(&self, member: usize) -> bool {
        let victims = self.roster.lock().victims.len();
        victims == 0 || self.sound_voters().iter().filter(|it| **it != member).count() > victims
    }

    /// Records that the data of a member is about to be damaged or lost.
    pub(crate) fn add_victim(&self, member: usize) {
        self.check_directories_are_known();
        let id = self.id(member);
        self.roster.lock().victims.insert(member, id);
        if self.config(member).upkeep.auto_repair {
            self.book.lock().allow(MemberFact::Removed(id.0));
        }
    }

    /// Checks that each member could tell any voter that has joined from its wiped successor. The
    /// founders have met each other before the faults.
    fn check_directories_are_known(&self) {
        for process in self.running().into_iter().filter_map(|it| self.process(it)) {
            let known = process.consensus().known_identities();
            let mut voters = process.consensus().members();
            voters.retain(|it| !it.is_learner && !it.is_pending);
            let joiners = voters.iter().filter_map(|it| Some((it.id, self.with_id(it.id)?)));
            for (id, joiner) in joiners.filter(|(_, slot)| *slot >= self.plan.members) {
                if known.iter().all(|it| it.member_id != id.0) && self.world.has(Feature::Wipes) {
                    let name = process.observer.process;
                    self.world.report(format_args!("{name} would let a wiped m{joiner} vote"));
                }
            }
        }
    }

    /// Damages the data of a member, which does not notice that at once.
    pub(crate) fn damage(&self, member: usize) {
        self.add_victim(member);
        self.world.note(format_args!("the data of m{member} is damaged"));
        self.disks.0[member].is_damaged.store(true, Relaxed);
    }

    /// Returns whether a member that creates a snapshot has damaged data.
    pub(super) fn is_sender_damaged(&self, member: usize) -> bool {
        let is_due = self.roster.lock().damages_next_sender;
        if is_due && self.can_lose_a_voter() && self.sound_voters().contains(&member) {
            self.roster.lock().damages_next_sender = false;
            self.damage(member);
            self.world.reach(RareState::SenderDamaged);
        }
        self.disks.0[member].is_damaged.load(Relaxed)
    }

    /// Returns the ID that a member had when its data was damaged or lost.
    pub(crate) fn victim_id(&self, member: usize) -> Option<MemberId> {
        self.roster.lock().victims.get(&member).copied()
    }

    /// Returns whether the cluster has to repair this member without an operator.
    pub(crate) fn must_repair(&self, member: usize) -> bool {
        self.config(member).upkeep.auto_repair && !self.roster.lock().unrepairable.contains(&member)
    }
}
