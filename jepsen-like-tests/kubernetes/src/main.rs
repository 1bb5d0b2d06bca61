//! The command line of the Kubernetes harness, with one subcommand per suite.
//!
//! Must not know: how a suite works; this file only parses, runs and prints.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use engram_kubernetes_harness::controllers::{self, ScenarioFlags, bench::BenchSizes};
use engram_kubernetes_harness::diff::accepted::Occurrence;
use engram_kubernetes_harness::diff::conversation::Conversation;
use engram_kubernetes_harness::diff::steps::Scenario;
use engram_kubernetes_harness::diff::{self, bad_input, report::DiffReport};
use engram_kubernetes_harness::process::{self, Programs};
use engram_kubernetes_harness::record::RecordingMode::{Check, Record, Replay};
use engram_kubernetes_harness::sides::{Api, Side, Store, WITH_WEBHOOKS};
use engram_kubernetes_harness::{
    bench, control_plane, cost, ecosystem, encrypted, extremes, front_end, histories, job_handover,
    kubectl, page, record, swap, take_over, walk,
};
use rig::finish;

/// Runs the same tests against upstream Kubernetes and Engram, and compares the results.
#[derive(Debug, Parser)]
#[command(name = "engram-kubernetes")]
struct SuiteArguments {
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Debug, Subcommand)]
enum Suite {
    /// Send the same requests to kube-apiserver and Engram, and compare the responses.
    Diff {
        /// The seed for the random requests.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The number of random requests to send after the scripted ones.
        #[arg(long, default_value_t = 800)]
        random: usize,
        /// Instead, create, read, update and delete the objects in this file, which has one JSON
        /// object per line.
        #[arg(long, value_name = "FILE")]
        manifests: Option<PathBuf>,
        /// Request protobuf instead of JSON.
        #[arg(long)]
        protobuf: bool,
        #[command(flatten)]
        selection: diff::ScenarioSelection,
        #[command(flatten)]
        against: Against,
    },
    /// Compare extension servers, protobuf, WebSocket, and priority and fairness on both API
    /// servers.
    #[command(alias = "door")]
    FrontEnd {
        /// The seed for the random schemas and requests.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Run the same kubectl commands against both API servers.
    Kubectl {
        /// Only the sections whose name contains this.
        #[arg(long)]
        only: Option<String>,
        /// The controllers to run on both sides, for the sections that need them.
        #[arg(long, value_enum, default_value = "engram")]
        controllers: Controllers,
        #[command(flatten)]
        against: Against,
    },
    /// Run the same scenarios with the upstream controllers and scheduler and with Engram's.
    Controllers(ScenarioFlags),
    /// Benchmark Engram's controllers and scheduler against upstream's.
    BenchControllers(BenchSizes),
    /// Run Helm, operators and other projects; `build/fetch.sh ecosystem` builds them.
    Ecosystem {
        /// The API server to test.
        #[arg(long, value_enum, default_value = "engram")]
        against: ServerChoice,
        /// Only the scripts whose name contains this.
        #[arg(long, default_value = "")]
        only: String,
    },
    /// Run a short Deployment lifecycle on combinations of upstream and Engram components.
    Swap {
        /// Run only the combinations whose name contains this.
        #[arg(long)]
        only: Option<String>,
    },
    /// Take over a cluster that Kubernetes has filled, change every object, and hand it back.
    TakeOver {
        /// Start from the oldest release of Kubernetes that is supported, and return to it.
        #[arg(long)]
        oldest: bool,
        /// Which control plane takes over.
        #[arg(long, value_enum, default_value = "engram")]
        against: ServerChoice,
    },
    /// Run a Deployment's lifecycle on three members, and kill the leader midway.
    Walk {
        /// The API server implementation to test.
        #[arg(long, value_enum, default_value = "engram")]
        against: ServerChoice,
        /// The store that the API servers use.
        #[arg(long, value_enum, default_value = "engram")]
        store: StoreChoice,
    },
    /// Run the upstream control plane on a three-member etcd cluster, then on Engram.
    ControlPlane {
        /// The number of ConfigMaps to write; the leader is killed halfway through.
        #[arg(long, default_value_t = 500)]
        maps: usize,
        /// Replicas of the Deployment.
        #[arg(long, default_value_t = 5)]
        replicas: usize,
        /// Additional kube-apiserver flags, used in both runs.
        #[arg(long, allow_hyphen_values = true)]
        flag: Vec<String>,
    },
    /// Benchmark Engram against kube-apiserver on etcd.
    Bench {
        /// The number of rounds, in which the sides alternate. Each result is the median.
        #[arg(long, default_value = "5")]
        rounds: std::num::NonZeroUsize,
        /// ConfigMaps created at the same time.
        #[arg(long, default_value_t = 1_000)]
        created: usize,
        /// The number of clients that create the ConfigMaps.
        #[arg(long, default_value_t = 50)]
        clients: usize,
        /// ConfigMaps that are listed.
        #[arg(long, default_value_t = 10_000)]
        listed: usize,
        /// Watchers of one resource.
        #[arg(long, default_value_t = 500)]
        watchers: usize,
        /// Replicas of the Deployment.
        #[arg(long, default_value_t = 500)]
        replicas: usize,
        /// The size of the large tests, as a percentage of 10,000 watches, 150,000 objects and
        /// 1,000 CRDs; 0 skips them.
        #[arg(long, default_value_t = 100)]
        large_percent: usize,
    },
    /// Record kube-apiserver's responses to the cases of each kind.
    Record {
        /// The files of cases, or their folders.
        #[arg(default_values = record::FOLDERS)]
        paths: Vec<PathBuf>,
        /// Write nothing, and fail if a response differs from the recording.
        #[arg(long)]
        check: bool,
    },
    /// Compare Engram's responses with the recorded responses of kube-apiserver.
    Replay {
        /// The files of cases, or their folders.
        #[arg(default_values = record::FOLDERS)]
        paths: Vec<PathBuf>,
    },
    /// Send the extreme values of every field to `engram dev`.
    Extremes(extremes::ExtremesFlags),
    /// Check histories at the Kubernetes API, on three API servers under random faults.
    Histories(histories::HistoryFlags),
    /// Measure the CPU time and memory of large requests.
    Cost(cost::CostFlags),
    /// Print the documentation page that lists the differences from Kubernetes.
    Page {
        /// Print the page of the exceptions that the suites make instead.
        #[arg(long)]
        comparisons: bool,
    },
    /// Compare both API servers on requests that involve webhooks.
    Webhooks {
        /// The seed for the random policies.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// How many random policies of each kind there are.
        #[arg(long, default_value_t = 20)]
        random: usize,
        #[command(flatten)]
        selection: diff::ScenarioSelection,
        #[command(flatten)]
        against: Against,
    },
    /// Send invalid requests to both API servers.
    BadInput {
        /// Only the cases whose name contains this.
        #[arg(long)]
        only: Option<String>,
        #[command(flatten)]
        against: Against,
    },
}

/// Options that select the server to compare with kube-apiserver, and how differences are reported.
#[derive(Debug, Args)]
struct Against {
    /// The API server to compare: `engram`, or `upstream` for a second kube-apiserver, which
    /// must show no differences.
    #[arg(long, value_enum, default_value = "engram")]
    against: ServerChoice,
    /// The store that the compared API server uses.
    #[arg(long, value_enum, default_value = "etcd")]
    store: StoreChoice,
    /// The number of groups of differences to print.
    #[arg(long, default_value_t = 25)]
    groups: usize,
    /// Also show the accepted differences, and count them as failures.
    #[arg(long)]
    accepted: bool,
    /// A file that all groups are written to.
    #[arg(long)]
    report: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum, PartialEq, Eq)]
