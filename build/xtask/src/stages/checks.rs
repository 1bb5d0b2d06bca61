//! The checks that only read the Rust source.

use std::path::Path;

use anyhow::Result;

use super::report::StageReport;
use super::run::{run_program, run_with_env};

/// Checks the formatting, the repository's own rules and clippy's lints. Stops at the first
/// failure, and returns whether all passed.
pub(crate) fn source(root: &Path, report: &mut StageReport) -> bool {
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--", "-D", "warnings"];
    report.check("formatting", || run_program(root, "cargo", &["fmt", "--all", "--check"]))
        && report.check("tidy", || crate::tidy::run(root))
        && report.check("clippy", || run_program(root, "cargo", &clippy))
}

/// Checks the links and the markup of documentation comments, with the lowest CPU priority.
pub(crate) fn rustdoc(root: &Path) -> Result<bool> {
    // With `--examples`, dependencies get the features that they have for clippy, so cargo does not
    // check them again. The programs that have no library of their name must then be listed.
    let command = "-n 19 cargo doc --workspace --no-deps --locked --quiet --lib --examples \
                   --bin engram --bin engram-kubernetes --bin xtask";
    let arguments: Vec<&str> = command.split(' ').collect();
    run_with_env(root, "nice", &arguments, "RUSTDOCFLAGS", "-D warnings")
}
