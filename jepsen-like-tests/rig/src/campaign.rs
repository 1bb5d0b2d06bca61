//! Runs a series of seeds. A campaign is a long series that is run in slices, and keeps its
//! progress in a file between them.
//!
//! Invariant: a seed is due for a repetition from its start until it passes, so a slice that hangs
//! or is killed loses no seed. Must not know: what a seed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

/// The seeds that one command runs.
#[derive(Debug, Clone, Default)]
pub struct SliceLimits {
    /// The first seed. A campaign that has begun continues with its own next seed instead.
    pub first_seed: u64,
    /// The greatest number of seeds to start.
    pub seeds_max: Option<u64>,
    /// The time after which no further seed starts.
    pub time_max: Option<Duration>,
    /// Whether no further seed starts after a failure.
    pub until_found: bool,
    /// The file with the progress of the campaign, if the seeds belong to one.
    pub campaign: Option<PathBuf>,
}

/// The progress of one command's seeds.
#[derive(Debug)]
pub struct Slice {
    limits: SliceLimits,
    campaign: Campaign,
    /// The unresolved seeds of earlier slices that this slice has not started yet.
    to_repeat: BTreeSet<u64>,
    began: Instant,
    /// The number of seeds that have started.
    pub started: u64,
    /// The number of seeds that have passed.
    pub passed: u64,
    /// The number of seeds that have failed.
    pub failed: u64,
}

impl Slice {
    /// Begins a slice, and reads the file of its campaign if that exists.
    pub fn begin(limits: SliceLimits) -> Result<Self> {
        let mut campaign = Campaign { next_seed: limits.first_seed, ..Campaign::default() };
        if let Some(path) = &limits.campaign {
            let context = || format!("cannot read the campaign in {}", path.display());
            let text = durable::read_if_present(path).with_context(context)?;
            campaign.read(&text.unwrap_or_default()).with_context(context)?;
        }
        let to_repeat = campaign.unresolved.clone();
        let began = Instant::now();
        Ok(Self { limits, campaign, to_repeat, began, started: 0, passed: 0, failed: 0 })
    }

    /// Returns the seed to run next, or `None` if the slice is over. The seeds that have failed or
    /// were interrupted in earlier slices come first.
    pub fn take_seed(&mut self) -> Option<u64> {
        let is_over = self.limits.seeds_max.is_some_and(|max| self.started >= max)
            || self.limits.time_max.is_some_and(|max| self.began.elapsed() >= max)
            || (self.limits.until_found && self.failed > 0);
        if is_over {
            return None;
        }
        self.started += 1;
        Some(self.to_repeat.pop_first().unwrap_or_else(|| self.campaign.take_new_seed()))
    }

    /// Records that a seed has passed, with the rare states that it has reached.
    pub fn record_pass(
        &mut self,
        seed: u64,
        reached: impl IntoIterator<Item: Display>,
    ) -> Result<()> {
        self.passed += 1;
        self.campaign.unresolved.remove(&seed);
        for state in reached {
            let runs = self.campaign.reached.entry(state.to_string()).or_default();
            *runs = runs.saturating_add(1);
        }
        self.save()
    }

    /// Records that a seed has failed. The next slice repeats that seed.
    pub fn record_failure(&mut self) -> Result<()> {
        self.failed += 1;
        self.save()
    }

    /// Ends the slice, and returns the reasons why its campaign has not passed: the seeds that are
    /// due for a repetition, and the `required` states that no seed has reached. Seeds that belong
    /// to no campaign need not reach any state.
    pub fn finish(&mut self, required: impl IntoIterator<Item: Display>) -> Result<Vec<String>> {
        if self.limits.campaign.is_none() {
            return Ok(Vec::new());
        }
        self.campaign.slices.push([self.began.elapsed().as_secs(), self.passed, self.failed]);
        self.save()?;
        let Campaign { unresolved, reached, .. } = &self.campaign;
        let seeds = unresolved.iter().map(|seed| format!("the seed {seed} has not passed"));
        let states = required.into_iter().map(|state| state.to_string());
        let missed = states.filter(|state| reached.get(state).is_none_or(|runs| *runs == 0));
        Ok(seeds.chain(missed.map(|state| format!("no run has reached {state}"))).collect())
    }