enum ServerChoice {
    #[value(alias = "real")]
    Upstream,
    #[value(alias = "ours")]
    Engram,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum StoreChoice {
    Etcd,
    Engram,
}

#[derive(Debug, Clone, Copy, ValueEnum, PartialEq, Eq)]
enum Controllers {
    /// Run no controllers, and skip the sections that need them.
    None,
    #[value(alias = "ours")]
    Engram,
}

impl ServerChoice {
    fn api(self) -> Api {
        if self == ServerChoice::Engram { Api::Engram } else { Api::Upstream }
    }
}

impl StoreChoice {
    fn store(self) -> Store {
        match self {
            StoreChoice::Etcd => Store::Etcd,
            StoreChoice::Engram => Store::Engram,
        }
    }
}

fn main() -> ExitCode {
    let arguments = SuiteArguments::parse();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(run(arguments.suite)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Locates the programs that a suite needs.
fn find_programs(suite: &Suite) -> Result<Programs> {
    match suite {
        Suite::Extremes(_) | Suite::Replay { .. } => Programs::with_peers(&[]),
        Suite::Histories(flags) => Programs::with_peers(flags.peers()),
        _ => process::find(),
    }
}

async fn run(suite: Suite) -> Result<()> {
    if let Suite::Page { comparisons } = suite {
        return print_page(comparisons);
    }
    let programs = find_programs(&suite)?;
    match suite {
        Suite::Page { .. } => Ok(()),
        Suite::Extremes(flags) => extremes::run(&programs, &flags).await,
        Suite::Histories(flags) => histories::run(&programs, &flags).await,
        Suite::Cost(flags) => cost::run(&programs, &flags).await,
        Suite::Diff { seed, random, manifests, protobuf, selection, against } => {
            let (mut scenarios, mut again) = read_scenarios(manifests.as_deref(), seed, random)?;
            let is_whole = selection.apply(&mut scenarios)? && manifests.is_none() && !protobuf;
            if protobuf {
                scenarios.iter_mut().for_each(diff::protobuf::request_protobuf);
                again += " --protobuf";
            }
            let folder = tempfile::tempdir()?;
            let (upstream, engram) =
                start_both_sides(&programs, folder.path(), &against, &[]).await?;
            let held = Conversation::with_webhooks(&upstream.client, &engram.client).await?;
            converse(held, &engram, &scenarios, &format!("diff {again}"), is_whole, &against).await
        }
        Suite::FrontEnd { seed } => front_end::run(&programs, seed).await,
        Suite::Kubectl { only, controllers, against } => {
            transcribe(&programs, only.as_deref(), controllers, &against).await
        }
        Suite::Controllers(flags) => controllers::run(&programs, &flags).await,
        Suite::BenchControllers(sizes) => controllers::bench::run(&programs, &sizes).await,
        Suite::Ecosystem { against, only } => ecosystem::run(&programs, against.api(), &only).await,
        Suite::Swap { only } => swap_cells(&programs, only.as_deref()).await,
        Suite::TakeOver { oldest, against } => {
            take_over::run(&programs, against.api(), oldest).await
        }
        Suite::Walk { against, store } => walk_through(&programs, against, store).await,
        Suite::ControlPlane { maps, replicas, flag } => {
            let plan = control_plane::ControlPlanePlan { maps, replicas, flags: flag };
            let walked = control_plane::run(&programs, tempfile::tempdir()?.path(), &plan).await?;
            report_checks("control plane", &walked, "engram-kubernetes control-plane")
        }
        Suite::Bench { rounds, created, clients, listed, watchers, replicas, large_percent } => {
            let plan = bench::ApiBenchPlan {
                rounds,
                created,
                clients,
                listed,
                watchers,
                replicas,
                large_percent,
            };
            bench::run(&programs, tempfile::tempdir()?.path(), plan).await?;
            finish("Kubernetes bench", 1, 0, "engram-kubernetes bench")
        }
        Suite::Record { paths, check: true } => record::run(&programs, &paths, Check).await,
        Suite::Record { paths, .. } => record::run(&programs, &paths, Record).await,
        Suite::Replay { paths } => record::run(&programs, &paths, Replay).await,
        Suite::Webhooks { seed, random, selection, against } => {
            run_webhooks(&programs, seed, random, &selection, &against).await
        }
        Suite::BadInput { only, against } => {
            run_bad_input(&programs, only.as_deref(), &against).await
        }
    }
}

/// Returns the scenarios of `diff`, and the flags that select them again.
fn read_scenarios(
    file: Option<&Path>,
    seed: u64,
    random: usize,
) -> Result<(Vec<Scenario>, String)> {
    Ok(match file {
        Some(file) => {
            (diff::manifests::from_file(file)?, format!("--manifests {}", file.display()))
        }
        None => (diff::scenarios(seed, random)?, format!("--seed {seed} --random {random}")),
    })
}

/// Prints the page of differences, or the page that describes the comparisons.
fn print_page(comparisons: bool) -> Result<()> {
    print!("{}", if comparisons { page::comparisons()? } else { page::differences() });
    Ok(())
}

/// Starts kube-apiserver and the API server that is compared with it.
async fn start_both_sides(
    programs: &Programs,
    folder: &Path,
    against: &Against,
    flags: &[&str],
) -> Result<(Side, Side)> {
    let api = against.against.api();
    let store = against.store.store();
    tokio::try_join!(
        Side::start(programs, folder, "upstream", Api::Upstream, Store::Etcd, flags),
        Side::start(programs, folder, "other", api, store, flags),
    )
}

async fn converse(
    mut held: Conversation<'_>,
    engram: &Side,
    scenarios: &[Scenario],
    again: &str,
    is_whole: bool,
    against: &Against,
) -> Result<()> {
    held.report.shows_accepted = against.accepted;
    held.begin().await?;
    let (mut passed, mut failed) = (0_u64, 0_u64);
    for scenario in scenarios {
        let before = held.report.unaccepted();
        if let Err(error) = held.run(scenario).await {
            bail!("{}: {error:#}\n{}", scenario.name, engram.logs());
        }
        let agree = held.report.unaccepted() == before;
        passed += u64::from(agree);
        failed += u64::from(!agree);
    }
    println!("{again}: {} requests, {} watch events", held.requests, held.events);
    show(&held.report, against)?;
    failed += count_unused(&held.report.unused(Occurrence::InDiff), is_whole, against);
    let again = format!("engram-kubernetes {again}");
    finish("Kubernetes conversations", passed, failed, &again)
}

async fn run_bad_input(programs: &Programs, only: Option<&str>, against: &Against) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (upstream, engram) = start_both_sides(programs, folder.path(), against, &[]).await?;
    let mut held = Conversation::new(&upstream.client, &engram.client);
    held.report.shows_accepted = against.accepted;
    held.begin().await?;
    held.run(&bad_input::preparation()).await?;
    let (mut passed, mut failed) = (0, u64::from(held.report.unaccepted() > 0));
    let wanted = |name: &str| only.is_none_or(|only| name.contains(only));
    for case in bad_input::cases()?.iter().filter(|it| wanted(&it.name)) {
        let before = held.report.unaccepted();
        if let Err(error) = held.run(case).await {
            println!("{}: {error:#}", case.name);
            failed += 1;
            continue;
        }
        let agree = held.report.unaccepted() == before;
        passed += u64::from(agree);
        failed += u64::from(!agree);
    }
    show(&held.report, against)?;
    failed += count_unused(&held.report.unused(Occurrence::InBadInput), only.is_none(), against);
    finish("Kubernetes bad input", passed, failed, "engram-kubernetes bad-input")
}

async fn transcribe(
    programs: &Programs,
    only: Option<&str>,
    controllers: Controllers,
    against: &Against,
) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut upstream, mut engram) =
        start_both_sides(programs, folder.path(), against, &[]).await?;
    let wanted = |name: &str| only.is_none_or(|only| name.contains(only));
    let removed = Arc::default();
    let mut transcript =
        kubectl::transcript(&programs.peer("kubectl"), &upstream, &engram, &removed);
    let sections = kubectl::script()?;
    let (with, without): (Vec<_>, Vec<_>) = sections
        .iter()
        .filter(|section| wanted(&section.name))
        .partition(|section| kubectl::needs_controllers(section));
    for section in without {
        transcript.run(section).await?;
    }
    if controllers == Controllers::Engram && !with.is_empty() {
        for side in [&mut upstream, &mut engram] {
            side.start_engram_controllers(programs, &[])?;
        }
        for section in with {
            transcript.run(section).await?;
        }
    }
    let outcome = transcript.outcome;
    print!("{}", outcome.text);
    if let Some(path) = &against.report {
        std::fs::write(path, &outcome.text)?;
    }
    let failed = outcome.failed + count_unused(&removed.unused(), only.is_none(), against);
    finish("kubectl transcripts", outcome.passed, failed, "engram-kubernetes kubectl")
}

