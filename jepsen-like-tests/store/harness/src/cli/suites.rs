//! Runs the suite that the command line selects, and prints its results.
//!
//! Must not know: how a suite works.

use std::path::Path;

use anyhow::Result;
use engram_harness::diff::{self, gateway};
use engram_harness::process::{self, Member, Programs, ServerKind};
use engram_harness::{
    auth, bad_input, bench, check, clients, ctl, drills, etcdctl, metrics, rounds, silent,
    snapshots,
};
use rig::finish;

use super::{AUTH_REQUESTS, DrillSuite, Suite};

/// Runs one suite. *Errors*: the suite could not run, or one of its checks failed.
pub(crate) async fn run(suite: Suite) -> Result<()> {
    let programs = Programs::find()?;
    match suite {
        Suite::Diff { seed, conversations, requests, wanted } => {
            let (mut passed, mut failed) = (0, 0);
            for plan in wanted.plans() {
                for seed in seed..seed + conversations {
                    let agree = diff::cells::converse(&programs, plan, (seed, requests)).await?;
                    passed += u64::from(agree);
                    failed += u64::from(!agree);
                }
            }
            finish("diff", passed, failed, "engram-harness diff")
        }
        Suite::Clients { only, except } => {
            run_clients(&programs, clients::Choice { only, except }).await
        }
        Suite::Auth { seed, requests } => run_auth(&programs, seed, requests).await,
        Suite::BadInput { page: true, .. } => {
            print!("{}", bad_input::page());
            Ok(())
        }
        Suite::BadInput { scale, only, .. } => {
            run_bad_input(&programs, &bad_input::BadInputPlan { scale: scale.max(1), only })
        }
        Suite::Snapshots { seed, keys } => {
            run_snapshots(&programs, snapshots::SnapshotsPlan { keys, seed }).await
        }
        Suite::KnownFaults { short } => run_known_faults(&programs, short).await,
        Suite::Histories { seed, rounds } => check::histories::run(&programs, seed, rounds).await,
        Suite::Moves { from, seed, rounds } => {
            check::moves::run(&programs, &from, seed, rounds).await
        }
        Suite::Ctl => compare_ctl(&programs).await,
        Suite::Gateway { seed, requests } => run_gateway(&programs, seed, requests).await,
        Suite::Metrics { prometheus } => run_metrics(&programs, prometheus).await,
        Suite::Etcdctl { only } => run_etcdctl(&programs, only.as_deref()).await,
        Suite::Silent { connections } => {
            let folder = tempfile::tempdir()?;
            let outcome = silent::run(&programs, folder.path(), connections).await?;
            for finding in &outcome.findings {
                println!("  {finding}");
            }
            let repeat_command = format!("engram-harness silent --connections {connections}");
            finish("silent", outcome.passed, outcome.findings.len() as u64, &repeat_command)
        }
        Suite::Rounds(arguments) => check::crash_rounds::run(&programs, &arguments).await,
        Suite::Drills(suite) => run_drill_suite(&programs, suite).await,
        Suite::Bench {
            row,
            baseline,
            seconds,
            rounds,
            keys,
            rest_seconds,
            put_ratio_min,
            page_ratio_min,
            fail_if_behind,
        } => {
            let plan =
                bench::BenchPlan { seconds, rounds, keys, rest_seconds, rows: row, baseline };
            let wanted =
                [("put, 64 clients", put_ratio_min), ("page of 500, large store", page_ratio_min)];
            run_bench(&programs, &plan, &wanted, fail_if_behind).await
        }
    }
}

