//! Establishes which members are healthy and have the same data as the leader.

use proto::admin::{CompactionHash, MemberHealth};
use raft_proto::peer::Inquiry;
use store::MemberId;

use crate::member::Member;
use crate::member::error::ServeError;
use crate::member::membership::voter_ids;
use crate::member::reports::Reports;

/// The number of heartbeats within which a member has to report the leader's digest.
const AGREE_HEARTBEATS: u32 = 5;

/// The leader's view of the members at one moment.
pub(super) struct Agreement {
    pub(super) reports: Reports,
    /// The members that are healthy, have caught up, and whose digest and hash equal the leader's.
    pub(super) sound: Vec<u64>,
}

impl Agreement {
    pub(super) async fn establish(leader: &Member) -> Self {
        let index = leader.reader.applied_index();
        tokio::time::sleep(leader.config.heartbeat_interval * AGREE_HEARTBEATS).await;
        let reports = leader.collect_reports(Inquiry::default()).await;
        let own = leader.health_report().hash;
        let is_sound = |id: &u64| {
            let is_healthy =
                |it: &MemberHealth| it.damage.is_empty() && !it.disk_hangs && !differ(own, it.hash);
            health_of(&reports, *id).is_some_and(is_healthy)
                && leader.consensus.agrees(MemberId(*id), index)
        };
        Self { sound: reports.keys().copied().filter(is_sound).collect(), reports }
    }

    /// Returns the sound voters other than `replaced`.
    ///
    /// *Errors*: they are no quorum, or the leader, whose data would be copied, is not among them.
    pub(super) fn witnesses(&self, leader: &Member, replaced: u64) -> Result<Vec<u64>, ServeError> {
        let mut witnesses = voter_ids(leader);
        let quorum = witnesses.len() / 2 + 1;
        witnesses.retain(|id| *id != replaced && self.sound.contains(id));
        if witnesses.len() >= quorum && witnesses.contains(&leader.ids.member_id) {
            return Ok(witnesses);
        }
        Err(ServeError::Precondition(format!(
            "{quorum} other voters, including the leader, must be healthy and agree; {} do",
            witnesses.len()
        )))
    }
}

pub(super) fn health_of(reports: &Reports, id: u64) -> Option<&MemberHealth> {
    reports.get(&id)?.as_ref().ok()?.health.as_ref()
}

fn differ(one: Option<CompactionHash>, other: Option<CompactionHash>) -> bool {
    let is_comparable =
        |(one, other): (CompactionHash, _)| one == CompactionHash { hash: one.hash, ..other };
    one != other && one.zip(other).is_some_and(is_comparable)
}

/// Returns whether a majority of the voters, whose hashes are given, share a different hash.
pub(super) fn is_outvoted(own: CompactionHash, voters: &[Option<CompactionHash>]) -> bool {
    let has_majority = |hash| voters.iter().filter(|it| **it == hash).count() > voters.len() / 2;
    voters.iter().any(|hash| differ(Some(own), *hash) && has_majority(*hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_compared_only_at_the_same_revision_compaction_and_version() {
        let own =
            CompactionHash { hash: 1, revision: 9, compact_revision: 4, state_machine_version: 3 };
        let other = CompactionHash { hash: 2, ..own };
        assert!(is_outvoted(own, &[own, other, other].map(Some)));
        assert!(!is_outvoted(own, &[Some(own), Some(other), None]));
        assert!(!is_outvoted(own, &[own, other, CompactionHash { hash: 3, ..own }].map(Some)));
        for other in [
            CompactionHash { revision: 10, ..other },
            CompactionHash { compact_revision: 5, ..other },
            CompactionHash { state_machine_version: 2, ..other },
        ] {
            assert!(!is_outvoted(own, &[own, other, other].map(Some)));
        }
    }
}
