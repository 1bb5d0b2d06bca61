//! What looks at the source alone: formatting, lints, documentation, the rules of this repository,
//! licences.

use std::path::Path;

use anyhow::{Result, ensure};

use super::report::StageReport;
use super::run::{plain, quiet, with_env};

/// Formatting, lints on all code, `cargo doc` and tidy.
pub(crate) fn source(root: &Path, report: &mut StageReport) {
    report.check("formatting", || plain(root, "cargo", &["fmt", "--all", "--check"]));
    report.check("tidy", || crate::tidy::run(root));
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--", "-D", "warnings"];
    report.check("lints", || plain(root, "cargo", &clippy));
    let doc = ["doc", "--workspace", "--no-deps", "--locked", "--quiet"];
    report.check("docs", || with_env(root, "cargo", &doc, "RUSTDOCFLAGS", "-D warnings"));
}

/// cargo-deny, built once into the cache; its advisories only where their database can be reached.
pub(crate) fn deny(root: &Path) -> Result<bool> {
    let home = programs::cache()?.join("cargo-deny");
    let program = home.join("bin/cargo-deny");
    if !program.exists() {
        println!("building cargo-deny, once on this machine");
        let home = home.display().to_string();
        let install = ["install", "cargo-deny", "--locked", "--quiet", "--root", &home];
        ensure!(plain(root, "cargo", &install)?, "cargo-deny did not build");
    }
    let program = program.display().to_string();
    let checks = ["check", "--hide-inclusion-graph", "bans", "licenses", "sources"];
    let passed = plain(root, &program, &checks)?;
    if quiet(root, &program, &["fetch", "db"]) {
        return Ok(passed && plain(root, &program, &["check", "--disable-fetch", "advisories"])?);
    }
    println!("the advisory database cannot be reached from here: advisories were not checked");
    Ok(passed)
}