/// Runs the benchmarks. `wanted` maps a benchmark's name to the minimum speedup over etcd
/// that it must reach.
async fn run_bench(
    programs: &Programs,
    plan: &bench::BenchPlan,
    wanted: &[(&str, Option<f64>)],
    fail_if_behind: bool,
) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let table = bench::run(programs, folder.path(), plan).await?;
    let (mut passed, mut failed) = (0, 0);
    for row in &table {
        let least = wanted.iter().find(|(name, _)| row.name() == *name).and_then(|it| it.1);
        if least.is_some_and(|it| row.times_better() < it) || fail_if_behind && row.is_behind() {
            failed += 1;
        } else if least.is_some() || fail_if_behind {
            passed += 1;
        }
    }
    // A row without a threshold is not a test. If no row has one, the only test is that they ran.
    if passed + failed == 0 && !table.is_empty() {
        passed = 1;
    }
    finish("bench", passed, failed, "engram-harness bench")
}

/// Prints the summary of a suite that ran under load. Keeps the members' files if the suite failed.
fn report_summary(
    summary: Result<rounds::Summary>,
    folder: tempfile::TempDir,
    (suite, flags): (&str, &str),
    seed: u64,
) -> Result<()> {
    if summary.as_ref().map_or(true, |summary| summary.failed > 0) {
        println!("the members' files and logs are kept in {}", folder.keep().display());
    }
    let summary = summary?;
    print!("{}", summary.describe(suite, seed));
    let repeat_command = format!("engram-harness {suite} --seed {seed} {flags}");
    finish(suite, summary.passed, summary.failed, &repeat_command)
}

async fn run_metrics(programs: &Programs, prometheus: Option<std::path::PathBuf>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let outcome = metrics::run(programs, folder.path(), prometheus).await?;
    for finding in &outcome.findings {
        println!("  {finding}");
    }
    let failed = outcome.findings.len() as u64;
    finish("metrics", outcome.passed, failed, "engram-harness metrics")
}

async fn run_known_faults(programs: &Programs, short: bool) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let outcome = check::known_faults::run(programs, folder.path(), short).await;
    if outcome.as_ref().map_or(true, |outcome| !outcome.failed.is_empty()) {
        println!("the members' files and logs are kept in {}", folder.keep().display());
    }
    let outcome = outcome?;
    for failed in &outcome.failed {
        println!("  {failed}");
    }
    let repeat_command = "engram-harness known-faults";
    finish("known-faults", outcome.passed, outcome.failed.len() as u64, repeat_command)
}

async fn run_clients(programs: &Programs, choice: clients::Choice) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let outcome = clients::run(programs, folder.path(), &choice).await?;
    for line in &outcome.failed {
        println!("FAILED: {line}");
    }
    finish("clients", outcome.passed, outcome.failed.len() as u64, "engram-harness clients")
}

async fn run_snapshots(programs: &Programs, plan: snapshots::SnapshotsPlan) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let outcome = snapshots::run(programs, folder.path(), plan).await?;
    for failed in &outcome.failed {
        println!("  {failed}");
    }
    let repeat_command =
        format!("engram-harness snapshots --seed {} --keys {}", plan.seed, plan.keys);
    finish("snapshots", outcome.passed, outcome.failed.len() as u64, &repeat_command)
}

/// Runs the `auth` suite: one request sequence per token type, one with three members, and the JWT
/// signing methods.
async fn run_auth(programs: &Programs, seed: u64, requests: u64) -> Result<()> {
    let plans = [(1, auth::Tokens::Simple), (1, auth::Tokens::Jwt), (3, auth::Tokens::Simple)];
    let mut failed = 0;
    for plan in plans {
        let folder = tempfile::tempdir()?;
        let outcome = auth::run(programs, folder.path(), plan, (seed, requests)).await?;
        let (members, tokens) = plan;
        println!("auth seed {seed}, {members} member(s), {tokens:?}: {} calls", outcome.calls);
        for finding in &outcome.findings {
            println!("  {finding}");
        }
        failed += u64::from(!outcome.findings.is_empty());
    }
    let conversations = plans.len() as u64 - failed;
    let folder = tempfile::tempdir()?;
    let short = requests < AUTH_REQUESTS;
    let (compared, findings) = auth::jwt::run(programs, folder.path(), short).await?;
    println!("auth: {compared} tokens presented to both servers");
    findings.iter().for_each(|finding| println!("  {finding}"));
    let wrong = findings.len() as u64;
    let repeat_command = format!("engram-harness auth --seed {seed} --requests {requests}");
    finish("auth", conversations + compared.saturating_sub(wrong), failed + wrong, &repeat_command)
}

