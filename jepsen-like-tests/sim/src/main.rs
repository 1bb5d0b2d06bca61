//! The command line of the simulation: runs seeds, and reports the failing seeds and how to repeat
//! them.
//!
//! This file handles only threads, files and terminal output; the library implements the runs.
#![expect(clippy::print_stdout, reason = "a command-line program prints its results")]

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use clap::Parser;
use engram_sim::{Campaign, Canary, FeatureOverrides, RunOutcome, Settings, run};
use parking_lot::Mutex;
use tokio::time::Instant;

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
    /// Returns the greatest number of seeds to run.
    fn count(&self) -> u64 {
        let usual = if self.seed.is_some() { 1 } else { SEEDS };
        self.seeds.unwrap_or(if self.campaign.is_some() { u64::MAX } else { usual })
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

/// The progress of this invocation, which all threads share.
struct SliceProgress<'a> {
    arguments: &'a SimArguments,
    campaign: Campaign,
    began: Instant,
    started: u64,
    passed: u64,
    failed: u64,
}

impl SliceProgress<'_> {
    /// Returns the next seed and whether to run it twice, or `None` if the slice is over.
    fn take_seed(&mut self) -> Option<(u64, bool)> {
        let arguments = self.arguments;
        let minutes = self.began.elapsed().as_secs() / 60;
        let is_over = self.started >= arguments.count()
            || (arguments.until_found && self.failed > 0)
            || (arguments.campaign.is_some() && minutes >= arguments.minutes);
        self.started += 1;
        (!is_over).then(|| (self.campaign.take_seed(), self.started <= arguments.twice))
    }

    fn record(&mut self, outcome: &RunOutcome) -> Result<()> {
        match outcome.findings.is_empty() {
            true => self.passed += 1,
            false => self.failed += 1,
        }
        self.campaign.record(outcome);
        print(self.arguments, outcome);
        let done = self.passed + self.failed;
        let total = self.arguments.count();
        if done.is_multiple_of(10) && done < total {
            let of_total = if total == u64::MAX { String::new() } else { format!(" of {total}") };
            println!("{done}{of_total} seeds, {} failed", self.failed);
        }
        let Some(path) = &self.arguments.campaign else { return Ok(()) };
        durable::replace(path, &self.campaign.to_string())
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

fn main() -> Result<ExitCode> {
    let arguments = &SimArguments::parse();
    let mut campaign = Campaign::new(arguments.seed.unwrap_or(1));
    if let Some(path) = &arguments.campaign {
        let context = || format!("cannot read the campaign in {}", path.display());
        if let Some(text) = durable::read_if_present(path).with_context(context)? {
            campaign = text.parse::<Campaign>().with_context(context)?;
        }
    }
    let began = Instant::now();
    let progress =
        Mutex::new(SliceProgress { arguments, campaign, began, started: 0, passed: 0, failed: 0 });
    std::thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| run_seeds(arguments, &progress));
        let threads = Vec::from_iter((0..arguments.threads.clamp(1, 64)).map(spawn));
        threads
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a run has panicked"))?)
    })?;
    let SliceProgress { campaign, passed, failed, .. } = progress.into_inner();
    if arguments.campaign.is_some() || arguments.verbose {
        print!("{campaign}");
    }
    let failures = if arguments.campaign.is_some() { campaign.failures() } else { Vec::new() };
    failures.iter().for_each(|failure| println!("the campaign fails: {failure}"));
    println!("suite sim: {passed} passed, {failed} failed");
    Ok(if failed == 0 && failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_seeds(arguments: &SimArguments, progress: &Mutex<SliceProgress<'_>>) -> Result<()> {
    loop {
        let Some((seed, twice)) = progress.lock().take_seed() else { return Ok(()) };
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
        progress.lock().record(&outcome)?;
    }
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
