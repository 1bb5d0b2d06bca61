//! The checks of the Rust source.

use std::path::Path;

use super::report::StageReport;
use super::run::{LINTED, run_program, step};

/// Checks the formatting, the repository's own rules and clippy's lints, whose pass also builds
/// the tests. Stops at the first failure, and returns whether all passed.
pub(crate) fn source(root: &Path, report: &mut StageReport) -> bool {
    let build = ["cargo", "build", "--workspace", "--all-targets", "--locked"];
    report.check("formatting", || run_program(root, "cargo", &["fmt", "--all", "--check"]))
        && report.check("tidy", || crate::tidy::run(root))
        && report.check("clippy and build", || step(root, LINTED, &build))
}
