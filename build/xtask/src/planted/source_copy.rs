//! Maintains and builds a copy of the source with the bugs planted.
//!
//! Invariants: unchanged files keep their modification time, so that cargo recompiles little. The
//! copy uses the product's build directory and shares its third-party crates. Its own crates have a
//! different version, which keeps the two builds apart, and its binaries go to a separate
//! directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use walkdir::WalkDir;

use super::bug::{PlantedBug, plant};
use crate::stages::{OPTIMISED_SIMULATION, command_for};

/// The top-level directories that contain no source.
const NOT_SOURCE: &[&str] = &["target", "bin", "dist", "engram-dev"];
/// Cargo's configuration directory. It is copied only if the copy is outside the repository,
/// because cargo also reads parent directories.
const CONFIGURATION: &str = ".cargo";

/// A copy of the source tree with all bugs planted.
pub(crate) struct SourceCopy {
    folder: PathBuf,
    /// The product's build directory.
    target: PathBuf,
    /// The directory for the copy's binaries.
    programs: PathBuf,
}

impl SourceCopy {
    /// Brings the copy up to date.
    pub(crate) fn create(root: &Path, target: &Path, bugs: &[PlantedBug]) -> Result<Self> {
        let folder = target.join("planted/source");
        let mut changed = plant(root, bugs)?;
        for (file, renamed) in [
            ("Cargo.toml", rewrite_manifest as fn(&str) -> String),
            ("Cargo.lock", rewrite_lock_file),
        ] {
            let text = std::fs::read_to_string(root.join(file)).context(file)?;
            changed.insert(file.to_owned(), renamed(&text));
        }
        let files = source_files(root, !folder.starts_with(root))?;
        for file in &files {
            update(root, &folder, file, &changed)?;
        }
        remove_others(&folder, &files)?;
        let programs = target.join("planted/programs");
        Ok(Self { folder, target: target.to_owned(), programs })
    }

    /// Builds a program, with every bug in it and none switched on.
    pub(crate) fn build(&self, program: &str) -> Result<()> {
        let mut command = command_for("cargo");
        // Naming one small test gives every dependency the features that it has in `cargo test`.
        command.args(["build", "--quiet", "--locked", "--workspace", "--test", "wire"]);
        command.args(["--bin", program]).current_dir(&self.folder);
        if program == "engram-sim" {
            command.arg(OPTIMISED_SIMULATION);
        }
        command.env("CARGO_BUILD_BUILD_DIR", &self.target).env("CARGO_TARGET_DIR", &self.programs);
        let status = command.status().context("running cargo")?;
        ensure!(status.success(), "the planted source does not compile");
        Ok(())
    }

    /// Returns the path of a program that was built.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.programs.join("debug").join(name)
    }
}

/// The version of the copy's crates.
const VERSION: &str = "version = \"0.0.0-planted\"";

/// Rewrites the workspace manifest to use the copy's version.
fn rewrite_manifest(text: &str) -> String {
    let is_version = |line: &str| line.starts_with("version = ");
    let renamed = text.lines().map(|line| if is_version(line) { VERSION } else { line });
    renamed.flat_map(|line| [line, "\n"]).collect()
}

/// Rewrites the lock file to use the copy's version for all local packages.
fn rewrite_lock_file(text: &str) -> String {
    let package = |text: &str| match text.contains("\nsource = ") {
        true => text.to_owned(),
        false => rewrite_manifest(text).trim_end_matches('\n').to_owned(),
    };
    // Leave the first section alone, because it holds the version of the lock file format.
    let mut packages = text.split("\n\n");
    let head = packages.next().unwrap_or_default().to_owned();
    let renamed = std::iter::once(head).chain(packages.map(package));
    format!("{}\n", renamed.collect::<Vec<_>>().join("\n\n").trim_end_matches('\n'))
}

