//! The command line of the simulation: runs seeds, and reports the failing seeds and how to repeat
//! them.
//!
//! This file handles only threads and terminal output; the library implements the runs.
#![expect(clippy::print_stdout, reason = "a command-line program prints its results")]

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

use clap::Parser;
use engram_sim::{Canary, RunOutcome, Settings, run};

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
}

/// The value of `--twice` that selects all seeds (`u64::MAX`).
const ALL: &str = "18446744073709551615";

/// The default number of seeds.
const SEEDS: u64 = 50;

impl SimArguments {
    fn seeds(&self) -> std::ops::Range<u64> {
        let first = self.seed.unwrap_or(1);
        let count = self.seeds.unwrap_or(if self.seed.is_some() { 1 } else { SEEDS });
        first..first.saturating_add(count)
    }

    fn replay(&self, seed: u64) -> String {
        let canary = self.canary.map_or_else(String::new, |canary| format!(" --canary {canary}"));
        let sim = "cargo run -p engram-sim --";
        format!("{sim} --seed {seed}{canary} --trace")
    }
}

fn main() -> ExitCode {
    let arguments = SimArguments::parse();
    let seeds = arguments.seeds();
    let next = AtomicU64::new(seeds.start);
    let total = seeds.end - seeds.start;
    let (mut passed, mut failed) = (0, 0);
    std::thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for _ in 0..arguments.threads.clamp(1, 64) {
            let (sender, next, arguments, end) = (sender.clone(), &next, &arguments, seeds.end);
            scope.spawn(move || {
                while let Some(seed) = take(next, end) {
                    let ended = sender.send(one(arguments, seed));
                    ended.expect("the printing thread waits for all of them");
                }
            });
        }
        drop(sender);
        for outcome in outcomes {
            match outcome.findings.is_empty() {
                true => passed += 1,
                false => failed += 1,
            }
            if failed > 0 && arguments.until_found {
                next.store(seeds.end, Ordering::Relaxed);
            }
            print(&arguments, &outcome);
            let done = passed + failed;
            if done % 10 == 0 && done < total {
                println!("{done} of {total} seeds, {failed} failed");
            }
        }
    });
    println!("suite sim: {passed} passed, {failed} failed");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn take(next: &AtomicU64, end: u64) -> Option<u64> {
    let seed = next.fetch_add(1, Ordering::Relaxed);
    (seed < end).then_some(seed)
}

fn one(arguments: &SimArguments, seed: u64) -> RunOutcome {
    let twice = seed - arguments.seeds().start < arguments.twice;
    let keep_trace = arguments.trace || twice;
    let settings = Settings { seed, canary: arguments.canary, keep_trace };
    let mut outcome = run(settings);
    if twice && let Some(difference) = engram_sim::first_difference(&outcome, &run(settings)) {
        outcome.findings.push(difference);
    }
    outcome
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
        let (hash, count) = (outcome.trace.hash(), outcome.trace.count());
        println!(
            "seed {seed}: {completed} of {operations} operations completed, {entries} entries, \
             {revisions} revisions, {terms} terms, {} leases of which {} expired, \
             trace {hash:016x} of {count} lines",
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
