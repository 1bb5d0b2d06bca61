//! The table at the end of a run: what each stage passed and failed, and the sum.

use std::time::Duration;

use anyhow::Result;

use super::count::Count;
use super::run::StageOutcome;

/// How much of a failure's line the end repeats.
const FAILURE_CHARS_MAX: usize = 200;

/// The stages so far.
#[derive(Default)]
pub(crate) struct StageReport {
    rows: Vec<(&'static str, StageOutcome)>,
    total: Count,
}

impl StageReport {
    /// A stage whose tests were counted.
    pub(crate) fn add(&mut self, name: &'static str, outcome: Result<StageOutcome>) {
        let outcome = outcome.unwrap_or_else(|error| {
            println!("{name}: {error:#}");
            let count = Count { passed: 0, failed: 1 };
            StageOutcome { count, took: Duration::ZERO, failures: vec![format!("{error:#}")] }
        });
        self.total += outcome.count;
        self.rows.push((name, outcome));
    }

    /// A stage that is one check.
    pub(crate) fn check(&mut self, name: &'static str, run: impl FnOnce() -> Result<bool>) {
        let started = std::time::Instant::now();
        let outcome = run();
        println!("{name}: {}", if matches!(outcome, Ok(true)) { "ok" } else { "failed" });
        let count = |passed: bool| Count { passed: passed.into(), failed: (!passed).into() };
        self.add(
            name,
            outcome.map(|passed| StageOutcome {
                count: count(passed),
                took: started.elapsed(),
                failures: Vec::new(),
            }),
        );
    }

    /// A stage that tests nothing, but without which later ones cannot run.
    pub(crate) fn step(&mut self, name: &'static str, outcome: Result<bool>) -> bool {
        let done = matches!(outcome, Ok(true));
        if !done {
            self.check(name, || outcome);
        }
        done
    }

    /// Prints the table; `true` when nothing failed.
    pub(crate) fn print(&self, took: Duration) -> bool {
        println!("\n{:<28} {:>8} {:>8} {:>8}", "stage", "passed", "failed", "seconds");
        for (name, StageOutcome { count, took, .. }) in &self.rows {
            let seconds = took.as_secs();
            println!("{name:<28} {:>8} {:>8} {seconds:>8}", count.passed, count.failed);
        }
        for (name, outcome) in &self.rows {
            for line in &outcome.failures {
                println!("{name}: {}", line.chars().take(FAILURE_CHARS_MAX).collect::<String>());
            }
        }
        let Count { passed, failed } = self.total;
        let seconds = took.as_secs();
        println!("{} min {} s\n{passed} tests passed, {failed} failed", seconds / 60, seconds % 60);
        failed == 0
    }
}
