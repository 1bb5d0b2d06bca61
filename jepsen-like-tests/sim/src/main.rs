//! The command line of the simulation: runs seeds, and reports the failing seeds and how to repeat
//! them.
//!
//! This file handles only threads and terminal output; the library implements the runs.
#![expect(clippy::print_stdout, reason = "a command-line program prints its results")]

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Parser, ValueEnum as _};
use engram_sim::{Canary, FeatureOverrides, RareState, RunOutcome, Settings, run};
use parking_lot::Mutex;
use rig::campaign::{Slice, SliceLimits};

/// Simulates a cluster under faults in a single deterministic process.
#[derive(Debug, Parser)]
#[command(name = "engram-sim", version)]
struct SimArguments {
    /// The first seed. Without --seeds, only this seed is run.
    #[arg(long)]
    seed: Option<u64>,
    /// How many seeds to run, one after the other from the first.
    #[arg(long)]
    seeds: Option<u64>,
    /// Print the full trace of each run.
    #[arg(long)]
    trace: bool,
    /// Run the first N seeds twice (all if N is omitted), and check that the traces match.
    #[arg(long, num_args = 0..=1, default_value_t = 0, default_missing_value = ALL)]
    twice: u64,
    /// Print a summary for every seed, not only for failing seeds.
    #[arg(long)]
    verbose: bool,
    /// Plant a bug: the run should fail.
    #[arg(long)]
    canary: Option<Canary>,
    /// Stop starting new seeds after the first failure.
    #[arg(long)]
    until_found: bool,
    /// The number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Run a slice of the campaign whose progress is in this file. --seed begins a new campaign
    /// at that seed if the file does not exist.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["canary", "with", "without", "only"])]
    campaign: Option<PathBuf>,
    /// The time after which a slice of a campaign starts no further seed.
    #[arg(long, default_value_t = 20, requires = "campaign")]
    minutes: u64,
    #[command(flatten)]
    features: FeatureOverrides,
}

/// The value of `--twice` that selects all seeds (`u64::MAX`).
const ALL: &str = "18446744073709551615";

/// The default number of seeds.
const SEEDS: u64 = 50;

impl SimArguments {
    fn limits(&self) -> SliceLimits {
        let usual = if self.seed.is_some() { 1 } else { SEEDS };
        let is_campaign = self.campaign.is_some();
        SliceLimits {
            first_seed: self.seed.unwrap_or(1),
            seeds_max: self.seeds.or((!is_campaign).then_some(usual)),
            time_max: is_campaign.then(|| Duration::from_secs(self.minutes.saturating_mul(60))),
            until_found: self.until_found,
            campaign: self.campaign.clone(),
            program: None,
        }
    }

    fn replay(&self, seed: u64) -> String {
        let mut line = format!("cargo run -p engram-sim -- --seed {seed}");
        line.extend(self.canary.map(|canary| format!(" --canary {canary}")));
        if self.features != FeatureOverrides::default() {
            let features = Vec::from_iter(self.features.draw(seed).iter().map(ToString::to_string));
            line += &format!(" --only {}", features.join(","));
        }
        line + " --trace"
    }
}

fn main() -> Result<ExitCode> {
    let arguments = &SimArguments::parse();
    let slice = Mutex::new(Slice::begin(arguments.limits())?);
    std::thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| run_seeds(arguments, &slice));
        let threads = Vec::from_iter((0..arguments.threads.clamp(1, 64)).map(spawn));
        threads
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a run has panicked"))?)
    })?;
    let mut slice = slice.into_inner();
    let failures = slice.finish(RareState::value_variants())?;
    if arguments.campaign.is_some() || arguments.verbose {
        print!("{slice}");
    }
    failures.iter().for_each(|failure| println!("the campaign fails: {failure}"));
    println!("suite sim: {} passed, {} failed", slice.passed, slice.failed);
    let has_passed = slice.passed > 0 && slice.failed == 0 && failures.is_empty();
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_seeds(arguments: &SimArguments, slice: &Mutex<Slice>) -> Result<()> {
    let take_seed = || {
        let mut slice = slice.lock();
        Some((slice.take_seed()?, slice.started <= arguments.twice))
    };
    while let Some((seed, twice)) = take_seed() {
        let settings = Settings {
            seed,
            canary: arguments.canary,
            keep_trace: arguments.trace || twice,
            features: arguments.features.clone(),
        };
        let mut outcome = run(&settings);
        if twice && let Some(difference) = engram_sim::first_difference(&outcome, &run(&settings)) {
            outcome.findings.push(difference);
        }
        record(arguments, &mut slice.lock(), &outcome)?;
    }
    Ok(())
}

fn record(arguments: &SimArguments, slice: &mut Slice, outcome: &RunOutcome) -> Result<()> {
    print(arguments, outcome);
    match outcome.findings.is_empty() {
        true => slice.record_pass(outcome.seed, outcome.reached.keys())?,
        false => slice.record_failure(outcome.seed)?,
    }
    let done = slice.passed + slice.failed;
    if done.is_multiple_of(10) {
        println!("{done} seeds, {} failed", slice.failed);
    }
    Ok(())
}

fn print(arguments: &SimArguments, outcome: &RunOutcome) {
    if arguments.trace {
        for line in outcome.trace.lines() {
            println!("{line}");
        }
    }
    let seed = outcome.seed;
    if arguments.verbose || !outcome.findings.is_empty() {
        let RunOutcome { operations, completed, entries, revisions, terms, leases, .. } = outcome;
        let checked: u64 = outcome.checked_rpcs.values().sum();
        let (hash, count) = (outcome.trace.hash(), outcome.trace.count());
        println!(
            "seed {seed}: {completed} of {operations} operations completed, {entries} entries, \
             {revisions} revisions, {terms} terms, {} leases of which {} expired, \
             trace {hash:016x} of {count} lines, {checked} responses checked",
            leases.0, leases.1
        );
    }
    for finding in &outcome.findings {
        println!("  {finding}");
    }
    if !outcome.findings.is_empty() {
        println!("  plan: {}\n  again: {}", outcome.plan, arguments.replay(seed));
    }
}
