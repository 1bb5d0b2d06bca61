//! The decisions about disk space, as pure functions (docs/adr/0033-a-full-disk-stays-local.md).
//!
//! Must not know: how space is measured, or how members exchange their measurements.

use raft_proto::peer::SpaceBudget;

/// The budget that a member needs to count as having space. It exceeds the default limit on a
/// request, so that no write is rejected while the cluster appears to have space.
const SPACE_BYTES_MIN: u64 = 2 << 20;
/// The size of an append that a member stores even if its reserve is used up. Only deletions and
/// compactions are proposed at that point, and they are the way out.
const SMALL_APPEND_BYTES: u64 = 64 << 10;

/// The number of committed entries that a follower may lack, and still count as current.
const CURRENT_LAG_ENTRIES_MAX: u64 = 4;

/// The budget of a member that reports none: it runs release 0.3.0, or has not measured its disk.
pub(crate) const UNLIMITED: SpaceBudget =
    SpaceBudget { growth_bytes: u64::MAX, reserve_bytes: u64::MAX };

/// The commands that still fit on a member's disks. *Units*: bytes of encoded commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// The budget until the member is short of space.
    pub growth_bytes: u64,
    /// The budget until the member stops storing entries that a majority can store without it.
    pub follow_bytes: u64,
    /// The budget until the member's reserve only suffices for deletions and compactions.
    pub reserve_bytes: u64,
}

impl DiskBudget {
    /// The budget of a member that does not check its disk.
    pub const UNLIMITED: Self =
        Self { growth_bytes: u64::MAX, follow_bytes: u64::MAX, reserve_bytes: u64::MAX };

    /// Returns the budget that is left after `bytes` of commands.
    pub(crate) fn after(self, bytes: u64) -> Self {
        Self {
            growth_bytes: self.growth_bytes.saturating_sub(bytes),
            follow_bytes: self.follow_bytes.saturating_sub(bytes),
            reserve_bytes: self.reserve_bytes.saturating_sub(bytes),
        }
    }
}

/// Returns whether a member or a cluster with this budget for growth has space.
pub(crate) fn has_space(growth_bytes: u64) -> bool {
    growth_bytes >= SPACE_BYTES_MIN
}

/// Returns whether a leader that is short of space should hand over to a voter with this budget.
/// The margin keeps the leadership from circling among disks that fill together.
pub(crate) fn can_take_over(voter: SpaceBudget) -> bool {
    has_space(voter.growth_bytes / 2)
}

/// Returns the budget that a majority of `voters` has. A voter that is down is `None`.
pub(crate) fn majority_budget(voters: &[Option<SpaceBudget>]) -> SpaceBudget {
    let of_majority = |field: fn(&SpaceBudget) -> u64| {
        let mut budgets: Vec<u64> = voters.iter().flatten().map(field).collect();
        budgets.sort_unstable_by(|one, other| other.cmp(one));
        // The loss of a quorum is not a lack of space, so only the running voters count then.
        budgets.get(voters.len() / 2).or(budgets.last()).copied().unwrap_or(u64::MAX)
    };
    SpaceBudget {
        growth_bytes: of_majority(|budget| budget.growth_bytes),
        reserve_bytes: of_majority(|budget| budget.reserve_bytes),
    }
}

/// Returns the budget of the cluster, from that of a majority in each set of voters. The leader has
/// to store every entry, so it uses its reserve until it has handed over.
pub(crate) fn cluster_budget(
    leader: DiskBudget,
    majorities: impl Iterator<Item = SpaceBudget>,
) -> SpaceBudget {
    let own =
        SpaceBudget { growth_bytes: leader.reserve_bytes, reserve_bytes: leader.reserve_bytes };
    majorities.fold(own, |budget, majority| SpaceBudget {
        growth_bytes: budget.growth_bytes.min(majority.growth_bytes),
        reserve_bytes: budget.reserve_bytes.min(majority.reserve_bytes),
    })
}

/// Returns the size that [`stores`] charges for an append, after which the follower still lacks
/// `lag_entries` committed entries.
///
/// Once a majority has used its reserve for updates, new entries hold little but deletions.
/// Rejecting many of them together would block the log. An older backlog counts in full.
pub(crate) fn charge_append(cluster: SpaceBudget, bytes: u64, lag_entries: u64) -> u64 {
    let is_needed = !has_space(cluster.reserve_bytes) && lag_entries <= CURRENT_LAG_ENTRIES_MAX;
    if is_needed { bytes.min(SMALL_APPEND_BYTES) } else { bytes }
}

