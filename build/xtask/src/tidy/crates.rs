//! The crates of the workspace, as `cargo metadata` describes them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// A crate of the workspace.
pub(super) struct Crate {
    /// The folder, from the root of the repository.
    pub(super) folder: String,
    package: String,
    description: String,
    pub(super) dependencies: Vec<Dependency>,
}

/// A direct dependency of a crate.
pub(super) struct Dependency {
    /// The name that code uses (`store::Revision`).
    pub(super) name: String,
    pub(super) package: String,
    /// The folder, unless this is a third-party crate.
    pub(super) folder: Option<String>,
    pub(super) is_for_tests: bool,
}

impl Crate {
    pub(super) fn manifest(&self) -> String {
        format!("{}/Cargo.toml", self.folder)
    }
}

/// Returns the crates of the workspace at `root`, sorted by folder.
pub(super) fn read(root: &Path) -> Result<Vec<Crate>> {
    let metadata = run_cargo_metadata(root)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let prefix = text(&metadata["workspace_root"]) + "/";
    let folder = |path: &Value| {
        Some(path.as_str()?.strip_prefix(&prefix)?.trim_end_matches("/Cargo.toml").to_owned())
    };
    let mut crates = Vec::new();
    for package in metadata["packages"].as_array().context("cargo metadata has no packages")? {
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        let dependencies = dependencies.map(|it| Dependency {
            name: it["rename"].as_str().map_or_else(|| text(&it["name"]), str::to_owned),
            package: text(&it["name"]),
            folder: folder(&it["path"]),
            is_for_tests: it["kind"] == "dev",
        });
        crates.push(Crate {
            folder: folder(&package["manifest_path"]).context("a crate is outside the tree")?,
            package: text(&package["name"]),
            description: text(&package["description"]),
            dependencies: dependencies.collect(),
        });
    }
    crates.sort_by(|one, other| one.folder.cmp(&other.folder));
    Ok(crates)
}

fn run_cargo_metadata(root: &Path) -> Result<Value> {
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

/// Returns the folder of the crate that a source file belongs to. A build script belongs to none.
pub(super) fn folder_of(path: &str) -> &str {
    let ends = ["/src/", "/tests/", "/examples/", "/benches/"].map(|part| path.find(part));
    &path[..ends.into_iter().flatten().min().unwrap_or(0)]
}

/// Renders the table of crates for `docs/ARCHITECTURE.md`.
pub(super) fn table(crates: &[Crate]) -> String {
    let mut table = String::from("| folder | crate | purpose |\n|---|---|---|\n");
    for Crate { folder, package, description, .. } in crates {
        let mut uses = crates.iter().flat_map(|it| &it.dependencies);
        let name = uses.find(|it| it.package == *package).map_or(package, |it| &it.name);
        table += &format!("| `{folder}/` | `{name}` | {description} |\n");
    }
    table
}
