//! Decides from a seed which workloads and faults a round has, and gives each its random numbers.
//!
//! Invariant: a decision depends only on the seed and on a name, so a new feature or an override
//! leaves the other features of a seed as they were.
//!
//! Must not know: what a feature does.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::Args;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A workload or a kind of fault that a seed turns on or off.
#[derive(Debug, Clone, Copy)]
pub(super) struct Feature {
    /// The name on the command line and in the output.
    pub(super) name: &'static str,
    /// The share of the seeds that turn the feature on.
    pub(super) percent: u32,
}

/// The flags that override the draw of a seed.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct DrawOverrides {
    /// Turn these workloads and faults on, whatever the seed draws.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    with: Vec<String>,
    /// Turn these workloads and faults off; `all` leaves only those of `--with`.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    without: Vec<String>,
}

impl DrawOverrides {
    /// Returns the flags as they are typed, each after a space.
    pub(super) fn format(&self) -> String {
        let flags = [("with", &self.with), ("without", &self.without)];
        let given = flags.iter().filter(|(_, names)| !names.is_empty());
        given.map(|(flag, names)| format!(" --{flag} {}", names.join(","))).collect()
    }
}

/// The features of one round.
#[derive(Debug, Clone)]
pub(super) struct Draw {
    /// The seed of the round.
    pub(super) seed: u64,
    on: BTreeSet<&'static str>,
}

impl Draw {
    /// Draws each feature independently.
    ///
    /// *Errors*: an override names no feature.
    pub(super) fn new(seed: u64, features: &[Feature], overrides: &DrawOverrides) -> Result<Self> {
        let names = Vec::from_iter(features.iter().map(|it| it.name));
        for name in overrides.with.iter().chain(overrides.without.iter().filter(|it| *it != "all"))
        {
            ensure!(names.contains(&name.as_str()), "{name} is none of {}", names.join(", "));
        }
        let mut draw = Self { seed, on: BTreeSet::new() };
        for Feature { name, percent } in features {
            let is_drawn = draw.random(&format!("feature {name}")).random_ratio(*percent, 100);
            let is_removed = overrides.without.iter().any(|it| it == name || it == "all");
            if overrides.with.iter().any(|it| it == name) || (is_drawn && !is_removed) {
                draw.on.insert(name);
            }
        }
        Ok(draw)
    }

    /// Returns whether the round has a feature.
    pub(super) fn is_on(&self, feature: Feature) -> bool {
        self.on.contains(feature.name)
    }

    /// Returns the random numbers of the actor with this name.
    pub(super) fn random(&self, name: &str) -> ChaCha8Rng {
        let mut random = ChaCha8Rng::seed_from_u64(self.seed);
        random.set_stream(
            name.bytes().fold(0, |sum: u64, byte| {
                sum.wrapping_mul(1_000_003).wrapping_add(u64::from(byte))
            }),
        );
        random
    }

    /// Returns the names of the features that are on.
    pub(super) fn describe(&self) -> String {
        Vec::from_iter(self.on.iter().copied()).join(",")
    }
}

/// Returns one of the choices, of which there must be at least one.
pub(super) fn pick<T: Copy>(random: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEATURES: [Feature; 2] =
        [Feature { name: "a", percent: 50 }, Feature { name: "b", percent: 50 }];

    fn draw_many(with: &[&str], without: &[&str]) -> Result<Vec<String>> {
        let own = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let overrides = DrawOverrides { with: own(with), without: own(without) };
        let drawn = (0..50).map(|seed| Ok(Draw::new(seed, &FEATURES, &overrides)?.describe()));
        Ok(Vec::from_iter(drawn.collect::<Result<BTreeSet<_>>>()?))
    }

    #[test]
    fn seeds_draw_every_combination_unless_it_is_overridden() {
        assert_eq!(draw_many(&[], &[]).unwrap(), ["", "a", "a,b", "b"]);
        assert_eq!(draw_many(&["a"], &[]).unwrap(), ["a", "a,b"]);
        assert_eq!(draw_many(&[], &["a"]).unwrap(), ["", "b"]);
        assert_eq!(draw_many(&["b"], &["all"]).unwrap(), ["b"]);
        assert_eq!(draw_many(&["c"], &[]).unwrap_err().to_string(), "c is none of a, b");
    }
}
