//! Reads counts of tests from the summary lines of nextest, libtest and the suites.

use std::ops::AddAssign;

/// Numbers of tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    /// Tests that passed.
    pub(crate) passed: u64,
    /// Tests that failed.
    pub(crate) failed: u64,
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

/// Parses the test count in a line; `None` if the line has no count.
pub(crate) fn parse_count(line: &str) -> Option<Count> {
    if let Some(counts) = line.strip_prefix("     Summary [") {
        // nextest counts failures, timeouts and tests that could not start separately.
        let passed = number_before(counts, "passed")?;
        return Some(Count { passed, failed: number_before(counts, "test")?.checked_sub(passed)? });
    }
    let counts = line
        .strip_prefix("test result: ")
        .and_then(|rest| rest.split_once(". "))
        .or_else(|| line.strip_prefix("suite ").and_then(|rest| rest.split_once(": ")))?
        .1;
    Some(Count {
        passed: number_before(counts, "passed")?,
        failed: number_before(counts, "failed")?,
    })
}

fn number_before(text: &str, word: &str) -> Option<u64> {
    text.split_once(word)?.0.trim_end().rsplit([' ', '/']).next()?.parse().ok()
}

/// Returns the reason if the line reports a case or a test that was not run.
pub(crate) fn not_run_reason(line: &str) -> Option<&str> {
    let is_ignored = line.starts_with("test ") && line.contains(" ... ignored");
    line.strip_prefix("NOT RUN: ").or(is_ignored.then_some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libtest_and_suite_summary_lines_are_parsed() {
        let libtest = "test result: ok. 12 passed; 3 failed; 0 ignored; 0 measured; 2 filtered out";
        assert_eq!(parse_count(libtest), Some(Count { passed: 12, failed: 3 }));
        let suite = "suite crash rounds: 30 passed, 1 failed";
        assert_eq!(parse_count(suite), Some(Count { passed: 30, failed: 1 }));
    }

    #[test]
    fn a_test_that_nextest_stopped_or_never_started_counts_as_failed() {
        for (summary, passed, failed) in [
            ("1 test run: 1 passed, 7 skipped", 1, 0),
            ("9 tests run: 6 passed (1 slow), 1 failed, 2 timed out, 0 skipped", 6, 3),
            ("4/9 tests run: 4 passed, 0 skipped", 4, 5),
        ] {
            let line = format!("     Summary [   1.500s] {summary}");
            assert_eq!(parse_count(&line), Some(Count { passed, failed }), "{line}");
        }
    }

    #[test]
    fn lines_without_a_summary_have_no_count() {
        for line in ["", "running 12 tests", "test a_b ... ok", "suite x", "12 passed, 3 failed"] {
            assert_eq!(parse_count(line), None, "{line}");
            assert_eq!(not_run_reason(line), None, "{line}");
        }
    }
}
