//! Runs Rust tests in nextest's queue, including each test marked `#[ignore = "needs …"]` whose
//! needs are met.
//!
//! Invariant: every test is counted once, as passed, failed or not run.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::needs::{Availability, Provider};
use super::run::{self, Stage, StageOutcome};

/// The script that runs nextest on the workspace.
pub(super) const NEXTEST: &str = "build/nextest.sh";
const TIME_LIMIT: Duration = Duration::from_mins(45);

/// A set of tests with its own row in the report.
pub(crate) struct TestGroup {
    /// The name in the report.
    pub(crate) name: &'static str,
    /// The filter expression of nextest that selects the tests.
    filter: &'static str,
}

/// The tests that compare generated files with their sources.
pub(crate) const GENERATED: TestGroup =
    TestGroup { name: "generated files", filter: "test(generated_page_)" };
/// All other tests.
pub(crate) const ALL: TestGroup =
    TestGroup { name: "Rust tests", filter: "not test(generated_page_)" };
/// The tests of `make check`, which do not start Engram's binary.
pub(crate) const IN_PROCESS: TestGroup =
    TestGroup { name: "unit and in-process tests", filter: "not binary_id(engram::binary)" };

/// A test that is marked `#[ignore = "needs …"]`.
struct ConditionalTest {
    /// The filter expression that selects only this test.
    filter: String,
    needs: String,
}

impl TestGroup {
    /// Builds and runs the group.
    pub(crate) fn run(&self, root: &Path, provider: &mut Provider) -> Result<StageOutcome> {
        let mut skipped = StageOutcome::default();
        let mut filter = format!("({})", self.filter);
        for test in self.list_conditional_tests(root)? {
            match provider.provide(&test.needs) {
                Availability::Present => continue,
                Availability::Missing(reason) => skipped.not_run.push(reason),
                Availability::Failed(reason) => skipped.fail(reason),
            }
            filter += &format!(" - ({})", test.filter);
        }
        let arguments = ["run", "--run-ignored=all", "-E", &filter];
        let mut stage = Stage::new(self.name, &root.join(NEXTEST), &arguments);
        stage.limit = TIME_LIMIT;
        let mut outcome = run::run_counted(root, &stage)?;
        outcome.count += skipped.count;
        outcome.not_run.extend(skipped.not_run);
        outcome.failures.extend(skipped.failures);
        Ok(outcome)
    }

    /// Builds the tests, and returns the ignored tests of the group.
    fn list_conditional_tests(&self, root: &Path) -> Result<Vec<ConditionalTest>> {
        let nextest = root.join(NEXTEST).display().to_string();
        let arguments = ["list", "--message-format=json", "--run-ignored=only", "-E", self.filter];
        let list: Value =
            serde_json::from_slice(&run::capture_output(root, &nextest, &arguments)?)?;
        let mut tests = Vec::new();
        for (id, executable) in list["rust-suites"].as_object().context("nextest lists nothing")? {
            let cases = executable["testcases"].as_object().into_iter().flatten();
            let selected = cases.filter(|(_, case)| case["filter-match"]["status"] == "matches");
            let names: Vec<&str> = selected.map(|(name, _)| name.as_str()).collect();
            if names.is_empty() {
                continue;
            }
            // Only libtest knows the reason, and prints it when an ignored test is selected.
            let path = executable["binary-path"].as_str().context("nextest names no executable")?;
            let arguments = [&["--format=pretty", "--exact"], &names[..]].concat();
            let output = String::from_utf8(run::capture_output(root, path, &arguments)?)?;
            let reasons: Vec<_> = output.lines().filter_map(parse_conditional_test).collect();
            ensure!(reasons.len() == names.len(), "an ignored test of {id} lacks \"needs …\"");
            tests.extend(reasons.into_iter().map(|(name, needs)| ConditionalTest {
                filter: format!("binary_id(={id}) & test(={name})"),
                needs,
            }));
        }
        Ok(tests)
    }
}

/// Returns the stage for the examples in documentation comments, which nextest does not run.
pub(crate) fn documentation_stage(root: &Path) -> Stage {
    let arguments =
        ["cargo", "test", "--workspace", "--locked", "--no-fail-fast", "--doc", "--quiet"];
    let mut stage = Stage::new("documentation tests", &root.join(run::LINTED), &arguments);
    stage.limit = TIME_LIMIT;
    stage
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
