//! The table at the end of a run: how many tests of each stage passed, failed and were not run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::run::StageOutcome;

/// The report cuts a failure's line to this length.
const FAILURE_CHARS_MAX: usize = 200;

/// The outcomes of the stages that have run so far.
pub(crate) struct StageReport {
    started: Instant,
    rows: Vec<(&'static str, StageOutcome)>,
}

impl StageReport {
    /// Starts the clock of a run.
    pub(crate) fn start() -> Self {
        Self { started: Instant::now(), rows: Vec::new() }
    }

    /// Adds a stage. An error counts as one failure.
    pub(crate) fn add(&mut self, name: &'static str, outcome: Result<StageOutcome>) {
        let outcome = outcome.unwrap_or_else(|error| {
            println!("{name}: {error:#}");
            StageOutcome::failed(format!("{error:#}"))
        });
        self.rows.push((name, outcome));
    }

    /// Runs a stage that is one check, and returns whether it passed.
    pub(crate) fn check(&mut self, name: &'static str, run: impl FnOnce() -> Result<bool>) -> bool {
        let started = Instant::now();
        let result = run();
        let has_passed = matches!(result, Ok(true));
        println!("{name}: {}", if has_passed { "ok" } else { "failed" });
        let mut outcome = StageOutcome { took: started.elapsed(), ..StageOutcome::default() };
        (outcome.count.passed, outcome.count.failed) = (has_passed.into(), (!has_passed).into());
        self.add(name, result.map(|_| outcome));
        has_passed
    }

    /// Returns how many tests were not run.
    pub(crate) fn not_run_count(&self) -> usize {
        self.rows.iter().map(|(_, outcome)| outcome.not_run.len()).sum()
    }

    /// Returns whether one of the named stages has passed a test.
    pub(crate) fn has_run_any(&self, names: &[&str]) -> bool {
        self.rows.iter().any(|(name, outcome)| names.contains(name) && outcome.count.passed > 0)
    }

    /// Prints the table, and returns whether nothing failed.
    pub(crate) fn print(&self) -> bool {
        print!("{}", self.render(self.started.elapsed()));
        !self.has_failed()
    }

    /// Returns whether a stage has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.rows.iter().any(|(_, outcome)| outcome.count.failed > 0)
    }

    /// Renders the table. Failures come last, so that they are visible at the end of a long log.
    fn render(&self, took: Duration) -> String {
        let mut table = format!("\n{:<38} passed  failed not run seconds\n", "stage");
        let (mut passed, mut failed, mut failures) = (0, 0, String::new());
        for (name, outcome) in &self.rows {
            let StageOutcome { count, not_run, took, remark, .. } = outcome;
            let mut reasons = BTreeMap::new();
            not_run.iter().for_each(|reason| *reasons.entry(reason).or_insert(0) += 1);
            let reasons = reasons.into_iter().map(|(reason, tests)| match not_run.len() {
                1 => reason.clone(),
                _ => format!("{tests}: {reason}"),
            });
            let notes: Vec<String> = remark.iter().cloned().chain(reasons).collect();
            let notes = notes.join(&format!("\n{:71}", ""));
            let figures = [count.passed, count.failed, not_run.len() as u64, took.as_secs()];
            let figures = figures.map(|figure| format!("{figure:>8}")).concat();
            // Writing to a string cannot fail.
            let _ = writeln!(table, "{}", format!("{name:<37}{figures}  {notes}").trim_end());
            for line in &outcome.failures {
                let _ = writeln!(failures, "{name}: {line:.FAILURE_CHARS_MAX$}");
            }
            (passed, failed) = (passed + count.passed, failed + count.failed);
        }
        let (minutes, seconds) = (took.as_secs() / 60, took.as_secs() % 60);
        let not_run = self.not_run_count();
        format!(
            "{table}{failures}{minutes} min {seconds} s, {not_run} not run\n\
             {passed} tests passed, {failed} failed\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_and_skipped_suites_do_not_count_as_a_run() {
        let mut report = StageReport::start();
        report.check("build", || Ok(true));
        report.add("a", Ok(StageOutcome::not_run("it needs root".to_owned())));
        assert!(!report.has_run_any(&["a", "b"]));
        report.check("b", || Ok(true));
        assert!(report.has_run_any(&["a", "b"]));
    }

    #[test]
    fn report_lists_skipped_tests_with_their_reasons() {
        let mut report = StageReport::start();
        report.check("formatting", || Ok(true));
        report.add("console", Ok(StageOutcome::not_run("no browser".to_owned())));
        let not_run = ["no Go", "no JDK", "no Go"].map(str::to_owned).into();
        report.add("tests", Ok(StageOutcome { not_run, ..StageOutcome::failed("boom".into()) }));
        let text = report.render(Duration::from_secs(61));
        let lines = text.lines().map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
        let expected = [
            "",
            "stage passed failed not run seconds",
            "formatting 1 0 0 0",
            "console 0 0 1 0 no browser",
            "tests 0 1 3 0 2: no Go",
            "1: no JDK",
            "tests: boom",
            "1 min 1 s, 4 not run",
            "1 tests passed, 1 failed",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
    }
}