    fn save(&self) -> Result<()> {
        let Some(path) = &self.limits.campaign else { return Ok(()) };
        durable::replace(path, &self.to_string())
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Writes the progress of the campaign, as its file has it.
impl Display for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Campaign { next_seed, unresolved, reached, slices } = &self.campaign;
        writeln!(f, "next {next_seed}")?;
        unresolved.iter().try_for_each(|seed| writeln!(f, "repeat {seed}"))?;
        reached.iter().try_for_each(|(state, runs)| writeln!(f, "reached {state} {runs}"))?;
        slices.iter().try_for_each(|[seconds, passed, failed]| {
            writeln!(f, "slice {seconds} s {passed} passed {failed} failed")
        })
    }
}

/// The state that is kept between the slices.
#[derive(Debug, Default)]
struct Campaign {
    next_seed: u64,
    /// The seeds that have failed, or have not finished.
    unresolved: BTreeSet<u64>,
    /// The number of passed runs that reached each rare state, by the name of the state.
    reached: BTreeMap<String, u64>,
    /// The seconds, the passed seeds and the failed seeds of each finished slice.
    slices: Vec<[u64; 3]>,
}

impl Campaign {
    fn take_new_seed(&mut self) -> u64 {
        let seed = self.next_seed;
        self.next_seed = seed.wrapping_add(1);
        self.unresolved.insert(seed);
        seed
    }

    fn read(&mut self, text: &str) -> Result<()> {
        for (index, line) in text.lines().enumerate() {
            self.read_line(line).with_context(|| format!("line {}", index + 1))?;
        }
        Ok(())
    }

    fn read_line(&mut self, line: &str) -> Result<()> {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["next", seed] => self.next_seed = seed.parse()?,
            ["repeat", seed] => drop(self.unresolved.insert(seed.parse()?)),
            ["reached", ref words @ .., runs] => {
                self.reached.insert(words.join(" "), runs.parse()?);
            }
            ["slice", seconds, "s", passed, "passed", failed, "failed"] => {
                self.slices.push([seconds.parse()?, passed.parse()?, failed.parse()?]);
            }
            _ => bail!("expected a line that starts with `next`, `repeat`, `reached` or `slice`"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATES: [&str; 2] = ["fault at a vote", "fault-at-purge"];

    #[test]
    fn campaign_repeats_failed_and_interrupted_seeds_first_and_requires_the_rare_states() {
        let folder = tempfile::tempdir().unwrap();
        let campaign = Some(folder.path().join("campaign"));
        let limits = SliceLimits { first_seed: 7, campaign, ..SliceLimits::default() };
        let mut killed = Slice::begin(limits.clone()).unwrap();
        assert_eq!([(); 3].map(|()| killed.take_seed().unwrap()), [7, 8, 9]);
        killed.record_failure().unwrap();
        killed.record_pass(8, [STATES[0]]).unwrap();

        let mut resumed = Slice::begin(limits.clone()).unwrap();
        assert_eq!([(); 3].map(|()| resumed.take_seed().unwrap()), [7, 9, 10]);
        resumed.record_pass(9, [""; 0]).unwrap();
        resumed.record_pass(10, [""; 0]).unwrap();
        let failures = ["the seed 7 has not passed", "no run has reached fault-at-purge"];
        assert_eq!(resumed.finish(STATES).unwrap(), failures);

        let mut last = Slice::begin(limits).unwrap();
        assert_eq!(last.take_seed(), Some(7));
        last.record_pass(7, [STATES[1]]).unwrap();
        assert_eq!(last.finish(STATES).unwrap(), [""; 0]);
        assert_eq!(last.campaign.slices.iter().map(|slice| slice[1]).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn slice_ends_at_each_of_its_limits() {
        let count_failing_seeds = |limits| {
            let mut slice = Slice::begin(SliceLimits { seeds_max: Some(3), ..limits }).unwrap();
            while slice.take_seed().is_some() {
                slice.record_failure().unwrap();
            }
            slice.failed
        };
        let none = SliceLimits::default;
        assert_eq!(count_failing_seeds(none()), 3);
        assert_eq!(count_failing_seeds(SliceLimits { until_found: true, ..none() }), 1);
        let time_max = Some(Duration::ZERO);
        assert_eq!(count_failing_seeds(SliceLimits { time_max, ..none() }), 0);
    }

    #[test]
    fn file_that_is_no_campaign_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes");
        std::fs::write(&path, "next 4\nnext seed\n").unwrap();
        let limits = SliceLimits { campaign: Some(path), ..SliceLimits::default() };
        assert!(format!("{:#}", Slice::begin(limits).unwrap_err()).contains("line 2"));
    }
}
