//! Scenarios: short sequences of steps that reproduce known etcd bugs on a fresh cluster.
//!
//! Each scenario ends with the general checkers of `check`; none has a check specific to its bug. A
//! scenario that finds nothing on an etcd that has the bug is defective, so `known-faults` runs
//! them on such an etcd.
//!
//! # Source
//!
//! etcd's changelogs and issues, whose numbers are given with each scenario.

mod bench;
mod compaction;
mod old_leader;
mod snapshot;
mod watching;

use std::path::Path;

use anyhow::Result;
use checkers::finding::{Finding, Promise};
use clap::ValueEnum;

use super::own_cluster::ClusterPlan;
use bench::ScenarioBench;

/// A sequence of steps that reproduces a known etcd bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// SIGKILL while a compaction removes the newest revision, a delete (etcd #17780)
    CrashInCompaction,
    /// A watch from a later revision on a member that then gets a snapshot (etcd #15271)
    WatchOverSnapshot,
    /// Watches on a stream that its client does not read, while history is compacted (etcd #17529)
    StarvedWatch,
    /// A watch from a compacted revision that is a delete (etcd #18089)
    WatchFromDelete,
    /// Progress requests while a watch catches up (etcd #15220)
    EarlyProgress,
    /// A paused leader wakes after its leases were renewed elsewhere (etcd #15247)
    LeasesOfOldLeader,
}

impl Scenario {
    /// Returns the guarantee that the scenario's bug violates.
    pub(crate) fn violated_promise(self) -> Promise {
        match self {
            Self::CrashInCompaction => Promise::RevisionRises,
            Self::WatchOverSnapshot => Promise::WatchBegins,
            Self::StarvedWatch | Self::WatchFromDelete => Promise::WatchComplete,
            Self::EarlyProgress => Promise::ProgressCovers,
            Self::LeasesOfOldLeader => Promise::LeaseLives,
        }
    }

    /// Returns the number of members that the scenario needs.
    fn members(self) -> usize {
        match self {
            Self::WatchOverSnapshot | Self::LeasesOfOldLeader => 3,
            _ => 1,
        }
    }

    /// Returns the scenario's name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns a one-line description of the scenario, without a final period.
    pub(crate) fn description(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }

    /// Runs the scenario on a fresh cluster in `folder`. Returns the members' version and the
    /// findings.
    pub(super) async fn play(
        self,
        plan: &ClusterPlan,
        folder: &Path,
    ) -> Result<(String, Vec<Finding>)> {
        let plan = ClusterPlan { size: self.members(), ..plan.clone() };
        if self == Self::CrashInCompaction {
            return compaction::crash_in_compaction(&plan, folder).await;
        }
        let mut bench = ScenarioBench::start(&plan, folder).await?;
        let watches = match self {
            Self::WatchOverSnapshot => snapshot::watch_over_snapshot(&mut bench).await?,
            Self::StarvedWatch => watching::starved_watch(&mut bench).await?,
            Self::WatchFromDelete => watching::watch_from_delete(&mut bench).await?,
            Self::EarlyProgress => watching::early_progress(&mut bench).await?,
            Self::LeasesOfOldLeader => {
                let findings = old_leader::leases_of_old_leader(&mut bench).await?;
                return Ok((bench.version(), findings));
            }
            Self::CrashInCompaction => Vec::new(),
        };
        Ok((bench.version(), bench.findings(&watches)))
    }
}