/// Returns the relative paths of all source files.
fn source_files(root: &Path, with_configuration: bool) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let walk = WalkDir::new(root).into_iter().filter_entry(|entry| {
        let name = entry.file_name().to_string_lossy();
        let is_wanted = name == CONFIGURATION && with_configuration;
        let is_left_out = entry.depth() == 1 && NOT_SOURCE.contains(&name.as_ref());
        entry.depth() == 0 || is_wanted || !(name.starts_with('.') || is_left_out)
    });
    for entry in walk {
        let entry = entry.context("walking the source")?;
        if entry.file_type().is_file() {
            files.insert(entry.path().strip_prefix(root).unwrap_or(entry.path()).to_owned());
        }
    }
    Ok(files)
}

/// Writes a file of the copy, unless it is already up to date.
fn update(
    root: &Path,
    folder: &Path,
    file: &Path,
    changed: &BTreeMap<String, String>,
) -> Result<()> {
    let wanted = match changed.get(&file.display().to_string()) {
        Some(text) => text.clone().into_bytes(),
        None => std::fs::read(root.join(file)).with_context(|| file.display().to_string())?,
    };
    let path = folder.join(file);
    if std::fs::read(&path).ok().as_ref() == Some(&wanted) {
        return Ok(());
    }
    let parent = path.parent().context("a file lies in a folder")?;
    std::fs::create_dir_all(parent).with_context(|| parent.display().to_string())?;
    std::fs::write(&path, wanted).with_context(|| path.display().to_string())
}

/// Removes files from the copy that are not in the source.
fn remove_others(folder: &Path, files: &BTreeSet<PathBuf>) -> Result<()> {
    for entry in WalkDir::new(folder) {
        let entry = entry.context("walking the copy")?;
        let path = entry.path();
        let is_known = path.strip_prefix(folder).is_ok_and(|file| files.contains(file));
        if entry.file_type().is_file() && !is_known {
            std::fs::remove_file(path).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_workspace_crates_get_the_planted_version() {
        let manifest =
            "[workspace.package]\nversion = \"0.1.0\"\n[workspace.dependencies]\nurl = \"2\"\n";
        assert_eq!(rewrite_manifest(manifest), manifest.replace("version = \"0.1.0\"", VERSION));
        let foreign = "[[package]]\nname = \"url\"\nversion = \"2.0.0\"\nsource = \"registry\"\n";
        let own =
            "[[package]]\nname = \"engram\"\nversion = \"0.1.0\"\ndependencies = [\n \"url\",\n]\n";
        let lock = |own: &str| format!("# Made by cargo.\nversion = 4\n\n{own}\n{foreign}");
        assert_eq!(
            rewrite_lock_file(&lock(own)),
            lock(&own.replace("version = \"0.1.0\"", VERSION))
        );
    }

    #[test]
    fn unchanged_files_keep_their_modification_time() {
        let (source, copy) = (tempfile::tempdir(), tempfile::tempdir());
        let (source, copy) = (source.expect("a folder"), copy.expect("a folder"));
        std::fs::write(source.path().join("a"), "1").expect("written");
        std::fs::write(source.path().join("b"), "1").expect("written");
        let refresh = |changed: &BTreeMap<String, String>| {
            let files = source_files(source.path(), true).expect("there are some");
            for file in &files {
                update(source.path(), copy.path(), file, changed).expect("written");
            }
            remove_others(copy.path(), &files).expect("removed");
        };
        refresh(&BTreeMap::new());
        let time = |name| copy.path().join(name).metadata().and_then(|it| it.modified()).ok();
        let before = time("a");
        std::fs::remove_file(source.path().join("b")).expect("removed");
        refresh(&BTreeMap::new());
        assert_eq!((time("a"), time("b")), (before, None));
        refresh(&BTreeMap::from([("a".to_owned(), "2".to_owned())]));
        assert_eq!(std::fs::read_to_string(copy.path().join("a")).expect("there"), "2");
    }
}
