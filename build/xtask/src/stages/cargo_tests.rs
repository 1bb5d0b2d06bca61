//! Runs Rust tests, including each test marked `#[ignore = "needs …"]` whose needs are met.
//!
//! Invariant: every test is counted once, as passed, failed or not run.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::needs::{Availability, Provider};
use super::run::{self, Stage, StageOutcome};

/// The test target that starts Engram's binary. `make check` leaves it out.
const BINARY_TESTS: &str = "binary";
/// The minimum number of test threads. Tests of the binary mostly wait for timers, so two threads
/// would leave the machine idle.
const THREADS_MIN: usize = 4;
const TIME_LIMIT: Duration = Duration::from_mins(40);

/// A set of test targets with its own row in the report.
#[derive(Clone, Copy)]
pub(crate) enum TestGroup {
    /// Unit tests, and integration tests that do not start Engram's binary.
    InProcess,
    /// The examples in documentation comments.
    Documentation,
    /// The tests that start Engram's binary.
    Binary,
}

impl TestGroup {
    /// Returns the name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::InProcess => "unit and in-process tests",
            Self::Documentation => "documentation tests",
            Self::Binary => "tests of the binary",
        }
    }

    /// Builds and runs the group.
    pub(crate) fn run(self, root: &Path, provider: &mut Provider) -> Result<StageOutcome> {
        let mut cargo = vec!["test", "--workspace", "--locked", "--no-fail-fast"];
        let targets = self.targets(root)?;
        cargo.extend(targets.iter().map(String::as_str));
        let conditional = match self {
            Self::Documentation => Vec::new(),
            Self::InProcess | Self::Binary => list_conditional_tests(root, &cargo)?,
        };
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = format!("--test-threads={}", processors.max(THREADS_MIN));
        cargo.extend(["--", &threads]);
        if !conditional.is_empty() {
            cargo.extend(["--include-ignored", "--exact"]);
        }
        let mut skipped = StageOutcome::default();
        for (name, needs) in &conditional {
            match provider.provide(needs) {
                Availability::Present => continue,
                Availability::Missing(reason) => skipped.not_run.push(reason),
                Availability::Failed(reason) => skipped.fail(reason),
            }
            cargo.extend(["--skip", name]);
        }
        let mut stage = Stage::new(self.name(), Path::new("cargo"), &cargo);
        stage.limit = TIME_LIMIT;
        let mut outcome = run::run_counted(root, &stage)?;
        // `--skip` also hides a test of the same name in another crate.
        let skipped_count = skipped.not_run.len() as u64 + skipped.count.failed;
        if outcome.count.failed == 0 && outcome.count.filtered_out != skipped_count {
            outcome.fail("a skipped test has the same name as another test".to_owned());
        }
        outcome.count += skipped.count;
        outcome.not_run.extend(skipped.not_run);
        outcome.failures.extend(skipped.failures);
        Ok(outcome)
    }

    /// Returns cargo's flags that select the group.
    fn targets(self, root: &Path) -> Result<Vec<String>> {
        match self {
            Self::Documentation => return Ok(vec!["--doc".to_owned()]),
            Self::Binary => return Ok(vec![format!("--test={BINARY_TESTS}")]),
            Self::InProcess => {}
        }
        let json =
            run::capture_output(root, "cargo", &["metadata", "--no-deps", "--format-version=1"])?;
        let metadata: serde_json::Value = serde_json::from_slice(&json)?;
        let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
        let targets = packages.iter().filter_map(|package| package["targets"].as_array()).flatten();
        let tests = targets.filter(|it| it["test"] == true && it["name"] != BINARY_TESTS);
        let flags = tests.filter_map(|it| {
            let kind = it["kind"][0].as_str().filter(|kind| ["test", "example"].contains(kind))?;
            Some(format!("--{kind}={}", it["name"].as_str()?))
        });
        Ok(["--lib", "--bins"].map(str::to_owned).into_iter().chain(flags).collect())
    }
}

/// Builds the tests, and returns the name and the needs of each ignored test.
fn list_conditional_tests(root: &Path, cargo: &[&str]) -> Result<Vec<(String, String)>> {
    let libtest = |flags: &[&str]| {
        let output =
            run::capture_output(root, "cargo", &[cargo, &["--quiet", "--"], flags].concat())?;
        anyhow::Ok(String::from_utf8_lossy(&output).into_owned())
    };
    let list = libtest(&["--list", "--ignored"])?;
    let names: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    // libtest prints the reason only when an ignored test is selected.
    let results = libtest(&[&["--format=pretty", "--exact"], &names[..]].concat())?;
    let tests: Vec<_> = results.lines().filter_map(parse_conditional_test).collect();
    ensure!(tests.len() == names.len(), "an ignored test lacks a reason of the form \"needs …\"");
    Ok(tests)
}

fn parse_conditional_test(line: &str) -> Option<(String, String)> {
    let (name, needs) = line.strip_prefix("test ")?.split_once(" ... ignored, needs ")?;
    Some((name.trim_end_matches(" - should panic").to_owned(), needs.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_needs_of_an_ignored_test_are_read_from_its_reason() {
        let parsed = parse_conditional_test("test pods::run ... ignored, needs etcd, kubectl");
        assert_eq!(parsed, Some(("pods::run".to_owned(), "etcd, kubectl".to_owned())));
        assert_eq!(parse_conditional_test("test pods::run ... ignored, slow"), None);
        assert_eq!(parse_conditional_test("test pods::run ... ok"), None);
    }
}
