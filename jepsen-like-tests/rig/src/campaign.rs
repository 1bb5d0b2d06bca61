//! Runs a series of seeds. A campaign is a long series that is run in slices, and keeps its
//! progress in a file between them.
//!
//! Invariants: a seed is due for a repetition from its start until it passes, so a slice that hangs
//! or is killed loses no seed. A seed that has failed must pass on another build, because a race
//! can pass by luck. Must not know: what a seed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};

/// The number of slices without a failure with which a campaign ends.
const CLEAN_SLICES: usize = 3;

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
    /// The program that is tested, unless it is this one.
    pub program: Option<PathBuf>,
}

/// The progress of one command's seeds.
#[derive(Debug)]
pub struct Slice {
    limits: SliceLimits,
    campaign: Campaign,
    /// The seeds of earlier slices that this slice has not started yet.
    to_repeat: BTreeSet<u64>,
    began: Instant,
    /// The time at which the newer of the harness and the tested program was built.
    build: u64,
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
        let mut build = 0;
        if limits.campaign.is_some() {
            for program in [std::env::current_exe()?].iter().chain(&limits.program) {
                let built = std::fs::metadata(program).and_then(|it| it.modified());
                let built = built.with_context(|| format!("cannot read {}", program.display()))?;
                build = build.max(built.duration_since(UNIX_EPOCH)?.as_secs());
            }
        }
        let fixed = campaign.failed.iter().filter(|(_, failed_on)| **failed_on != build);
        let to_repeat = fixed.map(|(seed, _)| seed).chain(&campaign.unfinished).copied().collect();
        campaign.slices.push([0; 3]);
        let began = Instant::now();
        Ok(Self { limits, campaign, to_repeat, began, build, started: 0, passed: 0, failed: 0 })
    }

    /// Returns the seed to run next, or `None` if the slice is over. The seeds that were
    /// interrupted, or have failed on another build, come first.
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
        self.campaign.unfinished.remove(&seed);
        self.campaign.failed.remove(&seed);
        for state in reached {
            let runs = self.campaign.reached.entry(state.to_string()).or_default();
            *runs = runs.saturating_add(1);
        }
        self.save()
    }

    /// Records that a seed has failed. The first slice on another build repeats that seed.
    pub fn record_failure(&mut self, seed: u64) -> Result<()> {
        self.failed += 1;
        self.campaign.unfinished.remove(&seed);
        self.campaign.failed.insert(seed, self.build);
        self.save()
    }

    /// Ends the slice, and returns the reasons why its campaign has not passed: the seeds that have
    /// not, the `required` states that no seed has reached, and too few clean slices. Seeds that
    /// belong to no campaign need not reach any state.
    pub fn finish(&mut self, required: impl IntoIterator<Item: Display>) -> Result<Vec<String>> {
        if self.limits.campaign.is_none() {
            return Ok(Vec::new());
        }
        self.save()?;
        let Campaign { unfinished, failed, reached, slices, .. } = &self.campaign;
        let seeds = failed.keys().chain(unfinished);
        let mut reasons = Vec::from_iter(seeds.map(|it| format!("the seed {it} has not passed")));
        let states = required.into_iter().map(|state| state.to_string());
        let missed = states.filter(|state| reached.get(state).is_none_or(|runs| *runs == 0));
        reasons.extend(missed.map(|state| format!("no run has reached {state}")));
        let latest = slices.iter().rev().take_while(|[_, _, failed]| *failed == 0);
        let clean = latest.filter(|[_, passed, _]| *passed > 0).count();
        if clean < CLEAN_SLICES {
            reasons.push(format!("it ends with {clean} of {CLEAN_SLICES} clean slices"));
        }
        Ok(reasons)
    }

    fn save(&mut self) -> Result<()> {
        let current = self.campaign.slices.last_mut().expect("this slice was added at its start");
        *current = [self.began.elapsed().as_secs(), self.passed, self.failed];
        let Some(path) = &self.limits.campaign else { return Ok(()) };
        durable::replace(path, &self.to_string())
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Writes the progress of the campaign, as its file has it.
impl Display for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Campaign { next_seed, unfinished, failed, reached, slices } = &self.campaign;
        writeln!(f, "next {next_seed}")?;
        unfinished.iter().try_for_each(|seed| writeln!(f, "repeat {seed}"))?;
        failed.iter().try_for_each(|(seed, build)| writeln!(f, "failed {seed} on {build}"))?;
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
    /// The new seeds that have started, but have not finished.
    unfinished: BTreeSet<u64>,
    /// The seeds that have failed, each with the build on which it did.
    failed: BTreeMap<u64, u64>,
    /// The number of passed runs that reached each rare state, by the name of the state.
    reached: BTreeMap<String, u64>,
    /// The seconds, the passed seeds and the failed seeds of each slice.
    slices: Vec<[u64; 3]>,
}

