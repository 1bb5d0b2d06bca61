//! The clients that work on keys during a round of `check`, a crash round or a drill, and the
//! verdict on their history.
//!
//! Invariant: a round waits for the load's counter of acknowledged writes, not for a fixed time.
//!
//! Must not know: which faults are injected.

pub(crate) mod client;
pub(crate) mod lists;
pub(crate) mod load;
mod outcome;
pub(crate) mod requests;
pub(crate) mod verdict;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::process::POLL;
use load::RoundLoad;

/// How long the cluster may take to accept writes again, and for its members to converge.
pub(crate) const RECOVERY_DEADLINE: Duration = Duration::from_secs(60);

/// The pass, failure and operation counts, accumulated over all rounds or drills of a test run.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of rounds without findings.
    pub passed: u64,
    /// The number of rounds with findings.
    pub failed: u64,
    /// The number of operations that received a response.
    pub completed: u64,
    /// The number of operations with an unknown outcome.
    pub unknown: u64,
    /// The number of multi-key transactions that were checked.
    pub transactions: u64,
    /// The number of watch events that were checked.
    pub events: u64,
    /// The longest time without an acknowledged write after a fault, in milliseconds.
    pub longest_gap_ms: u128,
}

impl Summary {
    /// Returns the lines that report the counts of a suite.
    #[must_use]
    pub fn describe(&self, suite: &str, seed: u64) -> String {
        let Self { completed, unknown, transactions, events, longest_gap_ms, .. } = self;
        let mut text = format!(
            "{suite} seed {seed}: {completed} operations completed, {unknown} unknown, {events} \
             events checked, longest time without an acknowledged write {longest_gap_ms} ms\n"
        );
        if *transactions > 0 {
            text += &format!("{suite} seed {seed}: {transactions} transactions checked\n");
        }
        text
    }
}

/// Waits until the load has `count` acknowledged writes.
pub(crate) async fn wait_for_acknowledged(load: &RoundLoad, count: u64, when: &str) -> Result<()> {
    let deadline = Instant::now() + RECOVERY_DEADLINE;
    while load.acknowledged() < count {
        if Instant::now() > deadline {
            bail!("{} acknowledged writes {when} instead of {count}", load.acknowledged());
        }
        crate::pause::pause(POLL / 4).await;
    }
    Ok(())
}

/// Waits until a write sent after this call is acknowledged, and returns how long that took.
pub(crate) async fn wait_for_new_write(load: &RoundLoad) -> Result<Duration> {
    let started = Instant::now();
    let epoch = load.next_epoch();
    while load.acknowledged_in(epoch) == 0 {
        if started.elapsed() > RECOVERY_DEADLINE {
            bail!("no write was acknowledged for {RECOVERY_DEADLINE:?}");
        }
        crate::pause::pause(POLL / 10).await;
    }
    Ok(started.elapsed())
}
