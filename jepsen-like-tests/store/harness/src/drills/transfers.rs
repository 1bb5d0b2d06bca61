//! Leadership transfers while members are paused, as on a loaded machine.
//!
//! Invariant checked: each transfer succeeds, ends at its target and takes one term. A member that
//! campaigned against the target, such as the old leader, would add a term.
//! Must not know: how a history is checked.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::DrillRun;
use super::cluster::DrillCluster;
use crate::pause::pause;
use crate::process::Programs;
use crate::rounds::load::RoundLoad;
use crate::rounds::{Summary, wait_for_new_write};

/// The history is checked after this many transfers.
const TRANSFERS_PER_DRILL: u64 = 50;

/// A member is paused for at most half of the default election timeout.
const PAUSE_MAX_MS: u64 = 500;

/// The maximum delay between a transfer request and the pause of a member, so that the pause falls
/// between the steps of the transfer.
const PAUSE_DELAY_MAX_MS: u64 = 10;

/// One in this many leaders stays in office for [`LONG_TERM`] before it transfers the leadership.
const LONG_TERM_ONE_IN: u32 = 16;

/// A leadership duration longer than any election timer, so that the leader's own timer has
/// expired.
const LONG_TERM: Duration = Duration::from_secs(2);

/// How long writes may stall: a pause, a transfer, and a margin for a busy machine.
const GAP_MAX: Duration = Duration::from_secs(5);

/// Performs `transfers` leadership transfers in one cluster in `folder`, with pauses chosen
/// randomly from `seed`.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, transfers: u64) -> Result<Summary> {
    let mut run = DrillRun::new(DrillCluster::start(&programs.engram, folder).await?, seed);
    run.client_pause = Duration::from_millis(20);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut left = transfers;
    while left > 0 {
        let count = left.min(TRANSFERS_PER_DRILL);
        left -= count;
        let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            let mut findings = Vec::new();
            for _ in 0..count {
                findings.extend(transfer(cluster, &mut random, load).await?);
            }
            Ok(findings)
        };
        run.drill(&format!("{count} transfers"), GAP_MAX, action).await?;
    }
    Ok(run.summary)
}

/// Performs one leadership transfer, and returns a finding if it went wrong.
async fn transfer(
    cluster: &DrillCluster,
    random: &mut ChaCha8Rng,
    load: &RoundLoad,
) -> Result<Option<String>> {
    if random.random_ratio(1, LONG_TERM_ONE_IN) {
        pause(LONG_TERM).await;
    }
    let leader = cluster.leader().await?;
    let term = cluster.term(leader).await?;
    let target = (leader + random.random_range(1..3)) % 3;
    let third = 3 - leader - target;
    // Half of the transfers run without a pause.
    let paused = [leader, leader, target, third].get(random.random_range(0..8)).copied();
    let delay = Duration::from_millis(random.random_range(0..=PAUSE_DELAY_MAX_MS));
    let length = Duration::from_millis(random.random_range(0..=PAUSE_MAX_MS));
    let pause_member = async {
        let Some(paused) = paused else { return Ok(()) };
        pause(delay).await;
        cluster.member(paused).freeze()?;
        pause(length).await;
        cluster.member(paused).thaw()
    };
    let (moved, thawed) = tokio::join!(cluster.move_leader(leader, target), pause_member);
    thawed?;
    wait_for_new_write(load).await?;
    let new_leader = cluster.leader().await?;
    let new_term = cluster.term(new_leader).await?;
    let is_clean = moved.is_ok() && new_leader == target && new_term == term + 1;
    Ok((!is_clean).then(|| {
        let result = moved.map_or_else(|error| format!("{error:#}"), |()| "ok".to_owned());
        let paused = paused.map_or("no member".to_owned(), |at| format!("m{at} for {length:?}"));
        format!(
            "transfer from m{leader} in term {term} to m{target}, pausing {paused}: {result}; \
             m{new_leader} leads in term {new_term}"
        )
    }))
}
