//! Remembers which suites of `make long` have passed, so that the next run resumes after them.
//!
//! Invariant: a result is reused only for the same source files and the same binary, and only until
//! a run that includes it has passed as a whole.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::run::StageOutcome;

/// The folders in the repository's root that hold no source.
const OUTPUT_FOLDERS: [&str; 5] = [".git", "target", "bin", "dist", "engram-dev"];

/// The stages that have passed.
pub(crate) struct Progress {
    path: PathBuf,
    fingerprint: u64,
    /// For each stage, how many of its tests passed.
    passed: BTreeMap<String, u64>,
}

impl Progress {
    /// Reads the file. Results for other source files, or a damaged file, count as no results.
    pub(crate) fn load(root: &Path, path: PathBuf) -> Result<Self> {
        let fingerprint = fingerprint(root)?;
        let stored = std::fs::read(&path).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let passed = match stored {
            Some((stored, passed)) if fingerprint == stored => passed,
            Some::<(u64, _)>(_) | None => BTreeMap::new(),
        };
        Ok(Self { path, fingerprint, passed })
    }

    /// Returns the stage's earlier result, or runs the stage and records it if all of it passed.
    pub(crate) fn resume(
        &mut self,
        name: &str,
        run: impl FnOnce() -> Result<StageOutcome>,
    ) -> Result<StageOutcome> {
        if let Some(passed) = self.passed.get(name) {
            let remark = Some("passed in an earlier run; FRESH=1 repeats it".to_owned());
            let mut outcome = StageOutcome { remark, ..StageOutcome::default() };
            outcome.count.passed = *passed;
            return Ok(outcome);
        }
        let outcome = run()?;
        if outcome.count.failed == 0 && outcome.not_run.is_empty() {
            self.passed.insert(name.to_owned(), outcome.count.passed);
            self.save()?;
        }
        Ok(outcome)
    }

    /// Forgets these stages, so that the next run repeats them.
    pub(crate) fn forget(&mut self, names: &[&str]) -> Result<()> {
        self.passed.retain(|name, _| !names.contains(&name.as_str()));
        self.save()
    }

    fn save(&self) -> Result<()> {
        let json = serde_json::to_vec(&(self.fingerprint, &self.passed))?;
        std::fs::write(&self.path, json).with_context(|| self.path.display().to_string())
    }
}

/// Hashes the source files, and the binary that `ENGRAM_BIN` names.
fn fingerprint(root: &Path) -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    let is_source = |entry: &walkdir::DirEntry| {
        entry.depth() != 1 || !OUTPUT_FOLDERS.iter().any(|name| entry.file_name() == *name)
    };
    for entry in walkdir::WalkDir::new(root).sort_by_file_name().into_iter().filter_entry(is_source)
    {
        let entry = entry?;
        // The output of the run itself may be redirected into the checkout.
        let is_output = entry.path().extension().is_some_and(|it| it == "log" || it == "out");
        if entry.file_type().is_file() && !is_output {
            (entry.path(), std::fs::read(entry.path())?).hash(&mut hasher);
        }
    }
    if let Some(binary) = std::env::var_os("ENGRAM_BIN") {
        std::fs::read(root.join(binary)).context("reading ENGRAM_BIN")?.hash(&mut hasher);
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a stage as a new `make long` would, and returns whether it really ran.
    fn runs(root: &Path, name: &str, outcome: StageOutcome) -> bool {
        let mut has_run = false;
        let run = || {
            has_run = true;
            Ok(outcome)
        };
        load(root).resume(name, run).unwrap();
        has_run
    }

    fn load(root: &Path) -> Progress {
        std::fs::create_dir_all(root.join("target")).unwrap();
        Progress::load(root, root.join("target/progress.json")).unwrap()
    }

    #[test]
    fn resumed_run_repeats_only_the_stages_that_have_not_passed() {
        let root = tempfile::tempdir().unwrap();
        for is_first in [true, false] {
            assert_eq!(runs(root.path(), "passes", StageOutcome::default()), is_first);
            assert!(runs(root.path(), "fails", StageOutcome::failed("boom".to_owned())));
            assert!(runs(root.path(), "skips", StageOutcome::not_run("no Go".to_owned())));
        }
    }

    #[test]
    fn an_edit_or_a_finished_run_discards_earlier_results() {
        let root = tempfile::tempdir().unwrap();
        assert!(runs(root.path(), "passes", StageOutcome::default()));
        std::fs::write(root.path().join("lib.rs"), "edited").unwrap();
        assert!(runs(root.path(), "passes", StageOutcome::default()));
        load(root.path()).forget(&["passes"]).unwrap();
        assert!(runs(root.path(), "passes", StageOutcome::default()));
    }
}
