//! Checks the structure and style of the repository. It runs as `cargo xtask tidy` and as a test of
//! this crate.
//!
//! Invariant: for every [`Rule`], a test shows that a seeded violation fails. The checks write
//! nothing and read only the directory that they are given, so tests can run them on their own
//! trees.

mod bans;
mod code;
mod crates;
mod cycles;
mod dependencies;
pub(crate) mod documents;
mod field_names;
mod kinds;
mod layers;
mod skips;
mod text;
pub(crate) mod wrap;

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};
use walkdir::WalkDir;

/// A rule that tidy enforces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    /// A crate depends on a workspace crate that it may not use, or there are too many folders.
    Layer,
    /// A crate uses a third-party crate that it does not own.
    Owner,
    /// The workspace declares a dependency that no crate uses.
    UnusedDependency,
    /// A crate does not inherit the workspace's lints.
    Lints,
    /// A file is too long.
    FileLength,
    /// A function is too long.
    FunctionLength,
    /// A line is too wide.
    LineWidth,
    /// A Rust file has no `//!` header.
    Header,
    /// Modules of a crate import each other in a cycle.
    ModuleCycle,
    /// A public function returns a `String` as its error.
    StringError,
    /// The clock is read outside the files that are allowed to read it.
    Clock,
    /// Unseeded randomness is used outside the file that is allowed to use it.
    Randomness,
    /// The environment is read by a crate of the store.
    Environment,
    /// The disk is accessed outside the files that are allowed to access it.
    Disk,
    /// A pure crate names a runtime, threads or the network.
    Purity,
    /// The store uses a default-hashed collection.
    DefaultHash,
    /// A crate exits the process.
    Exit,
    /// bincode is used outside a `codec` module.
    Codec,
    /// A Kubernetes kind is named or used outside the `resources` directory.
    KindName,
    /// A rule of the API server reads a field that no Kubernetes type has.
    FieldName,
    /// `unwrap()` is called outside tests.
    Unwrap,
    /// A test passes by panicking.
    WeakTest,
    /// A test is skipped in another way than by `#[ignore = "needs …"]`.
    Skip,
    /// A marker of unfinished work or debugging code was left in the source.
    LeftOver,
    /// A generated document is out of date.
    Generated,
    /// A document has a broken link, or is missing from the summary.
    Document,
    /// A file cannot be parsed.
    Unreadable,
}

/// A violation of one rule at one location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    /// The rule that is violated.
    pub(crate) rule: Rule,
    /// The location as `path` or `path:line`, relative to the repository root.
    pub(crate) place: String,
    /// A description of the problem and how to fix it.
    pub(crate) message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {:?}: {}", self.place, self.rule, self.message)
    }
}

/// The results of checking a source tree.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The violations, which make the check fail.
    pub(crate) violations: Vec<Violation>,
    /// The warnings, which are printed but do not fail the check.
    pub(crate) warnings: Vec<String>,
    /// How many files were read.
    pub(crate) files: usize,
}

impl Findings {
    /// Adds a violation at a line (counted from 1; 0 is the whole file).
    pub(crate) fn add(&mut self, rule: Rule, path: &str, line: usize, message: impl Into<String>) {
        let place = if line == 0 { path.to_owned() } else { format!("{path}:{line}") };
        self.violations.push(Violation { rule, place, message: message.into() });
    }
}

/// Checks the whole tree and prints the findings. Returns `Ok(true)` if there are no violations.
pub(crate) fn run(root: &Path) -> Result<bool> {
    let findings = check(root)?;
    for warning in &findings.warnings {
        println!("tidy: warning: {warning}");
    }
    for violation in &findings.violations {
        println!("tidy: {violation}");
    }
    println!("tidy: {} files, {} violations", findings.files, findings.violations.len());
    Ok(findings.violations.is_empty())
}

/// Checks the whole tree.
///
/// *Errors*: the tree cannot be read, or `cargo metadata` fails.
pub(crate) fn check(root: &Path) -> Result<Findings> {
    let mut findings = check_files(root)?;
    let crates = crates::read(root)?;
    layers::check(&crates, &mut findings);
    dependencies::check(root, &crates, &mut findings)?;
    documents::check(root, &crates, &mut findings)?;
    findings.violations.sort();
    Ok(findings)
}

/// Checks the source files.
fn check_files(root: &Path) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut imports = cycles::ModuleImports::default();
    let needs = skips::KnownNeeds::read(root)?;
    let sources = sources(root)?;
    layers::check_folders(&sources, &mut findings);
    for (path, text) in sources {
        findings.files += 1;
        text::check(&path, &text, &mut findings);
        if path.ends_with(".rs") {
            code::check(&path, &text, &needs, &mut imports, &mut findings);
        }
    }
    imports.check(&mut findings);
    Ok(findings)
}

/// Returns the relative path and text of every source file, in a fixed order.
pub(crate) fn sources(root: &Path) -> Result<Vec<(String, String)>> {
    const KINDS: &[&str] = &["rs", "go", "sh", "md", "toml", "proto"];
    const OUTPUT_DIRECTORIES: &[&str] = &["target", "bin", "dist", "engram-dev"];
    let mut sources = Vec::new();
    let walk = WalkDir::new(root).sort_by_file_name().into_iter().filter_entry(|entry| {
        let name = entry.file_name().to_string_lossy();
        let hidden = name.starts_with('.');
        entry.depth() == 0
            || !(hidden || entry.depth() == 1 && OUTPUT_DIRECTORIES.contains(&name.as_ref()))
    });
    for entry in walk {
        let entry = entry.context("walking the tree")?;
        let kind = entry.path().extension().and_then(|kind| kind.to_str()).unwrap_or_default();
        if !entry.file_type().is_file() || !KINDS.contains(&kind) {
            continue;
        }
        let path = entry.path().strip_prefix(root).unwrap_or(entry.path());
        let bytes = std::fs::read(entry.path()).with_context(|| path.display().to_string())?;
        sources.push((path.display().to_string(), String::from_utf8_lossy(&bytes).into_owned()));
    }
    Ok(sources)
}