async fn run_drill_suite(programs: &Programs, suite: DrillSuite) -> Result<()> {
    let folder = tempfile::tempdir()?;
    match suite {
        DrillSuite::Drills { seed, drills } => {
            let summary = drills::run(programs, folder.path(), seed, drills).await;
            report_summary(summary, folder, ("drills", &format!("--drills {drills}")), seed)
        }
        DrillSuite::Transfers { seed, transfers } => {
            let summary = drills::transfers::run(programs, folder.path(), seed, transfers).await;
            report_summary(
                summary,
                folder,
                ("transfers", &format!("--transfers {transfers}")),
                seed,
            )
        }
        DrillSuite::Partitions { seed, partitions } => {
            let summary = drills::partitions::run(programs, folder.path(), seed, partitions).await;
            report_summary(
                summary,
                folder,
                ("partitions", &format!("--partitions {partitions}")),
                seed,
            )
        }
        DrillSuite::PowerLoss(arguments) => {
            let summary = drills::power_loss::run(programs, folder.path(), &arguments).await;
            report_summary(summary, folder, ("power-loss", &arguments.flags()), arguments.seed)
        }
        DrillSuite::MachineFaults { seed, rounds } => {
            let summary = drills::machine_faults::run(programs, folder.path(), seed, rounds).await;
            report_summary(summary, folder, ("machine-faults", &format!("--rounds {rounds}")), seed)
        }
        DrillSuite::Upgrade { seed, from } => {
            let from = match from {
                Some(from) => from,
                None => rig::cache()?.join("last-release/engram"),
            };
            let summary = drills::upgrade::run(programs, folder.path(), seed, &from).await;
            report_summary(
                summary,
                folder,
                ("upgrade", &format!("--from {}", from.display())),
                seed,
            )
        }
    }
}

fn run_bad_input(programs: &Programs, plan: &bad_input::BadInputPlan) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let outcome = bad_input::run(programs, folder.path(), plan);
    if outcome.as_ref().map_or(true, |outcome| !outcome.findings.is_empty()) {
        println!("the members' files and logs are kept in {}", folder.keep().display());
    }
    let outcome = outcome?;
    for finding in &outcome.findings {
        println!("  {finding}");
    }
    finish("bad-input", outcome.passed, outcome.findings.len() as u64, "engram-harness bad-input")
}