/// Returns whether a follower stores `bytes` of commands from its leader. `is_paused` means that it
/// rejected the previous ones.
pub(crate) fn stores(own: DiskBudget, cluster: SpaceBudget, is_paused: bool, bytes: u64) -> bool {
    match (has_space(cluster.growth_bytes), is_paused) {
        // The cluster may need this member to commit a deletion.
        (false, _) => bytes <= own.reserve_bytes.max(SMALL_APPEND_BYTES),
        // It takes more space to resume than to continue, so that readiness does not alternate.
        (true, true) => has_space(own.growth_bytes) && bytes <= own.follow_bytes,
        (true, false) => bytes <= own.follow_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn budget(mib: u64) -> SpaceBudget {
        SpaceBudget { growth_bytes: mib * MIB, reserve_bytes: (mib + 10) * MIB }
    }

    fn disk([growth, follow, reserve]: [u64; 3]) -> DiskBudget {
        DiskBudget {
            growth_bytes: growth * MIB,
            follow_bytes: follow * MIB,
            reserve_bytes: reserve * MIB,
        }
    }

    #[test]
    fn a_cluster_has_the_budget_that_a_running_majority_has() {
        let cases: [(&[Option<u64>], u64); 10] = [
            (&[Some(0)], 0),
            (&[Some(9)], 9),
            (&[Some(9), Some(0)], 0),
            (&[Some(9), Some(0), Some(7)], 7),
            (&[Some(9), Some(0), Some(0)], 0),
            (&[Some(9), Some(0), None], 0),
            (&[Some(9), Some(7), None], 7),
            (&[Some(9), None, None], 9),
            (&[Some(9), Some(8), Some(0), Some(0)], 0),
            (&[Some(9), Some(8), Some(7), Some(0), None], 7),
        ];
        for (voters, expected) in cases {
            let budgets = Vec::from_iter(voters.iter().map(|mib| mib.map(budget)));
            assert_eq!(majority_budget(&budgets), budget(expected), "{voters:?}");
        }
    }

    #[test]
    fn a_cluster_needs_space_in_both_sets_of_voters_and_on_the_leader() {
        let growth = |leader, majorities: &[u64]| {
            cluster_budget(disk(leader), majorities.iter().copied().map(budget)).growth_bytes / MIB
        };
        assert_eq!(growth([90, 90, 90], &[50, 0]), 0);
        assert_eq!(growth([0, 0, 12], &[50]), 12);
        assert_eq!(growth([0, 0, 0], &[50]), 0);
    }

    #[test]
    fn a_follower_uses_its_reserve_only_if_no_majority_has_space() {
        // Each case has the follower's budget, the cluster's budget, whether the follower has
        // paused, the size of the append, and whether the follower stores it.
        let cases = [
            ([0, 5, 30], 50, false, MIB, true),
            ([0, 0, 12], 50, false, 1, false),
            ([0, 5, 30], 50, true, 1, false),
            ([3, 27, 47], 50, true, MIB, true),
            ([3, 27, 47], 50, true, 30 * MIB, false),
            ([0, 0, 12], 0, true, MIB, true),
            ([0, 0, 0], 0, true, MIB, false),
            ([0, 0, 0], 0, true, 100, true),
        ];
        for case @ (own, cluster, is_paused, bytes, expected) in cases {
            assert_eq!(stores(disk(own), budget(cluster), is_paused, bytes), expected, "{case:?}");
        }
    }

    #[test]
    fn a_large_append_exceeds_a_reserve_only_if_it_is_new_and_no_majority_could_store_it() {
        let spent = SpaceBudget { growth_bytes: 0, reserve_bytes: 0 };
        for (cluster, lag_entries, expected) in
            [(spent, 0, true), (spent, 99, false), (budget(0), 0, false)]
        {
            let bytes = charge_append(cluster, MIB, lag_entries);
            assert_eq!(stores(disk([0; 3]), cluster, false, bytes), expected, "{cluster:?}");
        }
    }

    #[test]
    fn a_successor_needs_more_space_than_a_leader_that_stays() {
        assert!(has_space(budget(3).growth_bytes) && !can_take_over(budget(3)));
        assert!(can_take_over(budget(4)) && can_take_over(UNLIMITED));
    }
}
