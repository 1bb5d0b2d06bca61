//! Tests that the data written by released versions, and their public names, keep working.
//!
//! Each release has a folder in `tests/released`. If `RECORD_VERSION` and `RECORD_BINARY` are set,
//! each test first records its part of that folder from that binary. The README there has details.

mod following;
mod kubernetes;
mod names;
mod samples;
mod store;

use std::path::{Path, PathBuf};

use crate::support::*;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
/// The only release whose folder holds just its public names and the data of a single member.
const FIRST_VERSION: &str = "0.1.0";

/// The folder of one released version.
struct Release {
    version: String,
}

impl Release {
    fn all() -> Vec<Self> {
        let entries = std::fs::read_dir(FOLDER).expect("the folder of releases").flatten();
        let folders = entries.filter(|entry| entry.path().is_dir());
        let versions = folders.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let all: Vec<Self> = versions.map(|version| Release { version }).collect();
        assert!(all.len() >= 2, "releases are missing in {FOLDER}");
        all
    }

    fn all_but_first() -> impl Iterator<Item = Self> {
        Self::all().into_iter().filter(|release| release.version != FIRST_VERSION)
    }

    /// Returns the releases that have a file, of which there must be at least one.
    fn all_with(file: &str) -> Vec<Self> {
        let mut all = Self::all();
        all.retain(|release| Path::new(&release.path(file)).exists());
        assert!(!all.is_empty(), "no release has {file}");
        all
    }

    /// Returns the release that the environment variables select for recording, and its binary.
    fn to_record() -> Option<(Self, PathBuf)> {
        let release = Release { version: std::env::var("RECORD_VERSION").ok()? };
        let binary = PathBuf::from(std::env::var_os("RECORD_BINARY").expect("RECORD_BINARY"));
        assert!(binary.is_absolute(), "RECORD_BINARY must be an absolute path");
        std::fs::create_dir_all(release.path("")).expect("created");
        Some((release, binary))
    }

    fn path(&self, file: &str) -> String {
        format!("{FOLDER}/{}/{file}", self.version)
    }

    /// Returns the lines of a file, which must not be empty.
    fn read(&self, file: &str) -> Vec<String> {
        let path = self.path(file);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        assert!(!text.is_empty(), "{path} is empty");
        text.lines().map(str::to_owned).collect()
    }

    fn write(&self, file: &str, lines: &[String]) {
        std::fs::write(self.path(file), lines.join("\n") + "\n").expect("written");
    }

    /// Unpacks an archive into a new temporary folder.
    async fn unpack(&self, archive: &str) -> tempfile::TempDir {
        let folder = temporary_folder();
        run_in(folder.path(), Path::new("tar"), &["-xzf", &self.path(archive)]).await;
        folder
    }

    /// Packs directories of a folder, without the diagnostic logs, which name local paths, and
    /// without the certificates, which expire. Engram issues new ones for the keys that it finds.
    async fn pack(&self, archive: &str, folder: &Path, directories: &[&str]) {
        let options = "--sparse --hole-detection=raw --sort=name --owner=0 --group=0 \
                       --numeric-owner --mtime=@0 --exclude=LOG --exclude=LOG.* --exclude=n?.log \
                       --exclude=kubernetes.log --exclude=*.crt --exclude=*kubeconfig -czf";
        let path = self.path(archive);
        let args = options.split(' ').chain([path.as_str()]).chain(directories.iter().copied());
        run_in(folder, Path::new("tar"), &args.collect::<Vec<_>>()).await;
    }
}

fn temporary_folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

/// Runs a program in a folder, expects success, and returns its standard output.
async fn run_in(folder: &Path, program: &Path, args: &[&str]) -> String {
    let (code, out, error) = run_to_end(command(program, args).current_dir(folder)).await;
    assert_eq!(code, 0, "{} {args:?}: {error}", program.display());
    out
}
