//! Checks the dependencies in `cargo metadata` against the tables in [`super::crates`].
//!
//! Only direct dependencies are checked.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::crates::{CRATES, Crate, crate_named};
use super::{Findings, Rule};

const API_CLIENTS: &[&str] = &["controller_runtime", "scheduler", "simulated_nodes", "controllers"];

/// The third-party crates that shape the design, with the crates that hide them from all others.
const OWNERS: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("openraft-rt", &["raft"]),
    ("rocksdb", &["store_rocks"]),
    ("bincode", &["store", "raft"]),
    ("object_store", &["archive"]),
    ("kube", API_CLIENTS),
    ("k8s-openapi", API_CLIENTS),
];

/// How a dependency is declared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DependencyKind {
    Normal,
    Build,
    Test,
}

/// Checks the members of the workspace at `root`.
pub(crate) fn check(root: &Path, findings: &mut Findings) -> Result<()> {
    let metadata = metadata(root)?;
    let packages = metadata["packages"].as_array().context("cargo metadata has no packages")?;
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let manifest = package["manifest_path"].as_str().unwrap_or_default();
        let place = Path::new(manifest).strip_prefix(root).unwrap_or(Path::new(manifest));
        let place = place.display().to_string();
        let Some(krate) = crate_named(name) else {
            let message =
                format!("`{name}` is not a known crate: add it to build/xtask/src/tidy/crates.rs");
            findings.add(Rule::Dependency, &place, 0, message);
            continue;
        };
        if Path::new(&place).parent() != Some(Path::new(krate.folder)) {
            let message = format!("the crate {} lives in {}", krate.name, krate.folder);
            findings.add(Rule::Dependency, &place, 0, message);
        }
        check_lints(manifest, &place, findings)?;
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let kind = match dependency["kind"].as_str() {
                Some("dev") => DependencyKind::Test,
                Some("build") => DependencyKind::Build,
                _ => DependencyKind::Normal,
            };
            let uses = dependency["name"].as_str().unwrap_or_default();
            check_dependency(krate, uses, kind, &place, findings);
        }
    }
    check_workspace_dependencies(root, packages, findings)
}

/// Reports the entries of `[workspace.dependencies]` that no crate uses.
fn check_workspace_dependencies(
    root: &Path,
    packages: &[Value],
    findings: &mut Findings,
) -> Result<()> {
    let dependencies = packages.iter().filter_map(|it| it["dependencies"].as_array()).flatten();
    let used: Vec<&str> =
        dependencies.filter_map(|it| it["rename"].as_str().or(it["name"].as_str())).collect();
    let manifest = std::fs::read_to_string(root.join("Cargo.toml")).context("Cargo.toml")?;
    let lines = manifest.lines().zip(1..);
    let table = lines.skip_while(|(line, _)| *line != "[workspace.dependencies]").skip(1);
    for (line, number) in table.take_while(|(line, _)| !line.starts_with('[')) {
        let Some((name, _)) = line.split_once(" = ") else { continue };
        if line.starts_with(char::is_alphabetic) && !used.contains(&name) {
            let message = format!("no crate uses `{name}`: remove it");
            findings.add(Rule::UnusedDependency, "Cargo.toml", number, message);
        }
    }
    Ok(())
}

fn metadata(root: &Path) -> Result<Value> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root)
        .output()
        .context("running cargo metadata")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo metadata failed: {stderr}");
    serde_json::from_slice(&output.stdout).context("reading cargo metadata")
}

fn check_dependency(
    krate: &Crate,
    uses: &str,
    kind: DependencyKind,
    place: &str,
    findings: &mut Findings,
) {
    if let Some(other) = crate_named(uses) {
        let in_tests = kind == DependencyKind::Test && krate.tests_use.contains(&other.name);
        if other.name != krate.name && !krate.uses.contains(&other.name) && !in_tests {
            let message = format!("{} may not use {}", krate.name, other.name);
            findings.add(Rule::Dependency, place, 0, message);
        }
        return;
    }
    if let Some((_, owners)) = OWNERS.iter().find(|(name, _)| *name == uses)
        && !owners.contains(&krate.name)
    {
        let message = format!("{} may not use `{uses}`; its owners: {owners:?}", krate.name);
        findings.add(Rule::Owner, place, 0, message);
    }
}

/// Reports a crate that leaves out `[lints] workspace = true`: the shared lints would not check it.
fn check_lints(manifest: &str, place: &str, findings: &mut Findings) -> Result<()> {
    let text = std::fs::read_to_string(manifest).with_context(|| place.to_owned())?;
    let mut lines = text.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    if lines.next() != Some("workspace = true") {
        findings.add(Rule::Lints, place, 0, "does not inherit the workspace lints");
    }
    Ok(())
}

/// Renders the table of crates and their dependencies for `docs/ARCHITECTURE.md`.
pub(crate) fn table() -> String {
    let mut table = String::from("| crate | folder | what it is | may use |\n|---|---|---|---|\n");
    for krate in CRATES {
        let uses = if krate.uses.is_empty() { "–".to_owned() } else { krate.uses.join(", ") };
        table += &format!("| {} | `{}/` | {} | {uses} |\n", krate.name, krate.folder, krate.is);
    }
    table
}

/// Renders the table of third-party crates and their owners for `docs/ARCHITECTURE.md`.
pub(crate) fn owners() -> String {
    let mut table = String::from("| third-party crate | may be used by |\n|---|---|\n");
    for (name, crates) in OWNERS {
        table += &format!("| `{name}` | {} |\n", crates.join(", "));
    }
    table
}
