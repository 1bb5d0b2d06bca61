//! The leader's view of the cluster, from which it decides on repairs and spares.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::admin::{CompactionHash, MemberHealth, Repair};
use raft::ClusterMember;
use raft_proto::peer::{Inquiry, KnownIdentity};
use store::MemberId;
use tokio::time::Instant;

use crate::member::Member;
use crate::member::error::ServeError;
use crate::member::reports::Reports;

/// The number of heartbeats within which a member has to report the leader's digest.
const AGREE_HEARTBEATS: u32 = 5;

/// The leader's view of the cluster at one moment.
#[derive(Default)]
pub struct RepairView {
    /// The ID of the cluster.
    pub cluster_id: u64,
    /// The ID of the leader.
    pub leader_id: u64,
    /// The leader's `--election-timeout`.
    pub election_timeout: Duration,
    /// The leader's `--replace-dead-after`.
    pub dead_after: Option<Duration>,
    /// The data directories that the leader or any responding member knows.
    pub known: Vec<KnownIdentity>,
    /// The data directories that the leader or its followers know. A member that responds without
    /// following the leader may have another history itself.
    pub trusted: Vec<KnownIdentity>,
    /// The members that respond, and report no damage.
    pub healthy: Vec<u64>,
    /// The healthy members that have caught up, and whose digest and hash equal the leader's.
    pub sound: Vec<u64>,
    /// The members that respond, and run with `--spare`.
    pub spares: Vec<u64>,
    /// The members that do not follow this leader, and for how long they have not.
    pub silent: BTreeMap<u64, Duration>,
    /// The newest membership, committed or not.
    pub members: Vec<ClusterMember>,
    /// Whether the leader has applied the newest membership.
    pub is_membership_applied: bool,
    /// The members that have published their names, which they do once they have the data.
    pub started: Vec<u64>,
    /// Whether a witness or the new member of the latest repair has been removed.
    pub has_lost_participant: bool,
    /// The record of the latest repair.
    pub latest: Option<Repair>,
    /// The new IDs of recent repairs.
    pub repaired: Vec<u64>,
}

/// Requests the reports of all members, confirms the leadership, and reads the replicated state.
pub(super) async fn observe(leader: &Member) -> Result<RepairView, ServeError> {
    let Member { config, consensus, reader, .. } = leader;
    let index = reader.applied_index();
    tokio::time::sleep(config.heartbeat_interval * AGREE_HEARTBEATS).await;
    let reports = leader.collect_reports(Inquiry::default()).await;
    leader.read_index().await?;
    let known_to = |counts: &dyn Fn(u64) -> bool| {
        let reports = reports.iter().filter(|(id, _)| counts(**id)).flat_map(|it| it.1);
        let reported = reports.flat_map(|report| report.identities.clone());
        Vec::from_iter(reported.chain(consensus.known_identities()))
    };
    let select = |has: &dyn Fn(u64, &MemberHealth) -> bool| {
        let has = |id: &u64| health_of(&reports, *id).is_some_and(|health| has(*id, health));
        Vec::from_iter(reports.keys().copied().filter(has))
    };
    let own = leader.health_report().hash;
    let agrees = |id, hash| !differ(own, hash) && consensus.agrees(MemberId(id), index);
    // Order: the state is read after the members, so that it covers them.
    let members = consensus.members();
    let is_membership_applied = consensus.membership_index() <= reader.applied_index();
    let latest = reader.repair();
    let mut participants = latest.iter().flat_map(|it| it.witnesses.iter().chain([&it.new_id]));
    Ok(RepairView {
        cluster_id: leader.ids.cluster_id,
        leader_id: leader.ids.member_id,
        election_timeout: config.election_timeout,
        dead_after: config.upkeep.replace_dead_after,
        known: known_to(&|_| true),
        trusted: known_to(&|id| consensus.is_live(MemberId(id))),
        healthy: select(&|_, it| it.damage.is_empty()),
        sound: select(&|id, it| it.damage.is_empty() && !it.disk_hangs && agrees(id, it.hash)),
        spares: select(&|_, it| it.is_spare),
        silent: measure_silence(leader),
        members,
        is_membership_applied,
        started: reader.members().iter().map(|it| it.member_id).collect(),
        has_lost_participant: participants.any(|id| reader.is_removed(MemberId(*id))),
        latest: latest.clone(),
        repaired: leader.upkeep.repaired.lock().keys().copied().collect(),
    })
}

/// Returns how long each member has not followed the leader in any call of this function.
pub(super) fn measure_silence(leader: &Member) -> BTreeMap<u64, Duration> {
    let members = leader.consensus.members().into_iter();
    let silent = members.filter(|it| !leader.consensus.is_live(it.id)).map(|it| it.id.0);
    let mut since = leader.upkeep.silent_since.lock();
    *since = silent.map(|id| (id, since.get(&id).copied().unwrap_or_else(Instant::now))).collect();
    since.iter().map(|(id, since)| (*id, since.elapsed())).collect()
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
