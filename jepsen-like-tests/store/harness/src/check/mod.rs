//! Checks any etcd v3 cluster while clients use it: either a cluster that the harness starts and
//! injects faults into, or a running cluster, without faults.
//!
//! The modules, in the order of a round: `own_cluster` starts the members, the rig the
//! connections between them, and `traffic` the clients (`watches`, `lease_clients`,
//! `lock_clients`); `schedule` draws overlapping `faults`, and `injector` injects them; `judge`
//! runs the checkers; `report`, `timeline`, `chart` and `html` show the results. `crash_rounds`
//! runs the same rounds as a suite. `scenarios` reproduces known etcd bugs. Two suites test the
//! checkers: `known_faults` runs the scenarios, and `histories` compares with `porcupine`.
//!
//! Invariants: the exit status is 1 if a violation was found, and 2 if the check could not run.
//! Findings come from the checkers, never from this module's own logic.
//!
//! Must not know: how any server works inside.

mod arguments;
mod broken_cluster;
mod chart;
pub mod crash_rounds;
mod faults;
pub mod histories;
mod html;
mod injector;
mod judge;
pub mod known_faults;
mod leader_track;
mod lease_clients;
mod lock_clients;
mod move_rig;
pub mod moves;
mod own_cluster;
mod porcupine;
mod rare_states;
mod report;
mod running_cluster;
mod scenarios;
mod schedule;
mod site;
mod store_order;
mod timeline;
mod traffic;
mod watch_stream;
mod watches;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use tokio::signal::unix::{SignalKind, signal};

pub use arguments::{CHECK_HELP, CheckArguments};

use broken_cluster::FaultInjectionPlan;
use own_cluster::ClusterPlan;
use report::{CheckReport, RoundReport};

/// The exit status when a guarantee was violated.
const VIOLATION_FOUND: u8 = 1;
/// The exit status when the check could not run.
const COULD_NOT_RUN: u8 = 2;
/// The default number of members.
const MEMBERS: usize = 3;
/// The maximum number of members, all of which run on this machine.
const MEMBERS_MAX: usize = 7;

/// Runs a check and reports what it found.
pub async fn run(arguments: &CheckArguments) -> ExitCode {
    let mut report =
        CheckReport { repeat_command: arguments.repeat_command(), ..CheckReport::default() };
    let outcome = match &arguments.binary {
        Some(binary) => with_binary(arguments, binary, &mut report).await,
        None => running_cluster::run(arguments, &mut report).await,
    };
    report.error = outcome.as_ref().err().map(|error| format!("{error:#}"));
    if !report.rounds.is_empty() {
        print!("{}", report.summary());
    }
    let written = arguments.report.as_deref().filter(|_| !report.rounds.is_empty());
    let written = written.map_or(Ok(()), |path| write(path, &report));
    match outcome.and(written) {
        Err(error) => {
            eprintln!("Error: {error:#}");
            COULD_NOT_RUN.into()
        }
        Ok(()) if report.findings.is_empty() => ExitCode::SUCCESS,
        Ok(()) => VIOLATION_FOUND.into(),
    }
}

fn write(path: &Path, report: &CheckReport) -> Result<()> {
    std::fs::write(path, html::page(report)).with_context(|| path.display().to_string())?;
    println!("With pictures: {}", path.display());
    Ok(())
}

/// Starts a cluster from this binary, and either injects faults or runs scenarios on it.
async fn with_binary(
    arguments: &CheckArguments,
    binary: &Path,
    report: &mut CheckReport,
) -> Result<()> {
    let size = arguments.members.unwrap_or(MEMBERS);
    if !(1..=MEMBERS_MAX).contains(&size) {
        bail!("--members is {size}: 1 to {MEMBERS_MAX} fit on one machine");
    }
    for flag in arguments.flags.iter().filter(|flag| flag.starts_with('-')) {
        let name = flag.trim_start_matches('-').split('=').next().unwrap_or_default();
        if ["data-dir", "wal-dir", "config-file"].contains(&name) {
            bail!("{flag}: the check damages its members' files, so it chooses where they are");
        }
    }
    if let Some(path) = &arguments.report
        && !std::path::absolute(path)?.parent().is_some_and(Path::is_dir)
    {
        bail!("--report {}: there is no such folder", path.display());
    }
    let program = find_program(binary)?;
    let cluster = ClusterPlan { program, flags: arguments.flags.clone(), size };
    let folder = tempfile::Builder::new().prefix("engram-check-").tempdir()?;
    let work = async {
        if !arguments.scenario.is_empty() {
            return run_scenarios(arguments, &cluster, folder.path(), report).await;
        }
        let (seed, rounds) = (arguments.seed, arguments.rounds);
        let plan = FaultInjectionPlan { cluster, seed, rounds, faults: arguments.faults.clone() };
        broken_cluster::run(&plan, folder.path(), report, &mut |_| ()).await
    };
    // Dropping the `work` future stops the members.
    let outcome = tokio::select! {
        outcome = work => outcome,
        stopped = wait_for_stop_signal() => stopped.and_then(|()| bail!("stopped")),
    };
    if outcome.is_err() || !report.findings.is_empty() {
        println!("\nThe members' data and logs are kept in {}", folder.keep().display());
    }
    outcome
}

async fn run_scenarios(
    arguments: &CheckArguments,
    cluster: &ClusterPlan,
    folder: &Path,
    report: &mut CheckReport,
) -> Result<()> {
    for (number, scenario) in arguments.scenario.iter().enumerate() {
        let name = scenario.name();
        let folder = folder.join(format!("{number}-{name}"));
        let (version, findings) = scenario.play(cluster, &folder).await?;
        let subject = format!("{}, version {version}", cluster.program.display());
        if report.subject != subject {
            println!("{subject}");
            report.subject = subject;
        }
        let (what, count) = (scenario.description(), findings.len());
        let round = RoundReport { name, action: what, findings: count, ..RoundReport::default() };
        report.checked.insert(scenario.violated_promise());
        report.add(round, findings);
    }
    Ok(())
}

/// Resolves a program, given as a path or as a name on the `PATH`.
fn find_program(program: &Path) -> Result<PathBuf> {
    if program.is_file() {
        return Ok(std::path::absolute(program)?);
    }
    let on_path = std::env::var_os("PATH").unwrap_or_default();
    let mut on_path = std::env::split_paths(&on_path).map(|folder| folder.join(program));
    let found = on_path.find(|path| path.is_file() && program.components().count() == 1);
    found.with_context(|| format!("--binary {}: there is no such program", program.display()))
}

/// Waits for Ctrl-C or SIGTERM.
async fn wait_for_stop_signal() -> Result<()> {
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = int.recv() => {}
        _ = term.recv() => {}
    }
    Ok(())
}