async fn swap_cells(programs: &Programs, only: Option<&str>) -> Result<()> {
    let (mut passed, mut failed) = (0, 0);
    let mut judge = |name: &str, result: Result<String>| match result {
        Ok(found) => {
            println!("{name}: {found}");
            passed += 1;
        }
        Err(error) => {
            println!("{name}: FAILED: {error:#}");
            failed += 1;
        }
    };
    let is_selected = |name: &str| only.is_none_or(|only| name.contains(only));
    for cell in swap::CELLS.iter().filter(|cell| is_selected(cell.name)) {
        let folder = tempfile::tempdir()?;
        judge(cell.name, swap::run(programs, folder.path(), cell).await);
    }
    for handover in job_handover::HANDOVERS.iter().filter(|handover| is_selected(handover.name)) {
        let folder = tempfile::tempdir()?;
        judge(handover.name, job_handover::run(programs, folder.path(), handover).await);
    }
    for provider in encrypted::PROVIDERS {
        let name = format!("Secrets under {provider}, Engram and kube-apiserver");
        if is_selected(&name) {
            let folder = tempfile::tempdir()?;
            judge(&name, encrypted::run(programs, folder.path(), provider).await);
        }
    }
    finish("swap cells", passed, failed, "engram-kubernetes swap")
}

