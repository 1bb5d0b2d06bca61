//! Provides the programs and machine features that tests and suites name as their needs.
//!
//! Invariant: with `CI=true`, a program that the tier should have fetched and did not is a failure,
//! never a reason to skip.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, bail};

use super::Tier;
use super::run::{capture_output, command_for};
use crate::machine::FEATURES;

/// The exit status of `build/fetch.sh` when the machine lacks a toolchain or a permission.
const TOOLCHAIN_MISSING: i32 = 3;

/// Whether a need is met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    /// The test can run.
    Present,
    /// The test is reported as not run, with this reason.
    Missing(String),
    /// The test is reported as failed, with this reason.
    Failed(String),
}

/// Fetches each program at most once in a run.
pub(crate) struct Provider {
    script: PathBuf,
    tier: Tier,
    is_ci: bool,
    /// For each row of the fetch table, whether `make test` fetches it.
    rows: BTreeMap<String, bool>,
    known: BTreeMap<String, Availability>,
}

impl Provider {
    /// Reads the table of `build/fetch.sh`.
    pub(crate) fn new(root: &Path, tier: Tier) -> Result<Self> {
        let script = root.join("build/fetch.sh");
        let table = capture_output(root, &script.display().to_string(), &["--list"])?;
        let parse_row = |line: &str| {
            let mut cells = line.split('\t');
            Some((cells.next()?.to_owned(), cells.next()? == "test"))
        };
        let rows = String::from_utf8_lossy(&table).lines().filter_map(parse_row).collect();
        let is_ci = std::env::var("CI").is_ok_and(|value| value == "true");
        Ok(Self { script, tier, is_ci, rows, known: BTreeMap::new() })
    }

    /// Starts to fetch the programs of `make test`, in the CPU time that compiling leaves.
    ///
    /// The output is dropped: [`Provider::provide`] repeats a fetch that has failed, and shows why.
    pub(crate) fn prefetch(&self) -> Result<Child> {
        let names = self.rows.iter().filter(|(_, in_test)| **in_test).map(|(name, _)| name);
        // `timeout` stops its whole process group when xtask exits after a failed check.
        let mut command = command_for("setpriv");
        command.args(["--pdeathsig", "TERM", "--", "timeout", "0", "nice"]).arg(&self.script);
        command.args(names).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().context("running build/fetch.sh")
    }

    /// Provides each need in a comma-separated list, and stops at the first that cannot be met.
    pub(crate) fn provide(&mut self, needs: &str) -> Availability {
        for name in needs.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if !self.known.contains_key(name) {
                let failed = |error| Availability::Failed(format!("{error:#}"));
                self.known.insert(name.to_owned(), self.provide_one(name).unwrap_or_else(failed));
            }
            if self.known[name] != Availability::Present {
                return self.known[name].clone();
            }
        }
        Availability::Present
    }

    fn provide_one(&self, name: &str) -> Result<Availability> {
        if let Some(feature) = FEATURES.iter().find(|feature| feature.name == name) {
            let missing = || Availability::Missing(feature.missing.to_owned());
            return Ok(if (feature.is_present)() { Availability::Present } else { missing() });
        }
        let is_in_test = *self.rows.get(name).with_context(|| format!("unknown need {name:?}"))?;
        let missing = |command| Availability::Missing(format!("needs {name}; {command}"));
        match self.tier {
            Tier::Check if is_in_test => Ok(missing("`make test` runs it")),
            Tier::Check => Ok(missing("`make long` runs it")),
            Tier::Test if !is_in_test => {
                let check = command_for(&self.script).args(["--check", name]).output()?;
                let is_present = check.status.success();
                Ok(if is_present { Availability::Present } else { missing("`make long` gets it") })
            }
            Tier::Test | Tier::Long | Tier::Release => self.fetch(name),
        }
    }

    fn fetch(&self, name: &str) -> Result<Availability> {
        println!("providing {name}");
        let output = command_for(&self.script).arg(name).stdin(Stdio::null()).output()?;
        if output.status.success() {
            return Ok(Availability::Present);
        }
        let log = String::from_utf8_lossy(&output.stderr);
        print!("{}{log}", String::from_utf8_lossy(&output.stdout));
        let reason = log.lines().last().unwrap_or_default();
        if output.status.code() != Some(TOOLCHAIN_MISSING) || self.is_ci {
            bail!("{name} could not be fetched: {reason}");
        }
        Ok(Availability::Missing(reason.to_owned()))
    }
}

#[cfg(test)]
impl Provider {
    /// Returns a provider whose script is `sh`, so that each row is a shell script of that path.
    pub(super) fn for_tests(tier: Tier, is_ci: bool, rows: &[(&str, bool)]) -> Self {
        let rows = rows.iter().map(|&(name, in_test)| (name.to_owned(), in_test)).collect();
        Self { script: "sh".into(), tier, is_ci, rows, known: BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{Failed, Missing, Present};
    use super::*;

    /// Provides one program whose fetch script exits with the given status.
    fn provide(tier: Tier, is_ci: bool, is_in_test: bool, status: i32) -> Availability {
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, format!("echo no JDK >&2; exit {status}")).unwrap();
        let name = script.path().to_str().unwrap();
        Provider::for_tests(tier, is_ci, &[(name, is_in_test)]).provide(name)
    }

    #[test]
    fn a_missing_toolchain_skips_locally_and_fails_in_ci() {
        assert_eq!(provide(Tier::Test, false, true, 3), Missing("no JDK".to_owned()));
        assert!(matches!(provide(Tier::Test, true, true, 3), Failed(it) if it.ends_with("no JDK")));
    }

    #[test]
    fn a_fetch_that_fails_is_a_failure_everywhere() {
        assert!(matches!(provide(Tier::Test, false, true, 1), Failed(_)));
        assert_eq!(provide(Tier::Test, true, true, 0), Present);
    }

    #[test]
    fn a_tier_does_not_fetch_the_programs_of_a_longer_tier() {
        assert!(matches!(provide(Tier::Check, true, true, 0), Missing(_)));
        assert!(matches!(provide(Tier::Test, true, false, 0), Missing(_)));
        assert_eq!(provide(Tier::Long, true, false, 0), Present);
    }

    #[test]
    fn an_unknown_need_is_a_failure() {
        let availability = Provider::for_tests(Tier::Test, false, &[]).provide("kubectI");
        assert!(matches!(availability, Failed(_)));
    }
}
