//! Member drills: the operations that operators perform on members, run one after another on a real
//! cluster under load.
//!
//! A drill starts a load on fresh keys, performs an operation on a member, and continues the load.
//! Then the load stops and the members must agree: every acknowledged write is present, every
//! watcher saw the store's order without gaps, duplicates or reordering, HashKV and the state
//! digest are equal on all members, and each key's history is linearizable. The longest time
//! without an acknowledged write is also measured, and each drill sets a limit for it.
//!
//! Invariants: the cluster has three to five members, all voters between drills; a drill that could
//! not be performed is a failure; a removed member must exit on its own and log the reason.
//!
//! Must not know: how the checkers work.

mod cluster;
mod drill;
mod gap;
pub mod machine_faults;
pub mod partitions;
pub mod power_loss;
pub mod transfers;
pub mod upgrade;
mod verdict;
mod watcher;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

pub use drill::Drill;

use crate::access::ClientAccess;
use crate::process::Programs;
use crate::rounds::client::KeyClients;
use crate::rounds::load::RoundLoad;
use crate::rounds::{Summary, wait_for_acknowledged};
use cluster::DrillCluster;
use gap::GapMeter;
use watcher::RoundsWatcher;

/// The number of load clients, spread over the members that exist when a drill starts.
const CLIENTS: usize = 9;

/// The number of acknowledged writes to wait for before a drill, and again after it.
const WRITES_AROUND_DRILL: u64 = 60;

/// Runs `drills` drills, chosen randomly from `seed`, on one cluster in `folder`.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, drills: u64) -> Result<Summary> {
    let mut run = DrillRun::new(DrillCluster::start(&programs.engram, folder).await?, seed);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for number in 0..drills {
        let drill = Drill::draw(&mut random, number, run.cluster.size());
        let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            drill.perform(cluster, &mut random, load).await.map(|()| Vec::new())
        };
        run.drill(&format!("{drill:?}"), drill.gap_max(), action).await?;
    }
    Ok(run.summary)
}

/// One cluster, and the results of the drills on it.
struct DrillRun {
    cluster: DrillCluster,
    seed: u64,
    /// The pause of each client between two operations.
    client_pause: Duration,
    summary: Summary,
}

impl DrillRun {
    fn new(cluster: DrillCluster, seed: u64) -> Self {
        Self { cluster, seed, client_pause: Duration::ZERO, summary: Summary::default() }
    }

    /// Runs `action` under load, checks the history, and prints the result. The action returns its
    /// own findings. Writes may stall for `gap_max`.
    async fn drill(
        &mut self,
        name: &str,
        gap_max: Duration,
        action: impl AsyncFnOnce(&mut DrillCluster, &RoundLoad) -> Result<Vec<String>>,
    ) -> Result<()> {
        let Self { cluster, seed, client_pause, summary } = self;
        let (number, started) = (summary.passed + summary.failed, Instant::now());
        let load = RoundLoad::new(*seed, number).with_pauses(*client_pause);
        let outcome = run_under_load(cluster, Arc::new(load), summary, action).await;
        if !outcome.as_ref().is_ok_and(|(findings, _)| findings.is_empty()) {
            cluster.members_mut().iter().for_each(|member| member.save_data());
        }
        let (mut findings, gap) = outcome.with_context(|| format!("drill {number} {name}"))?;
        if gap > gap_max {
            findings.push(format!("no write for {gap:?}, more than the {gap_max:?} allowed"));
        }
        let verdict = if findings.is_empty() { "ok" } else { "FAILED" };
        let (members, took, gap_ms) =
            (cluster.size(), started.elapsed().as_secs_f64(), gap.as_millis());
        println!(
            "drill {number} {name} {verdict} in {took:.1} s, {members} members, longest time \
             without an acknowledged write {gap_ms} ms"
        );
        for finding in &findings {
            println!("  {finding}");
        }
        summary.passed += u64::from(findings.is_empty());
        summary.failed += u64::from(!findings.is_empty());
        summary.longest_gap_ms = summary.longest_gap_ms.max(gap_ms);
        Ok(())
    }
}

/// Runs `action` under load and checks the cluster. Returns the findings and the longest time
/// without an acknowledged write.
async fn run_under_load(
    cluster: &mut DrillCluster,
    load: Arc<RoundLoad>,
    summary: &mut Summary,
    action: impl AsyncFnOnce(&mut DrillCluster, &RoundLoad) -> Result<Vec<String>>,
) -> Result<(Vec<String>, Duration)> {
    let before = cluster.urls();
    let first_revision = verdict::agreed_revision(&before).await? + 1;
    let watch = |url: &String| (url.clone(), RoundsWatcher::start(url.clone(), first_revision));
    let mut watchers: Vec<(String, RoundsWatcher)> = before.iter().map(watch).collect();
    let mut clients = KeyClients::start(&load, &ClientAccess::all_plain(&before), CLIENTS)?;
    let meter = GapMeter::start(&load);

    wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_DRILL, "before the drill")
        .await?;
    let mut findings = match action(cluster, &load).await {
        Ok(findings) => findings,
        Err(error) => {
            load.stop();
            watchers.into_iter().for_each(|(_, watcher)| watcher.abandon());
            return Err(error);
        }
    };
    wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_DRILL, "after the drill")
        .await?;

    let gap = meter.stop().await?;
    load.stop();
    let history = clients.finish().await?;
    let after = cluster.urls();
    let mut member_watchers = Vec::new();
    for url in &after {
        let at = watchers.iter().position(|(watched, _)| watched == url);
        // A member that joined during the drill must also deliver the events from before it joined.
        member_watchers.push(at.map_or_else(|| watch(url), |at| watchers.swap_remove(at)).1);
    }
    for (_, watcher) in watchers {
        watcher.abandon();
    }
    let kind = cluster.kind();
    let verdict =
        verdict::check_drill(kind, &after, member_watchers, first_revision, history, summary);
    findings.extend(verdict.await?);
    findings.extend(cluster.check_member_lists().await?);
    Ok((findings, gap))
}
