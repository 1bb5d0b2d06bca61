//! A rolling upgrade from an earlier release, under load.
//!
//! In each mixed state, each member leads once, leaders of both releases are killed, and a member
//! of each release wins an election with the vote of the other. A member of each release also gets
//! a snapshot from a leader of the other. The history is checked after every step.
//! Must not know: how a history is checked.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::cluster::DrillCluster;
use super::drill::fall_far_behind;
use super::{Drill, DrillRun};
use crate::process::Programs;
use crate::rounds::load::RoundLoad;
use crate::rounds::{Summary, wait_for_new_write};

/// How long writes may stall. The earlier release may need a second election for a transfer.
const GAP_MAX: Duration = Duration::from_secs(10);

/// Starts a cluster of the binary `from` in `folder`, and upgrades it to the binary under test.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, from: &Path) -> Result<Summary> {
    ensure!(from.is_file(), "there is no binary at {}", from.display());
    let mut run = DrillRun::new(DrillCluster::start(from, folder).await?, seed);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let members = run.cluster.size();
    for at in 0..members {
        let upgrade = async |cluster: &mut DrillCluster, _: &RoundLoad| {
            cluster.upgrade(at, &programs.engram).await.map(|()| Vec::new())
        };
        run.drill(&format!("(upgrade m{at})"), GAP_MAX, upgrade).await?;
        let rotate = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            for target in (0..members).chain([0]) {
                make_leader(cluster, target, load).await?;
            }
            Ok(Vec::new())
        };
        run.drill("(each member leads)", GAP_MAX, rotate).await?;
        let kill = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            Drill::KillLeader.perform(cluster, &mut random, load).await.map(|()| Vec::new())
        };
        run.drill("(kill the leader)", GAP_MAX, kill).await?;
        // While the releases are mixed, the first member is upgraded and the last is not.
        let mixed_pairs = [(0, members - 1), (members - 1, 0)];
        let Some(&(leader, follower)) = mixed_pairs.get(at) else { break };
        for (winner, voter) in mixed_pairs {
            let elect = async |cluster: &mut DrillCluster, load: &RoundLoad| {
                force_election(cluster, winner, voter, load).await.map(|()| Vec::new())
            };
            run.drill(&format!("(m{voter} elects m{winner})"), GAP_MAX, elect).await?;
        }
        let snapshot = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            make_leader(cluster, leader, load).await?;
            fall_far_behind(cluster, leader, follower, load).await.map(|()| Vec::new())
        };
        run.drill(&format!("(snapshot from m{leader} to m{follower})"), GAP_MAX, snapshot).await?;
    }
    Ok(run.summary)
}

/// Kills the middle one of three members while it leads, so that `winner` is elected with the vote
/// of `voter`. The voter has missed a write by then, so it cannot win itself.
async fn force_election(
    cluster: &mut DrillCluster,
    winner: usize,
    voter: usize,
    load: &RoundLoad,
) -> Result<()> {
    const OLD_LEADER: usize = 1;
    make_leader(cluster, OLD_LEADER, load).await?;
    cluster.kill(voter)?;
    wait_for_new_write(load).await?;
    cluster.kill(OLD_LEADER)?;
    cluster.start_again(voter).await?;
    let leader = cluster.leader().await?;
    ensure!(leader == winner, "m{leader} was elected, although it lacks an acknowledged write");
    wait_for_new_write(load).await?;
    cluster.start_again(OLD_LEADER).await
}

async fn make_leader(cluster: &DrillCluster, target: usize, load: &RoundLoad) -> Result<()> {
    // Retry once, because release 0.2.0 occasionally fails a leadership transfer.
    if cluster.move_leader(cluster.leader().await?, target).await.is_err() {
        cluster.move_leader(cluster.leader().await?, target).await?;
    }
    wait_for_new_write(load).await.map(drop)
}