impl Campaign {
    fn take_new_seed(&mut self) -> u64 {
        let seed = self.next_seed;
        self.next_seed = seed.wrapping_add(1);
        self.unfinished.insert(seed);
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
            ["repeat", seed] => drop(self.unfinished.insert(seed.parse()?)),
            ["failed", seed, "on", build] => {
                self.failed.insert(seed.parse()?, build.parse()?);
            }
            ["reached", ref words @ .., runs] => {
                self.reached.insert(words.join(" "), runs.parse()?);
            }
            ["slice", seconds, "s", passed, "passed", failed, "failed"] => {
                self.slices.push([seconds.parse()?, passed.parse()?, failed.parse()?]);
            }
            _ => bail!("expected `next`, `repeat`, `failed`, `reached` or `slice`"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATES: [&str; 2] = ["fault at a vote", "fault-at-purge"];

    /// Runs a slice in which these seeds come next and pass, and returns the campaign's gaps.
    fn pass(limits: &SliceLimits, seeds: &[u64], state: &str) -> Vec<String> {
        let mut slice = Slice::begin(limits.clone()).unwrap();
        for &seed in seeds {
            assert_eq!(slice.take_seed(), Some(seed));
            slice.record_pass(seed, [state]).unwrap();
        }
        slice.finish(STATES).unwrap()
    }

    #[test]
    fn campaign_passes_after_its_failed_seeds_pass_on_a_new_build_and_three_slices_are_clean() {
        let folder = tempfile::tempdir().unwrap();
        let program = tempfile::NamedTempFile::new().unwrap();
        let limits = SliceLimits {
            first_seed: 7,
            campaign: Some(folder.path().join("campaign")),
            program: Some(program.path().to_owned()),
            ..SliceLimits::default()
        };
        let mut killed = Slice::begin(limits.clone()).unwrap();
        assert_eq!([(); 3].map(|()| killed.take_seed().unwrap()), [7, 8, 9]);
        killed.record_failure(7).unwrap();
        killed.record_pass(8, [STATES[0]]).unwrap();

        let gaps = [
            "the seed 7 has not passed",
            "no run has reached fault-at-purge",
            "it ends with 1 of 3 clean slices",
        ];
        assert_eq!(pass(&limits, &[9, 10], STATES[0]), gaps);

        let later = std::time::SystemTime::now() + Duration::from_secs(5);
        program.as_file().set_modified(later).unwrap();
        assert_eq!(pass(&limits, &[7], STATES[1]), ["it ends with 2 of 3 clean slices"]);
        assert_eq!(pass(&limits, &[], STATES[1]), ["it ends with 2 of 3 clean slices"]);
        assert_eq!(pass(&limits, &[11], STATES[1]), [""; 0]);
    }

    #[test]
    fn slice_ends_at_each_of_its_limits() {
        let count_failing_seeds = |limits| {
            let mut slice = Slice::begin(SliceLimits { seeds_max: Some(3), ..limits }).unwrap();
            while let Some(seed) = slice.take_seed() {
                slice.record_failure(seed).unwrap();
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
