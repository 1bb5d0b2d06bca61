//! Kills the leading controller process, the leader of the store, or both, while scenarios run.
//!
//! Invariant: each scenario delays one of its writes until just before a fault, so that the fault
//! interrupts the work that this write causes.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::stage;
use crate::cluster::ApiCluster;
use crate::pause;
use crate::process::{Process, Programs};
use crate::sides::{Api, Side};

/// The time that scenarios have to register for the next fault.
const FAULT_INTERVAL: Duration = Duration::from_secs(2);
/// The duration after which a step holds back further faults. Some work, such as freeing a quota's
/// charge, needs a controller that runs for over half a minute.
const SLOW_STEP: Duration = Duration::from_secs(45);
const ELECTION: [&str; 2] = ["--leader-elect=true", "--leader-elect-lease-duration=5s"];

/// Synchronizes scenarios with the faults injected into their cluster.
#[derive(Debug, Default)]
pub(super) struct FaultClock {
    is_wanted: Cell<bool>,
    /// The number of steps that have been running for longer than [`SLOW_STEP`].
    slow_steps: Cell<u64>,
    /// The number of faults that have started.
    pub(super) count: Cell<u64>,
}

impl FaultClock {
    /// Requests a fault and returns just before it is injected.
    pub(super) async fn next(&self) {
        let seen = self.count.get();
        self.is_wanted.set(true);
        while self.count.get() == seen {
            pause::pause(Duration::from_millis(5)).await;
        }
    }

    /// Runs a step. If it is slow, no fault starts until it has ended.
    pub(super) async fn run_step<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if let Ok(outcome) = tokio::time::timeout(SLOW_STEP, &mut step).await {
            return outcome;
        }
        if self.count.get() > 0 {
            println!("a step has taken {SLOW_STEP:?}, so no fault starts until it has ended");
        }
        self.slow_steps.update(|count| count + 1);
        let outcome = step.await;
        self.slow_steps.update(|count| count - 1);
        outcome
    }
}

/// Keeps two controller processes with leader election running, and injects the faults. Returns
/// only on an error.
pub(super) async fn inject_faults(
    programs: &Programs,
    store: &mut ApiCluster,
    side: &Side,
    clock: &FaultClock,
    seed: u64,
) -> Result<()> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut flags = stage::settings(side, Api::Engram).await?;
    flags.extend(ELECTION.map(str::to_owned));
    let mut running: Vec<Process> = Vec::new();
    let mut started = 0;
    loop {
        for mut ended in running.extract_if(.., |it| it.ended().is_some()) {
            // A controller process must exit like this if the store was unavailable for too long.
            ensure!(has_logged(&ended, "the leadership was lost"), "{:?}", ended.ended());
        }
        while running.len() < 2 {
            started += 1;
            let name = format!("elected-{started}");
            running.extend(stage::start_controllers(programs, side, Api::Engram, &name, &flags)?);
        }
        let leader = running.iter().position(|it| has_logged(it, "leading"));
        pause::pause(FAULT_INTERVAL).await;
        let is_due = clock.is_wanted.get() && clock.slow_steps.get() == 0;
        let Some(leader) = leader.filter(|_| is_due) else { continue };
        let Ok(member) = store.leader(programs).await else { continue };
        clock.is_wanted.set(false);
        let round = clock.count.replace(clock.count.get() + 1) % 3;
        pause::pause(Duration::from_millis(random.random_range(10..120))).await;
        if round != 1 {
            running.remove(leader).kill()?;
        }
        if round != 2 {
            store.members[member].kill()?;
            store.restart(programs, member)?;
        }
    }
}

fn has_logged(process: &Process, message: &str) -> bool {
    std::fs::read_to_string(process.log()).is_ok_and(|log| log.contains(message))
}
