//! The suite that tests the history checkers on real servers: etcd and Engram.
//!
//! Both servers must pass under faults, Porcupine must confirm each verdict on linearizability, and
//! clients that isolate their transactions badly must be caught.
//!
//! Must not know: how a checker decides.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use checkers::finding::Promise;
use checkers::list_append::{self, AnomalyKind};
use checkers::revision;
use rig::partitions::Cut;

use super::broken_cluster::{self, FaultInjectionPlan};
use super::faults::ClusterFault;
use super::own_cluster::{ClusterPlan, OwnCluster};
use super::porcupine;
use super::report::CheckReport;
use super::traffic::Evidence;
use crate::pause;
use crate::process::Programs;
use crate::rounds::lists::{ListClients, ListIsolation};
use crate::rounds::load::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, verdict};

/// The negative controls: each deliberately wrong isolation level, with the anomaly that it must
/// cause. Stale reads come last, because they leave a member partitioned.
const CONTROLS: [(ListIsolation, AnomalyKind); 3] = [
    (ListIsolation::NoComparison, AnomalyKind::IncompatibleOrders),
    (ListIsolation::Snapshot, AnomalyKind::WriteSkew),
    (ListIsolation::StaleReads, AnomalyKind::RealTimeCycle),
];
/// The number of commits after which a negative control is checked. The control is repeated until
/// its anomaly has occurred.
const CONTROL_COMMITS: u64 = 60;
const CONTROL_TIMEOUT: Duration = Duration::from_mins(3);
/// The number of keys of each round whose histories Porcupine gets.
const HISTORIES_PER_ROUND: usize = 16;

/// Runs the suite, prints its pass count, and fails if any part failed.
pub async fn run(programs: &Programs, seed: u64, rounds: u64) -> Result<()> {
    let porcupine = programs.peer("porcupine");
    let fetch = "make fetch WHAT=porcupine";
    ensure!(porcupine.is_file(), "{} is missing: run `{fetch}`", porcupine.display());
    let folder = tempfile::tempdir()?;
    let mut results = Vec::new();
    for (name, program) in [("etcd", programs.peer("etcd")), ("engram", programs.engram.clone())] {
        let folder = folder.path().join(name);
        let cluster = ClusterPlan { program, flags: Vec::new(), size: 3 };
        let faults = vec![ClusterFault::Kill, ClusterFault::Cut];
        let plan = FaultInjectionPlan { cluster, seed, rounds: Some(rounds), faults };
        results.push((name, record_and_compare(&plan, &folder, &porcupine).await));
        let cluster = OwnCluster::start(&plan.cluster, &folder.join("controls")).await?;
        for (isolation, expected) in CONTROLS {
            results.push((name, catch_control(&cluster, isolation, expected, seed).await));
        }
    }
    let mut failed = 0;
    for (name, result) in &results {
        if let Err(error) = result {
            println!("FAILED on {name}: {error:#}");
            failed += 1;
        }
    }
    if failed > 0 {
        println!("the histories and the members' logs are kept in {}", folder.keep().display());
    }
    let again = format!("engram-harness histories --seed {seed} --rounds {rounds}");
    rig::finish("histories", results.len() as u64 - failed, failed, &again)
}

/// Runs rounds of `check`, which must pass, and gives their histories to Porcupine.
async fn record_and_compare(
    plan: &FaultInjectionPlan,
    folder: &Path,
    porcupine: &Path,
) -> Result<()> {
    let (mut report, mut histories) = (CheckReport::default(), Vec::new());
    let mut record = |evidence: &Evidence| {
        // If the changes are out of order, skip this history: the round itself reports that.
        if let Ok(order) = revision::Order::of_some_keys(&evidence.order.changes()) {
            let by_key = verdict::split_by_key(&order, evidence.keys.operations.clone());
            // Most keys of the crowd have few operations. The longest histories are the hardest.
            let mut of_round = Vec::from_iter(by_key.into_values());
            of_round.sort_by_key(|history| std::cmp::Reverse(history.len()));
            histories.extend(of_round.into_iter().take(HISTORIES_PER_ROUND));
        }
    };
    broken_cluster::run(plan, &folder.join("rounds"), &mut report, &mut record).await?;
    // Keep only these guarantees. The suite `known-faults` covers the others, one of which etcd
    // occasionally violates.
    let promises = [Promise::OneOrder, Promise::StrictlySerializable, Promise::Serves];
    report.findings.retain(|(_, finding)| promises.contains(&finding.promise));
    ensure!(report.findings.is_empty(), "{}", report.summary());
    ensure!(report.counts.committed > 0, "no transaction committed");
    println!("  transactions: {}", report.counts.describe_transactions());

    let file = folder.join("histories.jsonl");
    let compared = porcupine::compare(porcupine, &file, &histories, plan.seed).await?;
    let porcupine::VerdictComparison { linearizable, illegal, disagreements } = compared;
    println!(
        "  Porcupine: of {} recorded histories and their mutants, both checkers accept \
         {linearizable} and reject {illegal}",
        histories.len()
    );
    ensure!(disagreements.is_empty(), "{}", disagreements.join("\n"));
    ensure!(linearizable > histories.len() && illegal > 0, "all mutants have the same verdict");
    Ok(())
}

/// Runs clients with a wrong isolation until the checker reports the expected anomaly.
async fn catch_control(
    cluster: &OwnCluster,
    isolation: ListIsolation,
    expected: AnomalyKind,
    seed: u64,
) -> Result<()> {
    let mut endpoints: Vec<_> = cluster.sites().iter().map(|site| site.access.clone()).collect();
    if isolation == ListIsolation::StaleReads {
        let follower = (cluster.leader().await? + 1) % cluster.size();
        cluster.cut_off(Some(Cut::Silent(follower)));
        endpoints.swap(0, follower);
    }
    let (started, mut attempt) = (Instant::now(), 0);
    loop {
        let load =
            Arc::new(RoundLoad::with_prefix(&format!("{isolation:?}/"), seed, attempt, started));
        let clients = ListClients::start(&load, &endpoints, isolation)?;
        let committed = pause::until("commits", RECOVERY_DEADLINE, async || {
            let commits = clients.commits();
            (commits >= CONTROL_COMMITS).then_some(()).ok_or_else(|| commits.to_string())
        })
        .await;
        load.stop();
        committed?;
        let anomalies = list_append::check(&clients.finish(&endpoints[0]).await?);
        attempt += 1;
        if let Some(anomaly) = anomalies.iter().find(|anomaly| anomaly.kind == expected) {
            println!("  {isolation:?} is caught in attempt {attempt}. {}", anomaly.finding.text);
            anomaly.finding.evidence.iter().for_each(|line| println!("    {line}"));
            return Ok(());
        }
        ensure!(started.elapsed() < CONTROL_TIMEOUT, "{isolation:?} caused no {expected:?}");
    }
}
