//! The differential runner. It sends the same requests to kube-apiserver on etcd and to Engram.
//!
//! Invariants: all requests are generated from the seed before any is sent. [`mask::MASKS`] lists
//! the parts that are not compared and [`accepted::ACCEPTED`] lists the accepted differences, each
//! with its reason.
//!
//! Must not know: how the servers are started.

pub mod accepted;
pub mod bad_input;
pub mod compare;
pub mod conversation;
pub mod kinds;
pub mod lifecycle;
pub mod manifests;
pub mod mask;
pub mod memory;
pub mod policies;
pub mod protobuf;
pub mod random;
pub mod report;
pub mod steps;
pub mod topics;
mod watch_cache;
pub mod webhooks;
pub(crate) mod widgets;

use std::path::PathBuf;

use anyhow::Result;

/// The flags that select the scenarios of a run.
#[derive(Debug, clap::Args)]
pub struct ScenarioSelection {
    /// Only the scenarios whose name contains this.
    #[arg(long)]
    only: Option<String>,
    /// Instead, run the scenarios of this file, which has the format of `topics.txt`.
    #[arg(long, value_name = "FILE")]
    script: Option<PathBuf>,
}

impl ScenarioSelection {
    /// Narrows or replaces the scenarios of a suite. Returns whether the whole suite runs.
    ///
    /// *Errors*: the script cannot be read or parsed.
    pub fn apply(&self, scenarios: &mut Vec<steps::Scenario>) -> Result<bool> {
        if let Some(path) = &self.script {
            *scenarios = topics::parse(&std::fs::read_to_string(path)?)?;
        }
        scenarios.retain(|it| self.only.as_ref().is_none_or(|only| it.name.contains(only)));
        Ok(self.only.is_none() && self.script.is_none())
    }
}

/// Returns every scenario of a run, in order.
///
/// *Errors*: a file of this crate does not parse.
pub fn scenarios(seed: u64, random_requests: usize) -> Result<Vec<steps::Scenario>> {
    let kinds = kinds::all()?;
    let mut all = topics::all()?;
    all.extend(kinds.iter().map(lifecycle::scenario_for));
    all.extend(random::all(seed, random_requests, &kinds));
    all.push(bad_input::too_large_with_managed_fields());
    if random_requests > 0 {
        all.push(widgets::random(seed, random_requests / 4));
    }
    Ok(all)
}
