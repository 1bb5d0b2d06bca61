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
use crate::faults::MachineFault;
use crate::process::{Member, Programs};
use crate::rounds::Summary;
use crate::rounds::client::RoundLoad;

/// The faults of one round. Each is injected on the leader, and then on a follower.
const FAULTS: [MachineFault; 6] = [
    MachineFault::HungDisk,
    MachineFault::SlowDisk,
    MachineFault::ClockJump,
    MachineFault::BitFlip,
    MachineFault::BitFlip,
    MachineFault::BitFlip,
];
/// A member detects a hung disk after 5 s. The remaining time covers an election under load.
const GAP_MAX: Duration = Duration::from_secs(20);
const HANG_MESSAGE: &str = "the disk hangs";
const PANIC_MESSAGE: &str = "panicked";

/// Runs `rounds` rounds on one cluster in `folder`.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, rounds: u64) -> Result<Summary> {
    let prepare = |member: &mut Member| FAULTS.iter().try_for_each(|fault| fault.prepare(member));
    let setup = ClusterSetup { prepare: Box::new(prepare), ..ClusterSetup::of(&programs.engram) };
    let mut run = DrillRun::new(DrillCluster::start_with(setup, folder).await?, seed);
    run.client_pause = Duration::from_millis(10);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for fault in (0..rounds).flat_map(|_| FAULTS) {
        for (role, offset) in [("the leader", 0), ("a follower", 1)] {
            let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
                let at = (cluster.leader().await? + offset) % cluster.size();
                inject(cluster, fault, at, &mut random, load).await
            };
            run.drill(&format!("({fault:?} on {role})"), GAP_MAX, action).await?;
        }
    }
    Ok(run.summary)
}

async fn inject(
    cluster: &mut DrillCluster,
    fault: MachineFault,
    at: usize,
    random: &mut ChaCha8Rng,
    load: &RoundLoad,
) -> Result<Vec<String>> {
    let count = |cluster: &DrillCluster| {
        [HANG_MESSAGE, PANIC_MESSAGE].map(|message| cluster.times_logged(at, message))
    };
    let [hangs_before, panics_before] = count(cluster);
    let outcome = fault.inject(&mut cluster.members_mut(), at, random, load).await?;
    cluster.read_ids().await?;
    println!("{}", outcome.description);
    let mut findings = outcome.findings;
    let [hangs, panics] = count(cluster);
    if fault == MachineFault::HungDisk && hangs == hangs_before {
        findings.push(format!("m{at} did not log {HANG_MESSAGE:?}"));
    }
    if panics > panics_before {
        findings.push(format!("m{at} panicked"));
    }
    Ok(findings)
}
