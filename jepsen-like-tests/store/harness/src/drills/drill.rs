//! The membership and failure drills, and how each is performed.
//!
//! Invariants: after a drill, all members are voters and serve requests; a removed member has
//! exited by itself.
//!
//! Must not know: what is checked afterwards.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::cluster::DrillCluster;
use crate::rounds::load::RoundLoad;
use crate::rounds::{wait_for_acknowledged, wait_for_new_write};

/// The minimum cluster size between two drills.
const SIZE_MIN: usize = 3;
/// The maximum cluster size.
const SIZE_MAX: usize = 5;

/// A membership change or failure that is applied to a cluster under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    /// The leader transfers the leadership to a chosen follower.
    MoveLeader,
    /// A new member is added as a voter.
    AddVoter,
    /// A new member is added as a learner and then promoted.
    AddLearner,
    /// A follower is removed.
    RemoveFollower,
    /// The leader is removed.
    RemoveLeader,
    /// A follower is killed and removed, and a fresh member takes its place.
    Replace,
    /// The leader is stopped with SIGTERM and restarted.
    RestartLeader,
    /// A follower is stopped with SIGTERM and restarted.
    RestartFollower,
    /// The leader is killed with SIGKILL and restarted.
    KillLeader,
    /// A follower is killed with SIGKILL and restarted.
    KillFollower,
    /// A follower stays down until the entries it needs are purged, so that it receives a snapshot.
    FarBehind,
}

/// The drills that every run starts with, so that a short run covers the most important cases.
const FIRST: [Drill; 8] = [
    Drill::MoveLeader,
    Drill::AddLearner,
    Drill::RemoveLeader,
    Drill::Replace,
    Drill::AddVoter,
    Drill::KillLeader,
    Drill::RemoveFollower,
    Drill::FarBehind,
];

/// The weighted pool of later drills. Kills are more frequent than snapshots, which matter less and
/// take long.
const LATER: [Drill; 20] = [
    Drill::MoveLeader,
    Drill::MoveLeader,
    Drill::AddVoter,
    Drill::AddVoter,
    Drill::AddLearner,
    Drill::AddLearner,
    Drill::RemoveFollower,
    Drill::RemoveFollower,
    Drill::RemoveLeader,
    Drill::RemoveLeader,
    Drill::Replace,
    Drill::Replace,
    Drill::Replace,
    Drill::RestartLeader,
    Drill::RestartFollower,
    Drill::KillLeader,
    Drill::KillLeader,
    Drill::KillFollower,
    Drill::KillFollower,
    Drill::FarBehind,
];

impl Drill {
    /// Picks the drill with this sequence number, among those that a cluster of `size` members
    /// allows.
    #[must_use]
    pub fn draw(random: &mut ChaCha8Rng, number: u64, size: usize) -> Self {
        let first = usize::try_from(number).ok().and_then(|number| FIRST.get(number).copied());
        let mut drill = first.unwrap_or_else(|| LATER[random.random_range(0..LATER.len())]);
        while !drill.fits(size) {
            drill = LATER[random.random_range(0..LATER.len())];
        }
        drill
    }

    fn fits(self, size: usize) -> bool {
        match self {
            Self::AddVoter | Self::AddLearner => size < SIZE_MAX,
            Self::RemoveFollower | Self::RemoveLeader => size > SIZE_MIN,
            _ => true,
        }
    }

    /// Returns the longest allowed time without an acknowledged write during this drill. Only
    /// killing the leader causes an election; the other drills are planned, and a leadership
    /// transfer is almost immediate. The limits allow for a busy machine.
    #[must_use]
    pub fn gap_max(self) -> Duration {
        match self {
            Self::KillLeader => Duration::from_secs(5),
            Self::RemoveLeader | Self::RestartLeader | Self::MoveLeader => Duration::from_secs(2),
            _ => Duration::from_millis(1500),
        }
    }

    /// Performs the drill, and returns when all members serve again.
    pub(super) async fn perform(
        self,
        cluster: &mut DrillCluster,
        random: &mut ChaCha8Rng,
        load: &RoundLoad,
    ) -> Result<()> {
        let leader = cluster.leader().await?;
        let others = cluster.size() - 1;
        let follower = (leader + 1 + random.random_range(0..others)) % cluster.size();
        // A membership change can be sent to any member, which forwards it to the leader in one
        // hop.
        let via = random.random_range(0..cluster.size());
        match self {
            Self::MoveLeader => cluster.move_leader(leader, follower).await,
            Self::AddVoter => cluster.add(via, false).await,
            Self::AddLearner => cluster.add(via, true).await,
            Self::RemoveFollower => cluster.remove(via, follower).await,
            Self::RemoveLeader => cluster.remove(via, leader).await,
            Self::Replace => {
                cluster.kill(follower)?;
                wait_for_new_write(load).await?;
                cluster.remove_dead(leader, follower).await?;
                let via = random.random_range(0..cluster.size());
                cluster.add(via, true).await
            }
            Self::RestartLeader => cluster.restart(leader).await,
            Self::RestartFollower => cluster.restart(follower).await,
            Self::KillLeader => kill(cluster, leader, load).await,
            Self::KillFollower => kill(cluster, follower, load).await,
            Self::FarBehind => fall_far_behind(cluster, leader, follower, load).await,
        }
    }
}

/// Keeps `follower` down until it needs a snapshot, and starts it again.
pub(super) async fn fall_far_behind(
    cluster: &mut DrillCluster,
    leader: usize,
    follower: usize,
    load: &RoundLoad,
) -> Result<()> {
    let snapshots = cluster.snapshots_received(follower);
    cluster.kill(follower)?;
    wait_for_new_write(load).await?;
    cluster.write_until_log_purged(leader).await?;
    cluster.start_again(follower).await?;
    ensure!(
        cluster.snapshots_received(follower) > snapshots,
        "the follower did not get a snapshot"
    );
    Ok(())
}

async fn kill(cluster: &mut DrillCluster, at: usize, load: &RoundLoad) -> Result<()> {
    cluster.kill(at)?;
    wait_for_new_write(load).await?;
    wait_for_acknowledged(load, load.acknowledged() + 50, "while a member is away").await?;
    cluster.start_again(at).await
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn drills_keep_the_cluster_between_three_and_five_members() {
        let mut random = ChaCha8Rng::seed_from_u64(7);
        let mut size = SIZE_MIN;
        for number in 0..1000 {
            match Drill::draw(&mut random, number, size) {
                Drill::AddVoter | Drill::AddLearner => size += 1,
                Drill::RemoveFollower | Drill::RemoveLeader => size -= 1,
                _ => {}
            }
            assert!((SIZE_MIN..=SIZE_MAX).contains(&size), "drill {number}");
        }
    }
}
