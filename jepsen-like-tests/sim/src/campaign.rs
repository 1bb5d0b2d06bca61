//! The progress of a campaign: a long series of seeds that is run in slices.
//!
//! Invariant: a seed is due for a repetition from its start until it passes, so a slice that hangs
//! or is killed loses no seed. Must not know: files, threads, time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum as _;

use crate::rare::RareState;
use crate::run::RunOutcome;

/// The state of a campaign. Its text form is kept between the slices.
#[derive(Debug, Default)]
pub struct Campaign {
    next_seed: u64,
    /// The seeds that have failed, or have not finished.
    unresolved: BTreeSet<u64>,
    /// The unresolved seeds of earlier slices that this slice has not started yet.
    to_repeat: BTreeSet<u64>,
    /// The number of passed runs that reached each rare state, by the name of the state.
    reached: BTreeMap<String, u64>,
}

impl Campaign {
    /// Creates a campaign that has run no seed yet.
    #[must_use]
    pub fn new(first_seed: u64) -> Self {
        Self { next_seed: first_seed, ..Self::default() }
    }

    /// Returns the seed to run next. The failed seeds of earlier slices come first.
    pub fn take_seed(&mut self) -> u64 {
        self.to_repeat.pop_first().unwrap_or_else(|| {
            let seed = self.next_seed;
            self.next_seed = seed.wrapping_add(1);
            self.unresolved.insert(seed);
            seed
        })
    }

    /// Records the outcome of a run.
    pub fn record(&mut self, outcome: &RunOutcome) {
        if outcome.findings.is_empty() {
            self.unresolved.remove(&outcome.seed);
            for state in outcome.reached.keys() {
                let runs = self.reached.entry(state.to_string()).or_default();
                *runs = runs.saturating_add(1);
            }
        }
    }

    /// Returns the reasons why the campaign has not passed so far.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        let seeds = self.unresolved.iter().map(|seed| format!("the seed {seed} has not passed"));
        let states = RareState::value_variants().iter().map(RareState::to_string);
        let missed = states.filter(|state| self.reached.get(state).is_none_or(|runs| *runs == 0));
        seeds.chain(missed.map(|state| format!("no run has reached {state}"))).collect()
    }

    fn read_line(&mut self, line: &str) -> Result<()> {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["next", seed] => self.next_seed = seed.parse()?,
            ["repeat", seed] => drop(self.unresolved.insert(seed.parse()?)),
            ["reached", state, runs] => drop(self.reached.insert(state.to_owned(), runs.parse()?)),
            _ => bail!("expected `next SEED`, `repeat SEED` or `reached STATE RUNS`"),
        }
        Ok(())
    }
}

impl fmt::Display for Campaign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "next {}", self.next_seed)?;
        self.unresolved.iter().try_for_each(|seed| writeln!(f, "repeat {seed}"))?;
        self.reached.iter().try_for_each(|(state, runs)| writeln!(f, "reached {state} {runs}"))
    }
}

impl FromStr for Campaign {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut campaign = Self::new(1);
        for (index, line) in text.lines().enumerate() {
            campaign.read_line(line).with_context(|| format!("line {}", index + 1))?;
        }
        campaign.to_repeat = campaign.unresolved.clone();
        Ok(campaign)
    }
}