/// Runs the `ctl` suite. For each output format, each client gets its own fresh etcd, so that both
/// see the same history.
async fn compare_ctl(programs: &Programs) -> Result<()> {
    let etcdctl = programs.peers.join("etcdctl");
    let (mut passed, mut failed) = (0, 0);
    let mut unused = ctl::UnusedExceptions::all();
    for format in ["simple", "json", "fields", "protobuf"] {
        let folder = tempfile::tempdir()?;
        let mut members = Vec::new();
        for side in ["etcdctl", "engram-ctl"] {
            let folder = folder.path().join(side);
            std::fs::create_dir_all(&folder)?;
            let unsynced = ["--unsafe-no-fsync"];
            let mut member =
                process::cluster(programs, ServerKind::Etcd, &folder, 1, &unsynced)?.remove(0);
            member.start()?;
            member.ready().await?;
            member.wait_for_storage_version().await?;
            members.push(member);
        }
        let etcdctl_side = (etcdctl.as_path(), members[0].client_url());
        let engram_side = (programs.engram.as_path(), members[1].client_url());
        let (alike, findings) = ctl::run(etcdctl_side, engram_side, format, &mut unused).await?;
        findings.iter().for_each(|finding| println!("  {finding}"));
        passed += alike as u64;
        failed += findings.len() as u64;
    }
    for finding in unused.findings() {
        println!("  {finding}");
        failed += 1;
    }
    let (there, missing) = ctl::verbs::run(&etcdctl, &programs.engram).await?;
    missing.iter().for_each(|missing| println!("  engram ctl does not have: {missing}"));
    passed += there;
    failed += missing.len() as u64;
    for kind in [ServerKind::Etcd, ServerKind::Engram] {
        let folder = tempfile::tempdir()?;
        let findings = ctl::sessions::run(programs, folder.path(), kind).await?;
        findings.iter().for_each(|finding| println!("  {kind:?}: {finding}"));
        passed += ctl::sessions::COUNT - findings.len() as u64;
        failed += findings.len() as u64;
    }
    let folder = tempfile::tempdir()?;
    match ctl::replace::run(programs, folder.path()).await {
        Ok(findings) if findings.is_empty() => passed += 1,
        Ok(findings) => {
            findings.iter().for_each(|finding| println!("  member replace: {finding}"));
            failed += 1;
        }
        Err(error) => {
            println!("  member replace: {error:#}");
            failed += 1;
        }
    }
    finish("ctl", passed, failed, "engram-harness ctl")
}

async fn run_gateway(programs: &Programs, seed: u64, requests: u64) -> Result<()> {
    let (plain, guarded) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let plain = start_pair(programs, plain.path()).await?;
    let guarded = start_pair_with(programs, guarded.path(), gateway::GUARDED).await?;
    fn urls(pair: &[Member; 2]) -> gateway::UrlPair<'_> {
        [pair[0].client_url(), pair[1].client_url()]
    }
    let outcome = gateway::run(urls(&plain), urls(&guarded), seed, requests).await?;
    for finding in &outcome.findings {
        println!("  {finding}");
    }
    let repeat_command = format!("engram-harness gateway --seed {seed} --requests {requests}");
    finish("gateway", outcome.passed, outcome.findings.len() as u64, &repeat_command)
}

async fn run_etcdctl(programs: &Programs, only: Option<&str>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [etcd, engram] = start_pair(programs, folder.path()).await?;
    let etcdctl = programs.peer("etcdctl");
    let outcome =
        etcdctl::run(&etcdctl, &folder.path().join("lines"), [&etcd, &engram], only).await?;
    print!("{}", outcome.text);
    finish("etcdctl", outcome.passed, outcome.failed, "engram-harness etcdctl")
}

/// Starts a fresh etcd member and a fresh Engram member, and waits until both are ready.
async fn start_pair(programs: &Programs, folder: &Path) -> Result<[Member; 2]> {
    // At the default cost, hashing a password on a busy machine can outlast etcdctl's deadline.
    start_pair_with(programs, folder, &["--bcrypt-cost=4"]).await
}

/// Starts a fresh etcd member and a fresh Engram member with extra flags, and waits until both are
/// ready.
async fn start_pair_with(
    programs: &Programs,
    folder: &Path,
    flags: &[&str],
) -> Result<[Member; 2]> {
    let (etcd_folder, engram_folder) = (folder.join("etcd"), folder.join("engram"));
    std::fs::create_dir_all(&etcd_folder)?;
    std::fs::create_dir_all(&engram_folder)?;
    let unsynced = [&["--unsafe-no-fsync"], flags].concat();
    let mut etcd =
        process::cluster(programs, ServerKind::Etcd, &etcd_folder, 1, &unsynced)?.remove(0);
    let mut engram =
        process::cluster(programs, ServerKind::Engram, &engram_folder, 1, flags)?.remove(0);
    for member in [&mut etcd, &mut engram] {
        member.start()?;
        member.ready().await?;
    }
    Ok([etcd, engram])
}
