//! Reads counts of tests from libtest's `test result:` lines and from the `suite` lines of suites.

use std::ops::AddAssign;

/// Numbers of tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    /// Tests that passed.
    pub(crate) passed: u64,
    /// Tests that failed.
    pub(crate) failed: u64,
    /// Tests that libtest left out because of `--skip`.
    pub(crate) filtered_out: u64,
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.filtered_out += other.filtered_out;
    }
}

/// Parses the test count in a line; `None` if the line has no count.
pub(crate) fn parse_count(line: &str) -> Option<Count> {
    let counts = line
        .strip_prefix("test result: ")
        .and_then(|rest| rest.split_once(". "))
        .or_else(|| line.strip_prefix("suite ").and_then(|rest| rest.split_once(": ")))?
        .1;
    let before = |word: &str| {
        let at = counts.find(word)?;
        counts[..at].trim_end().rsplit([' ', ';', ',']).next()?.parse().ok()
    };
    let filtered_out = before("filtered out").unwrap_or(0);
    Some(Count { passed: before("passed")?, failed: before("failed")?, filtered_out })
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
        assert_eq!(parse_count(libtest), Some(Count { passed: 12, failed: 3, filtered_out: 2 }));
        let suite = "suite crash rounds: 30 passed, 1 failed";
        assert_eq!(parse_count(suite), Some(Count { passed: 30, failed: 1, filtered_out: 0 }));
    }

    #[test]
    fn lines_without_a_summary_have_no_count() {
        for line in ["", "running 12 tests", "test a_b ... ok", "suite x", "12 passed, 3 failed"] {
            assert_eq!(parse_count(line), None, "{line}");
            assert_eq!(not_run_reason(line), None, "{line}");
        }
    }
}
