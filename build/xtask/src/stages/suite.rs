//! One row of the table of suites, and the command that runs it in a tier.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::run::{LINTED, Stage, run_with_env, step};
use super::{Tier, target};

/// The program that runs a suite.
#[derive(Clone, Copy)]
pub(crate) enum Runner {
    /// A program that `build/binary.sh --suites` leaves in `bin/`.
    Program(&'static str),
    /// A script of the repository, named by the first argument.
    Script,
    /// The xtask binary itself.
    Xtask,
    /// A program of the workspace that is always built with debug assertions.
    TestBuild(&'static str),
}

/// A suite. Its arguments are separated by spaces.
#[derive(Clone, Copy)]
pub(crate) struct Suite {
    /// The name in the report and for `make long PART=…`.
    pub(crate) name: &'static str,
    /// The time that the whole suite is allotted on two cores.
    pub(crate) budget_minutes: u64,
    /// The programs from `build/fetch.sh` and the machine features that the suite needs, separated
    /// by commas.
    pub(crate) needs: &'static str,
    /// Whether no other suite may run at the same time.
    pub(crate) runs_alone: bool,
    /// Whether `make test` runs the suite before the Rust tests, and stops if it fails.
    pub(crate) runs_first: bool,
    runner: Runner,
    whole: &'static str,
    sample: Option<&'static str>,
    release: Option<&'static str>,
    measures_release_build: bool,
}

/// The time limit of a sample in `make test`, and the minimum time limit of any other run.
const LIMIT_MINUTES_MIN: u64 = 15;
/// A suite is stopped when it has taken this many times its budget.
const LIMIT_PER_BUDGET: u64 = 3;

impl Suite {
    /// Returns a suite that needs nothing, and that only `make long` runs.
    pub(super) const fn new(
        name: &'static str,
        budget_minutes: u64,
        runner: Runner,
        whole: &'static str,
    ) -> Self {
        Self {
            name,
            budget_minutes,
            needs: "",
            runs_alone: false,
            runs_first: false,
            runner,
            whole,
            sample: None,
            release: None,
            measures_release_build: false,
        }
    }

    /// Replaces the suite's needs.
    pub(super) const fn needs(self, needs: &'static str) -> Self {
        Self { needs, ..self }
    }

    /// Adds the suite to `make test`, with these arguments.
    pub(super) const fn sample(self, arguments: &'static str) -> Self {
        Self { sample: Some(arguments), ..self }
    }

    /// Adds the whole suite to `make test`.
    pub(super) const fn whole_in_test(self) -> Self {
        self.sample(self.whole)
    }

    /// Adds the suite to `make release-check`, with these arguments.
    pub(super) const fn in_release_with(self, arguments: &'static str) -> Self {
        Self { release: Some(arguments), ..self }
    }

    /// Adds the sample to `make release-check`, or the whole suite if it has no sample.
    pub(super) const fn in_release(self) -> Self {
        match self.sample {
            Some(sample) => self.in_release_with(sample),
            None => self.in_release_with(self.whole),
        }
    }

    /// Marks a suite that must run alone, because it measures time or opens thousands of ports.
    pub(super) const fn alone(self) -> Self {
        Self { runs_alone: true, ..self }
    }

    /// Marks a cheap check of the source.
    pub(super) const fn first(self) -> Self {
        Self { runs_first: true, ..self }
    }

    /// Marks a suite whose limits hold only for the optimised binary.
    pub(super) const fn on_release_build(self) -> Self {
        Self { measures_release_build: true, ..self }
    }

    /// Returns the suite's arguments, or `None` if the tier leaves the suite out.
    pub(crate) fn arguments_in(&self, tier: Tier) -> Option<Vec<&'static str>> {
        let arguments = match tier {
            Tier::Check => None,
            Tier::Test => self.sample,
            Tier::Long => Some(self.whole),
            Tier::Release => self.release,
        };
        Some(arguments?.split(' ').collect())
    }

    /// Builds the suite's program if necessary, and returns the stage that runs it.
    pub(crate) fn stage(&self, root: &Path, tier: Tier) -> Result<Stage> {
        let arguments = self.arguments_in(tier).context("the tier does not run this suite")?;
        let mut stage = Stage::new(self.name, &self.runner.program(root)?, &arguments);
        let budget = if tier == Tier::Test { 0 } else { self.budget_minutes };
        stage.limit = Duration::from_mins(LIMIT_MINUTES_MIN.max(budget * LIMIT_PER_BUDGET));
        stage.budget = (budget > 0).then(|| Duration::from_mins(budget));
        if self.measures_release_build && std::env::var_os("ENGRAM_BIN").is_none() {
            let folder = target(root).join("optimised");
            let script = root.join("build/binary.sh").display().to_string();
            let output = folder.display().to_string();
            let is_built = run_with_env(root, &script, &["release"], "ENGRAM_BIN_DIR", &output)?;
            ensure!(is_built, "the release build failed");
            stage.variables.push(("ENGRAM_BIN", folder.join("engram").into()));
        }
        Ok(stage)
    }
}

impl Runner {
    fn program(self, root: &Path) -> Result<PathBuf> {
        match self {
            Self::Program(name) => Ok(root.join("bin").join(name)),
            Self::Script => Ok(PathBuf::from("env")),
            // The build of the tests replaces this file, so `current_exe` names a deleted one.
            Self::Xtask => Ok(target(root).join("debug/xtask")),
            Self::TestBuild(name) => {
                // With the features of `cargo test`, cargo reuses what it compiled for the tests.
                let build =
                    ["cargo", "build", "-q", "--locked", "--workspace", "--tests", "--bin", name];
                ensure!(step(root, LINTED, &build)?, "{name} did not build");
                Ok(target(root).join("debug").join(name))
            }
        }
    }
}
