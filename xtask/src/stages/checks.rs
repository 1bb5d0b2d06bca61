//! The checks that only read the Rust source.

use std::path::Path;

use super::report::StageReport;
use super::run::{run_program, run_with_env};

/// Checks the formatting, the repository's own rules and clippy's lints.
pub(crate) fn source(root: &Path, report: &mut StageReport) {
    report.check("formatting", || run_program(root, "cargo", &["fmt", "--all", "--check"]));
    report.check("tidy", || crate::tidy::run(root));
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--", "-D", "warnings"];
    report.check("clippy", || run_program(root, "cargo", &clippy));
}

/// Checks the links and the markup of documentation comments.
pub(crate) fn rustdoc(root: &Path, report: &mut StageReport) {
    let doc = ["doc", "--workspace", "--no-deps", "--locked", "--quiet"];
    report.check("rustdoc", || run_with_env(root, "cargo", &doc, "RUSTDOCFLAGS", "-D warnings"));
}