async fn walk_through(
    programs: &Programs,
    against: ServerChoice,
    store: StoreChoice,
) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let api = against.api();
    let walked = walk::run(programs, folder.path(), api, store.store()).await?;
    report_checks("walk", &walked, "engram-kubernetes walk")
}

/// Prints the passed and failed checks, and the suite summary.
fn report_checks(suite: &str, walked: &walk::WalkOutcome, again: &str) -> Result<()> {
    for line in &walked.passed {
        println!("held: {line}");
    }
    for line in &walked.failed {
        println!("FAILED: {line}");
    }
    let (passed, failed) = (walked.passed.len() as u64, walked.failed.len() as u64);
    finish(suite, passed, failed, again)
}

fn show(report: &DiffReport, against: &Against) -> Result<()> {
    print!("{}", report.text(against.groups));
    if let Some(path) = &against.report {
        std::fs::write(path, report.text(usize::MAX))?;
    }
    println!(
        "{} groups of differences, {} differences accepted by {} rows, {} that follow from others",
        report.groups(),
        report.accepted(),
        diff::accepted::ACCEPTED.len(),
        report.follow_ups
    );
    Ok(())
}

/// Prints the exceptions that matched nothing, and returns them as a number of failures. Only an
/// unfiltered run against Engram must meet every exception.
fn count_unused(unused: &[String], is_whole: bool, against: &Against) -> u64 {
    if !is_whole || against.against != ServerChoice::Engram {
        return 0;
    }
    unused.iter().for_each(|row| println!("this exception matched nothing: {row}"));
    unused.len() as u64
}

/// Runs the webhook and policy scenarios, then compares the audit logs.
async fn run_webhooks(
    programs: &Programs,
    seed: u64,
    random: usize,
    selection: &diff::ScenarioSelection,
    against: &Against,
) -> Result<()> {
    let mut scenarios = [diff::webhooks::all()?, diff::policies::all(seed, random)?].concat();
    let is_whole = selection.apply(&mut scenarios)?;
    let folder = tempfile::tempdir()?;
    let audit = diff::policies::audit::policy_flag(folder.path())?;
    let flags = [WITH_WEBHOOKS, "--authorization-mode=RBAC", "--audit-log-path=-", &audit];
    let (upstream, engram) = start_both_sides(programs, folder.path(), against, &flags).await?;
    let held = Conversation::with_webhooks(&upstream.client, &engram.client).await?;
    let again = format!("webhooks --seed {seed} --random {random}");
    converse(held, &engram, &scenarios, &again, false, against).await?;
    diff::policies::audit::compare(&upstream, &engram, is_whole)
}
