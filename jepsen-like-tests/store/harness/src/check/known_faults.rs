//! Runs the scenarios of `check` on an old etcd with known bugs, and on the current etcd and
//! Engram, which should not have them. A checker that has never found a violation is unproven.
//!
//! Invariants: a scenario passes if it finds its bug in the old etcd and nothing in the other
//! servers. Without the old etcd, the run fails and prints the command that fetches it.
//!
//! Must not know: the steps of a scenario.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::sync::watch;

use super::arguments::CheckArguments;
use super::broken_cluster::{self, FaultInjectionPlan};
use super::faults::ClusterFault;
use super::own_cluster::{ClusterPlan, OwnCluster};
use super::report::CheckReport;
use super::running_cluster;
use super::scenarios::Scenario;
use crate::process::Programs;
use crate::rounds::requests::KeyCaller;

/// The scenarios of a short run, each of which takes a second or two.
const SHORT: [Scenario; 2] = [Scenario::WatchFromDelete, Scenario::EarlyProgress];
/// All scenarios. The old etcd has the bug of each.
const ALL: [Scenario; 6] = [
    STILL_OPEN,
    Scenario::WatchFromDelete,
    Scenario::EarlyProgress,
    Scenario::StarvedWatch,
    Scenario::CrashInCompaction,
    Scenario::WatchOverSnapshot,
];

/// The scenario whose bug etcd 3.7.3 still shows occasionally: a leader that resumes after a pause
/// does not confirm its leadership once its clock has ticked.
const STILL_OPEN: Scenario = Scenario::LeasesOfOldLeader;

/// The results of the `known-faults` suite.
#[derive(Debug, Default)]
pub struct KnownFaults {
    /// The number of checks with the expected result. A scenario counts once per server.
    pub passed: u64,
    /// A description of each check with an unexpected result.
    pub failed: Vec<String>,
}

/// Returns the path at which `build/fetch.sh old-etcd` installs Debian's etcd.
pub(super) fn old_etcd() -> Result<PathBuf> {
    let program = rig::cache()?.join("old-etcd/usr/bin/etcd");
    ensure!(program.is_file(), "{} is missing: run `build/fetch.sh old-etcd`", program.display());
    Ok(program)
}

/// Runs the scenarios on the old etcd, the current etcd and Engram. Also checks an Engram cluster
/// with injected faults, and a running member without faults.
pub async fn run(programs: &Programs, folder: &Path, short: bool) -> Result<KnownFaults> {
    let (old, new, engram) = (old_etcd()?, programs.peer("etcd"), &programs.engram);
    let mut outcome = KnownFaults::default();
    for scenario in if short { &SHORT[..] } else { &ALL[..] } {
        let folder = folder.join(scenario.name());
        let played = try_join_all([
            run_scenario(*scenario, "old-etcd", &old, &folder, true),
            run_scenario(*scenario, "etcd", &new, &folder, false),
            run_scenario(*scenario, "engram", engram, &folder, false),
        ]);
        for wrong in played.await? {
            // A bug that the current etcd has not fully fixed is printed, but does not fail the
            // suite.
            let is_open =
                *scenario == STILL_OPEN && wrong.as_ref().is_some_and(|(on, _)| *on == "etcd");
            match wrong.filter(|_| !is_open) {
                None => outcome.passed += 1,
                Some((on, text)) => {
                    outcome.failed.push(format!("{} on {on}: {text}", scenario.name()));
                }
            }
        }
    }
    let (broken, running) = (folder.join("broken"), folder.join("running"));
    let (report, alone) = tokio::join!(
        break_cluster(engram, &broken, short),
        check_prefix_isolation(engram, &running)
    );
    let report = report?;
    outcome.passed += report.rounds.iter().filter(|round| round.findings == 0).count() as u64;
    let wrong = report.findings.iter().map(|(round, finding)| format!("{round}: {finding}"));
    outcome.failed.extend(wrong);
    match alone {
        Ok(()) => outcome.passed += 1,
        Err(error) => outcome.failed.push(format!("a running cluster: {error:#}")),
    }
    Ok(outcome)
}

/// Runs a scenario on one server. If the result is unexpected, returns the server's name and the
/// result.
async fn run_scenario(
    scenario: Scenario,
    on: &'static str,
    program: &Path,
    folder: &Path,
    has_fault: bool,
) -> Result<Option<(&'static str, String)>> {
    let plan = ClusterPlan { program: program.to_owned(), flags: Vec::new(), size: 1 };
    let played = scenario.play(&plan, &folder.join(on)).await;
    let (version, findings) = played.with_context(|| format!("{} on {on}", scenario.name()))?;
    let verdict = if findings.is_empty() { "nothing wrong" } else { "a guarantee was violated" };
    println!("{} on {on} {version}: {verdict}", scenario.name());
    let is_found = findings.iter().any(|finding| finding.promise == scenario.violated_promise());
    let is_right = if has_fault { is_found } else { findings.is_empty() };
    let describe = || findings.first().map_or_else(|| "nothing".to_owned(), ToString::to_string);
    Ok((!is_right).then(|| (on, describe())))
}

/// Runs fault injection rounds of `check` on three members.
async fn break_cluster(program: &Path, folder: &Path, short: bool) -> Result<CheckReport> {
    let (rounds, faults) =
        if short { (1, vec![ClusterFault::Kill, ClusterFault::Compact]) } else { (20, Vec::new()) };
    let cluster = ClusterPlan { program: program.to_owned(), flags: Vec::new(), size: 3 };
    let plan = FaultInjectionPlan { cluster, seed: 1, rounds: Some(rounds), faults };
    let mut report = CheckReport::default();
    broken_cluster::run(&plan, folder, &mut report, &mut |_| ()).await?;
    Ok(report)
}

/// Verifies that checking a running member removes only the keys that the check wrote, and that a
/// prefix in use is rejected.
async fn check_prefix_isolation(program: &Path, folder: &Path) -> Result<()> {
    const PREFIX: &str = "checked/";
    let plan = ClusterPlan { program: program.to_owned(), flags: Vec::new(), size: 1 };
    let cluster = OwnCluster::start(&plan, folder).await?;
    let site = &cluster.sites()[0];
    let mut keys = KeyCaller::new(site.access.dial().await?);
    keys.write("checked", "unrelated").await?;
    let arguments = CheckArguments::for_endpoint(site.access.url(), PREFIX);
    let (sites, prefix) = running_cluster::prepare(&arguments).await?;
    let (_never, interrupted) = watch::channel(false);
    let mut report = CheckReport::default();
    running_cluster::run_and_clean_up(&sites, &prefix, &arguments, interrupted, &mut report)
        .await?;
    ensure!(report.counts.completed > 0, "no client got a response");
    ensure!(report.findings.is_empty(), "{}", report.summary());
    ensure!(running_cluster::count(site, PREFIX).await? == 0, "the prefix was not removed");
    ensure!(running_cluster::count(site, "checked").await? == 1, "an unrelated key was deleted");
    keys.write("checked/unrelated", "unrelated").await?;
    ensure!(running_cluster::prepare(&arguments).await.is_err(), "a prefix in use was accepted");
    Ok(())
}
