//! Chooses the order of the suites in `make long`, so that short runs take turns at all of them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};

use super::count::Count;
use super::suite::Suite;

/// The time at which each suite last passed, on any version of the source, or lost its place.
pub(super) struct LastPasses {
    path: PathBuf,
    times: BTreeMap<String, SystemTime>,
}

/// The time that the suites of one run may take, in minutes.
#[derive(Clone, Copy)]
pub(super) struct TimeBudget(u64);

impl LastPasses {
    /// Reads the file. If it is missing or damaged, no suite has passed yet.
    pub(super) fn load(path: PathBuf) -> Self {
        let times = std::fs::read(&path).ok().and_then(|it| serde_json::from_slice(&it).ok());
        Self { path, times: times.unwrap_or_default() }
    }

    /// Puts first the suites that have gone longest without a pass.
    pub(super) fn sort(&self, suites: &mut [&Suite]) {
        suites.sort_by_key(|suite| self.times.get(suite.name));
    }

    /// Records a run of a suite. A suite that fails keeps its place for one more run. After a
    /// second failure it goes last, so that it cannot use up the time of every run.
    pub(super) fn record(&mut self, name: &str, count: Count, now: SystemTime) -> Result<()> {
        if count.passed + count.failed == 0 {
            return Ok(());
        }
        let failure = format!("{name} (failed)");
        let has_failed_before = self.times.remove(&failure).is_some();
        let keeps_place = count.failed > 0 && !has_failed_before;
        self.times.insert(if keeps_place { failure } else { name.to_owned() }, now);
        let json = serde_json::to_vec(&self.times)?;
        std::fs::write(&self.path, json).with_context(|| self.path.display().to_string())
    }
}

impl TimeBudget {
    pub(super) fn parse(text: &str) -> Result<Self> {
        text.parse().map(Self).with_context(|| format!("MINUTES must be a number, not {text:?}"))
    }

    /// Returns whether a suite that starts after `spent` should end in time.
    pub(super) fn fits(self, suite: &Suite, spent: Duration) -> bool {
        spent.as_secs() / 60 + suite.budget_minutes <= self.0
    }

    /// Rejects a budget with which the run would pass without a test.
    pub(super) fn check_fits_any(self, suites: &[&Suite]) -> Result<()> {
        let fits_any = suites.iter().any(|suite| self.fits(suite, Duration::ZERO));
        ensure!(fits_any, "no suite fits into MINUTES={}; see `make long PART=list`", self.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::suite::Runner;
    use super::*;

    fn suite(name: &'static str) -> Suite {
        Suite::new(name, 10, Runner::Script, "true")
    }

    #[test]
    fn suites_that_have_gone_longest_without_a_pass_run_first() {
        let folder = tempfile::tempdir().unwrap();
        let load = || LastPasses::load(folder.path().join("passes.json"));
        let runs =
            [("fails", 1, 0), ("old", 1, 0), ("recent", 1, 0), ("fails", 1, 1), ("skipped", 0, 0)];
        for (second, (name, passed, failed)) in (0..).zip(runs) {
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            load().record(name, Count { passed, failed }, now).unwrap();
        }
        let suites = ["recent", "old", "fails", "skipped", "new"].map(suite);
        let mut suites = suites.each_ref();
        load().sort(&mut suites);
        assert_eq!(suites.map(|it| it.name), ["skipped", "new", "fails", "old", "recent"]);
    }

    #[test]
    fn a_suite_that_keeps_failing_does_not_starve_the_others() {
        let folder = tempfile::tempdir().unwrap();
        let mut passes = LastPasses::load(folder.path().join("passes.json"));
        let suites = ["fails", "passes"].map(suite);
        let firsts = [0, 1, 2, 3].map(|second| {
            let mut suites = suites.each_ref();
            passes.sort(&mut suites);
            let name = suites[0].name;
            let count = Count { passed: 1, failed: (name == "fails").into() };
            passes
                .record(name, count, SystemTime::UNIX_EPOCH + Duration::from_secs(second))
                .unwrap();
            name
        });
        assert_eq!(firsts, ["fails", "fails", "passes", "fails"]);
    }

    #[test]
    fn a_suite_starts_only_if_its_budget_fits_into_the_rest_of_the_run() {
        let budget = TimeBudget::parse("30").unwrap();
        let fits = |spent| budget.fits(&suite("a"), Duration::from_mins(spent));
        assert_eq!([0, 20, 21].map(fits), [true, true, false]);
        assert!(TimeBudget(9).check_fits_any(&[&suite("a")]).is_err());
        assert!(TimeBudget::parse("2h").is_err());
    }
}
