//! Hung and slow disks, flipped bits and clock jumps on three members under load.
//!
//! Invariants checked, beside those of every drill: the other members keep serving; a member logs
//! that its disk hangs; no member panics.
//!
//! Must not know: how a fault is injected.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::DrillRun;
use super::cluster::{ClusterSetup, DrillCluster};
use crate::faults::FaultTarget;
use crate::process::{Member, Programs};
use crate::rounds::Summary;
use crate::rounds::load::RoundLoad;

/// A member detects a hung disk after 5 s. The remaining time covers an election under load.
const GAP_MAX: Duration = Duration::from_secs(20);
const HUNG_DISK: &str = "HungDisk";
const HANG_MESSAGE: &str = "the disk hangs";
const PANIC_MESSAGE: &str = "panicked";

/// Runs `rounds` rounds on one cluster in `folder`.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, rounds: u64) -> Result<Summary> {
    let prepare = |member: &mut Member| member.attach_disk().and_then(|()| member.attach_clock());
    let setup = ClusterSetup { prepare: Box::new(prepare), ..ClusterSetup::of(&programs.engram) };
    let mut run = DrillRun::new(DrillCluster::start_with(setup, folder).await?, seed);
    run.client_pause = Duration::from_millis(10);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..rounds {
        drill(&mut run, &mut random, HUNG_DISK, async |target| target.hang_disk().await).await?;
        drill(&mut run, &mut random, "SlowDisk", async |target| target.slow_disk().await).await?;
        drill(&mut run, &mut random, "ClockJump", async |target| target.jump_clock().await).await?;
        for _ in 0..3 {
            drill(&mut run, &mut random, "BitFlip", async |target| target.flip_bits().await)
                .await?;
        }
    }
    Ok(run.summary)
}

/// Injects a fault on the leader, and then on a follower.
async fn drill(
    run: &mut DrillRun,
    random: &mut ChaCha8Rng,
    name: &str,
    inject: impl AsyncFn(FaultTarget<'_>) -> Result<String>,
) -> Result<()> {
    for (role, offset) in [("the leader", 0), ("a follower", 1)] {
        let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            let at = (cluster.leader().await? + offset) % cluster.size();
            let count = |cluster: &DrillCluster| {
                [HANG_MESSAGE, PANIC_MESSAGE].map(|message| cluster.times_logged(at, message))
            };
            let [hangs_before, panics_before] = count(cluster);
            let (members, mut findings) = (cluster.members_mut(), Vec::new());
            let target =
                FaultTarget { members, at, random: &mut *random, load, findings: &mut findings };
            let description = inject(target).await?;
            cluster.read_ids().await?;
            println!("{description}");
            let [hangs, panics] = count(cluster);
            if name == HUNG_DISK && hangs == hangs_before {
                findings.push(format!("m{at} did not log {HANG_MESSAGE:?}"));
            }
            if panics > panics_before {
                findings.push(format!("m{at} panicked"));
            }
            Ok(findings)
        };
        run.drill(&format!("({name} on {role})"), GAP_MAX, action).await?;
    }
    Ok(())
}
