//! The suite `rounds`: the rounds of `check` with all default faults on three members, as a test of
//! Engram or as a slice of a campaign.
//!
//! Invariants: each seed gets a fresh cluster. A seed whose clients left a checker without input
//! fails.
//!
//! Must not know: which faults a round has, and how a checker decides.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use checkers::finding::Promise;
use clap::Args;
use rig::campaign::{Slice, SliceLimits};

use super::broken_cluster::{FaultInjectionPlan, RoundRunner};
use super::own_cluster::ClusterPlan;
use super::rare_states::RareState;
use super::report::{CheckCounts, CheckReport};
use crate::process::{Programs, ServerKind};
use crate::rounds::Summary;

/// The default number of rounds of a single seed, and of each seed of a timed run.
const ROUNDS: u64 = 30;
const ROUNDS_OF_TIMED_SEED: u64 = 15;
/// The maximum number of findings that are printed for a round.
const FINDINGS_MAX: usize = 20;
/// The guarantees that etcd breaks when a paused leader resumes and revokes the leases that its
/// successor has renewed.
///
/// *Source*: etcd #15247. In etcd 3.7.3, `ensureLeadership` in `server/etcdserver/server.go` skips
/// its check once the clock has ticked again.
const BROKEN_BY_PAUSED_ETCD: [Promise; 2] = [Promise::LeaseLives, Promise::LockExclusive];

/// The options of `rounds`.
#[derive(Debug, Args)]
pub struct RoundsArguments {
    /// The seed of the faults and the load.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of rounds of each seed [default: 30, or 15 with --minutes].
    #[arg(long)]
    rounds: Option<u64>,
    /// Start further seeds until this many minutes have passed.
    #[arg(long)]
    minutes: Option<u64>,
    /// Keep the progress in this file, and continue from it.
    #[arg(long, value_name = "FILE", requires = "minutes", conflicts_with_all = ["rounds", "etcd"])]
    campaign: Option<PathBuf>,
    /// Run the rounds on etcd instead of Engram.
    #[arg(long)]
    etcd: bool,
}

impl RoundsArguments {
    fn rounds(&self) -> u64 {
        self.rounds.unwrap_or(if self.minutes.is_some() { ROUNDS_OF_TIMED_SEED } else { ROUNDS })
    }

    fn repeat_command(&self, seed: u64) -> String {
        let etcd = if self.etcd { " --etcd" } else { "" };
        format!("engram-harness rounds --seed {seed} --rounds {}{etcd}", self.rounds())
    }
}

/// Runs the suite. *Errors*: a round failed, or the campaign has not passed.
pub async fn run(programs: &Programs, arguments: &RoundsArguments) -> Result<()> {
    let mut slice = Slice::begin(SliceLimits {
        first_seed: arguments.seed,
        seeds_max: arguments.minutes.is_none().then_some(1),
        time_max: arguments.minutes.map(|minutes| Duration::from_secs(minutes.saturating_mul(60))),
        until_found: false,
        campaign: arguments.campaign.clone(),
        program: Some(ServerKind::Engram.locate(programs)),
    })?;
    let mut passed = 0;
    let mut failed = 0;
    let mut repeat_command = arguments.repeat_command(arguments.seed);
    while let Some(seed) = slice.take_seed() {
        let folder = tempfile::tempdir()?;
        let mut report = CheckReport::default();
        let summary = run_seed(programs, arguments, seed, folder.path(), &mut report).await;
        if summary.as_ref().map_or(true, |summary| summary.failed > 0) {
            println!("the members' files and logs are kept in {}", folder.keep().display());
        }
        let summary = summary?;
        print!("{}", summary.describe("rounds", seed));
        println!("rounds seed {seed}: reached {}", report.counts.rare);
        print!("{}", report.describe_known_faults());
        passed += summary.passed;
        failed += summary.failed;
        if summary.failed == 0 {
            slice.record_pass(seed, report.counts.rare.reached().map(|(name, _)| name))?;
        } else {
            slice.record_failure(seed)?;
            repeat_command = arguments.repeat_command(seed);
        }
    }
    let gaps = slice.finish(RareState::NAMES.map(|(_, name)| name))?;
    gaps.iter().for_each(|gap| println!("FAILED: {gap}"));
    rig::finish("rounds", passed, failed + gaps.len() as u64, &repeat_command)
}

async fn run_seed(
    programs: &Programs,
    arguments: &RoundsArguments,
    seed: u64,
    folder: &Path,
    report: &mut CheckReport,
) -> Result<Summary> {
    let kind = if arguments.etcd { ServerKind::Etcd } else { ServerKind::Engram };
    let cluster = ClusterPlan { program: kind.locate(programs), flags: Vec::new(), size: 3 };
    let rounds = Some(arguments.rounds());
    let plan = FaultInjectionPlan { cluster, seed, rounds, faults: Vec::new() };
    let mut runner = RoundRunner::start(&plan, folder).await?;
    let program = plan.cluster.program.display();
    ensure!(runner.cluster.is_engram != arguments.etcd, "{program} is not {kind:?}");
    let mut summary = Summary::default();
    while let Some((round, mut findings)) = runner.run_next(report, &mut |_| ()).await {
        if arguments.etcd && runner.has_paused {
            report.take_known(&mut findings, &BROKEN_BY_PAUSED_ETCD);
        }
        let number = summary.passed + summary.failed;
        let verdict = if findings.is_empty() { "ok" } else { "FAILED" };
        let seconds = Duration::from_nanos(round.span_ns.1 - round.span_ns.0).as_secs_f64();
        println!("round {number} ({}) {verdict} in {seconds:.1} s", round.action);
        findings.iter().take(FINDINGS_MAX).for_each(|finding| println!("  {finding}"));
        if findings.is_empty() {
            summary.passed += 1;
        } else {
            summary.failed += 1;
            println!("  again: {}", arguments.repeat_command(seed));
        }
        summary.longest_gap_ms = summary.longest_gap_ms.max(u128::from(round.gap_ns / 1_000_000));
    }
    let counts = &report.counts;
    if let Some(unchecked) = find_unchecked(counts).filter(|_| summary.failed == 0) {
        println!("FAILED: the seed {seed} has checked no {unchecked}");
        summary.failed += 1;
    }
    summary.completed = counts.completed as u64;
    summary.unknown = counts.incomplete as u64;
    summary.events = counts.events as u64;
    summary.transactions = (counts.committed + counts.aborted + counts.unknown) as u64;
    Ok(summary)
}

/// Returns a kind of request for which no checker got a response.
fn find_unchecked(counts: &CheckCounts) -> Option<&'static str> {
    let checked = [
        ("operation", counts.completed),
        ("transaction", counts.committed),
        ("event", counts.events),
        ("lease", counts.leases),
        ("lock", counts.rare.count(RareState::LockHeld)),
        ("comparison", counts.rare.count(RareState::Comparison)),
        ("rejected write", counts.rare.count(RareState::Rejected)),
    ];
    checked.into_iter().find(|(_, count)| *count == 0).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_without_an_acquired_lock_has_not_checked_everything() {
        let mut counts =
            CheckCounts { completed: 1, committed: 1, events: 1, leases: 1, ..Default::default() };
        counts.rare.add(RareState::Comparison, 1);
        assert_eq!(find_unchecked(&counts), Some("lock"));
        counts.rare.add(RareState::LockHeld, 1);
        assert_eq!(find_unchecked(&counts), Some("rejected write"));
        counts.rare.add(RareState::Rejected, 1);
        assert_eq!(find_unchecked(&counts), None);
    }
}
