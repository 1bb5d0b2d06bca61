//! The checks that only read the Rust source.

use std::path::Path;

use super::report::StageReport;
use super::run::run_program;

/// Checks the formatting, the repository's own rules and clippy's lints. Stops at the first
/// failure, and returns whether all passed.
pub(crate) fn source(root: &Path, report: &mut StageReport) -> bool {
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--", "-D", "warnings"];
    report.check("formatting", || run_program(root, "cargo", &["fmt", "--all", "--check"]))
        && report.check("tidy", || crate::tidy::run(root))
        && report.check("clippy", || run_program(root, "cargo", &clippy))
}
