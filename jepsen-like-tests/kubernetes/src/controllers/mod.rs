//! The differential test for controllers. It runs the same scenarios with the upstream
//! kube-controller-manager and kube-scheduler and with Engram's, each on Engram's API server with
//! simulated nodes.
//!
//! Invariant: everything runs on the caller's thread, and the started processes exit with that
//! thread.
//!
//! Must not know: how any controller works.

pub(crate) mod accepted;
pub mod bench;
mod extender;
mod faults;
mod https;
mod issued;
mod mask;
mod metrics_adapter;
mod mirror;
mod outage;
mod pair;
mod path;
mod player;
mod random;
mod scheduler_process;
mod script;
mod snapshot;
mod stage;

use std::cell::RefCell;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;

use crate::process::Programs;
use script::Script;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
/// The number of `alone` scenarios that justifies starting another pair of clusters.
const ALONE_PER_PAIR: usize = 12;

/// The flags that select scenarios and control how they run.
#[derive(Debug, clap::Args)]
pub struct ScenarioFlags {
    /// Scenario files to run instead of all files in the `scenarios` folder.
    #[arg(long)]
    file: Vec<PathBuf>,
    /// Run only the scenarios whose name contains one of these strings.
    #[arg(long)]
    only: Vec<String>,
    /// Run only the scenarios that are marked as samples.
    #[arg(long)]
    sample: bool,
    /// Number of random scenarios to run in addition to the scripted ones.
    #[arg(long, default_value_t = 0)]
    random: u64,
    /// Seed for random scenarios and faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run Engram's controllers as two processes with leader election on a three-member store, and
    /// kill leaders during the scenarios.
    #[arg(long, conflicts_with = "against")]
    faults: bool,
    /// Controllers to compare with the upstream ones: `engram`, or `upstream` for a second
    /// upstream run, which reveals nondeterminism in a scenario.
    #[arg(long, default_value = "engram", value_parser = ["engram", "upstream"])]
    against: String,
    /// Print the objects that the upstream controllers created, in the form in which they are
    /// compared.
    #[arg(long)]
    show: bool,
    /// Print the differences that `ignore` hides at the end of each scenario.
    #[arg(long)]
    show_ignored: bool,
    /// Timeout in seconds for each wait or comparison.
    #[arg(long, alias = "patience", default_value_t = 90)]
    timeout: u64,
    /// Number of scenarios that run concurrently in the shared cluster.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    side_by_side: u16,
    /// Maximum number of cluster pairs for scenarios that need a cluster to themselves.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Keep the logs in a new folder inside this folder.
    #[arg(long, value_name = "FOLDER")]
    keep: Option<PathBuf>,
}

impl ScenarioFlags {
    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }
}

/// Runs the scenarios and prints the differences.
///
/// *Errors*: a scenario failed, or a cluster did not start.
pub async fn run(programs: &Programs, flags: &ScenarioFlags) -> Result<()> {
    let mut scripts = read(&flags.file, flags.seed, flags.random)?;
    scripts.retain(|it| flags.selects(&it.name));
    scripts.retain(|it| it.is_sample || !flags.sample);
    scripts.retain(|it| !((it.is_undisturbed || it.has_outages) && flags.faults));
    let cases = scheduler_process::select(flags);
    let count = (scripts.len() + cases.len()) as u64;
    ensure!(count > 0, "no scenario is selected");

    let parent = std::path::absolute(flags.keep.clone().unwrap_or_else(std::env::temp_dir))?;
    std::fs::create_dir_all(&parent)?;
    let mut folder = tempfile::TempDir::with_prefix_in("scenarios-", parent)?;
    folder.disable_cleanup(flags.keep.is_some());

    let (alone, shared): (Vec<_>, Vec<_>) = scripts.into_iter().rev().partition(|it| it.is_alone);
    let (proxied, alone): (Vec<_>, Vec<_>) = alone.into_iter().partition(|it| it.has_outages);
    let pairs = alone.len().div_ceil(ALONE_PER_PAIR).min(flags.pairs.into());
    let [shared, alone, proxied] = [shared, alone, proxied].map(RefCell::new);
    let lists = [vec![&shared], vec![&alone; pairs], vec![&proxied]].concat();
    let pairs = lists.into_iter().enumerate().map(async |(number, waiting)| {
        let folder = folder.path().join(format!("pair-{number}"));
        pair::play_all(programs, &folder, flags, waiting).await
    });
    let mut failed: u64 = try_join_all(pairs).await?.into_iter().sum();
    failed += scheduler_process::run(programs, folder.path(), flags, &cases).await?;
    let again: Vec<_> = std::env::args().collect();
    let suite = if flags.faults { "controllers with faults" } else { "controller scenarios" };
    rig::finish(suite, count - failed, failed, &again.join(" "))
}

/// Returns the files of the scripted scenarios, sorted.
fn scenario_files() -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(FOLDER).context(FOLDER)?;
    let mut files: Vec<_> = entries.flatten().map(|it| it.path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "txt"));
    files.sort();
    Ok(files)
}

fn read(files: &[PathBuf], seed: u64, random: u64) -> Result<Vec<Script>> {
    let files = if files.is_empty() { scenario_files()? } else { files.to_vec() };
    let mut scripts = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        script::read(&file.file_stem().unwrap_or_default().to_string_lossy(), &text, &mut scripts)?;
    }
    for number in 0..random {
        script::read("random", &random::scenario(seed, number), &mut scripts)?;
    }
    Ok(scripts)
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_scenarios_can_be_read() {
        assert!(super::read(&[], 1, 100).unwrap().len() > 100);
    }
}
