//! Checks the manifests: the owners of third-party crates, unused dependencies, and the lints.

use std::path::Path;

use anyhow::{Context, Result};

use super::crates::Crate;
use super::layers::API_CLIENTS;
use super::{Findings, Rule};

/// The third-party crates that shape the design, with the crates that hide them from all others.
const OWNERS: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("openraft-rt", &["raft"]),
    ("rocksdb", &["store/rocks"]),
    ("bincode", &["store", "raft"]),
    ("object_store", &["store/archive"]),
    ("kube", API_CLIENTS),
    ("k8s-openapi", API_CLIENTS),
];

/// Checks the members of the workspace at `root`.
pub(super) fn check(root: &Path, crates: &[Crate], findings: &mut Findings) -> Result<()> {
    for krate in crates {
        check_lints(root, &krate.manifest(), findings)?;
        for (name, owners) in OWNERS {
            let is_used = krate.dependencies.iter().any(|it| it.package == *name);
            if is_used && !owners.contains(&krate.folder.as_str()) {
                let message = format!("only {} may use `{name}`", owners.join(", "));
                findings.add(Rule::Owner, &krate.manifest(), 0, message);
            }
        }
    }
    check_workspace_dependencies(root, crates, findings)
}

/// Reports the entries of `[workspace.dependencies]` that no crate uses.
fn check_workspace_dependencies(
    root: &Path,
    crates: &[Crate],
    findings: &mut Findings,
) -> Result<()> {
    let dependencies = crates.iter().flat_map(|it| &it.dependencies);
    let used: Vec<&str> = dependencies.map(|it| it.name.as_str()).collect();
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

/// Reports a crate that leaves out `[lints] workspace = true`: the shared lints would not check it.
fn check_lints(root: &Path, place: &str, findings: &mut Findings) -> Result<()> {
    let text = std::fs::read_to_string(root.join(place)).with_context(|| place.to_owned())?;
    let mut lines = text.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    if lines.next() != Some("workspace = true") {
        findings.add(Rule::Lints, place, 0, "does not inherit the workspace lints");
    }
    Ok(())
}

/// Renders the table of third-party crates and their owners for `docs/ARCHITECTURE.md`.
pub(crate) fn owners() -> String {
    let mut table = String::from("| third-party crate | may be used by |\n|---|---|\n");
    for (name, crates) in OWNERS {
        table += &format!("| `{name}` | `{}` |\n", crates.join("`, `"));
    }
    table
}
