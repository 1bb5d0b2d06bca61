//! The optional parts of a run, which the seed turns on independently of each other.
//!
//! Invariant: each feature has its own random stream, so overriding one feature or adding a new
//! feature does not change the draw of the others.

use std::collections::BTreeSet;
use std::fmt;

use clap::{Args, ValueEnum};

use crate::random::Dice;

/// An optional part of a simulation run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// An operator adds, promotes and removes members.
    Joins,
    /// The cluster grows from one member to three before the faults, as it does with kubeadm.
    Growth,
    /// An operator changes the peer URLs of members.
    Updates,
    /// Members lose their data, and restart with their old flags.
    Wipes,
    /// Members find that their data is damaged.
    DamagedDisks,
    /// Disks fill up for a while.
    FullDisks,
    /// Disks become slow for a while.
    SlowDisks,
    /// An administrator enables and disables authentication.
    Users,
    /// An operator raises and disarms the NOSPACE alarm.
    Alarms,
    /// Members run with `--auto-repair`.
    Repairs,
    /// A spare member waits to replace a voter that fails.
    Spares,
    /// Members limit the rate of requests.
    RateLimits,
    /// Each member has its own timers and flags.
    MixedFlags,
    /// The members are far apart.
    Distances,
    /// The members' clocks stand still at times.
    StoppedClocks,
    /// Members crash and restart.
    Crashes,
    /// Links are cut, and lose and duplicate messages.
    Partitions,
    /// Many responses between members are lost, to rare calls and to some other kinds.
    LostResponses,
    /// A lane is held in one direction, and releases one message at a time.
    HeldLanes,
    /// Followers need a snapshot while their clients wait.
    Stragglers,
    /// Leaders hand over their leadership.
    Transfers,
    /// The leadership moves every second, while writes are pending and tasks are slow.
    Churn,
    /// Events such as a vote trigger faults.
    Triggers,
    /// Ready tasks run in a random order.
    Shuffling,
    /// Some tasks are slow, and some do not run for a while.
    Starvation,
    /// Whole members pause for a while.
    Pauses,
    /// Time passes between the steps of writing, syncing, recycling and applying.
    Steps,
    /// Batches, windows and queues are small.
    SmallLimits,
    /// Clients compact the history.
    Compactions,
    /// Clients cancel calls at random.
    Cancellations,
    /// Clients send many requests at once.
    Bursts,
    /// Clients send random ranges, range streams and transactions.
    Ranges,
    /// Clients write values that imitate the log's own bytes.
    LogValues,
    /// Clients compete for a lock and an election.
    Locks,
    /// A client creates and cancels many watches on one stream.
    WatchStreams,
    /// A client calls the Maintenance, Admin, health and reflection services.
    Inspections,
    /// The members write a backup archive, whose bucket fails and whose clocks are wrong.
    Archives,
    /// The cluster follows a second cluster, and switches roles with it.
    Moves,
    /// The cluster is the standby of a second cluster, which has its own clients.
    Standbys,
}

impl Feature {
    /// Returns the share of the seeds that have this feature, in thousandths.
    fn per_mille(self) -> u32 {
        match self {
            Self::Moves => 80,
            Self::Standbys => 120,
            Self::Spares | Self::RateLimits | Self::Stragglers => 200,
            Self::Archives | Self::Alarms | Self::FullDisks | Self::Churn => 250,
            Self::StoppedClocks | Self::DamagedDisks | Self::Updates => 300,
            Self::Users | Self::Pauses => 350,
            Self::Growth | Self::Wipes | Self::Starvation => 400,
            Self::Repairs => 600,
            Self::Crashes | Self::Partitions | Self::Transfers => 800,
            Self::Shuffling | Self::Steps | Self::Compactions => 750,
            _ => 500,
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no feature is skipped").get_name())
    }
}

/// The features that are turned on or off whatever the seed draws.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureOverrides {
    /// Turn these features on.
    #[arg(long, value_delimiter = ',', value_name = "FEATURES")]
    pub with: Vec<Feature>,
    /// Turn these features off.
    #[arg(long, value_delimiter = ',', value_name = "FEATURES", hide_possible_values = true)]
    pub without: Vec<Feature>,
    /// Turn these features on, and all others off.
    #[arg(long, value_delimiter = ',', value_name = "FEATURES", hide_possible_values = true)]
    #[arg(num_args = 0..=1)]
    pub only: Option<Vec<Feature>>,
}

impl FeatureOverrides {
    /// Returns the features of the run with this seed.
    #[must_use]
    pub fn draw(&self, seed: u64) -> BTreeSet<Feature> {
        let is_drawn = |feature: &Feature| {
            Dice::new(seed, &format!("feature {feature}")).chance(feature.per_mille())
        };
        let mut features: BTreeSet<Feature> = match &self.only {
            Some(only) => only.iter().copied().collect(),
            None => Feature::value_variants().iter().copied().filter(is_drawn).collect(),
        };
        features.extend(&self.with);
        features.retain(|feature| !self.without.contains(feature));
        features
    }
}
