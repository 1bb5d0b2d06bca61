//! Records histories at the Kubernetes API under random faults, and checks them against the store's
//! own history.
//!
//! Invariant: only the report of a failing round has a line that starts with `seed `, because
//! `cargo xtask planted` looks for that line.

mod caller;
mod cluster;
mod collection;
mod controllers;
mod draw;
mod faults;
mod finding;
mod gateway;
mod history;
pub(crate) mod perturb;
mod play;
mod round;
mod rules;
mod store;
mod traffic;
mod workloads;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use rig::campaign::{Slice, SliceLimits};

use self::draw::{Draw, DrawOverrides, Feature};
use self::finding::Finding;
use self::round::Round;
use crate::process::Programs;
use crate::sides::Api;

/// The number of findings that are printed for each rule.
const PRINTED_MAX: usize = 5;

/// The counts that some round of a campaign must raise above zero.
const REQUIRED: [&str; 27] = [
    "allocations of devices checked",
    "bindings checked",
    "bindings of volumes checked",
    "checked 404s",
    "checked deletions of garbage",
    "checked deletions with a parent",
    "checked lists",
    "checked orphans",
    "checked watch events",
    "controller crashes",
    "deletions by rollouts checked",
    "evictions checked",
    "finished Jobs checked",
    "parents created again",
    "pod ranges checked",
    "preemptions checked",
    "responses lost",
    "responses of starting servers",
    "retries after Retry-After",
    "runs of CronJobs checked",
    "steps of rollouts checked",
    "streaming lists",
    "unknown outcomes with an effect",
    "unknown outcomes without an effect",
    "watches expired",
    "won contests with an unknown outcome",
    "writes applied late",
];

/// The flags of the suite.
#[derive(Debug, Args)]
pub struct HistoryFlags {
    /// The seed of the first round.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of rounds, each with the next seed [default: 1, or no limit in a campaign]
    #[arg(long)]
    rounds: Option<u64>,
    /// How long the faults of a round last.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Stop after the first failing round.
    #[arg(long)]
    until_found: bool,
    #[command(flatten)]
    overrides: DrawOverrides,
    /// Run Kubernetes on etcd. A rule that goes beyond its promises is reported, but does not fail.
    #[arg(long)]
    kubernetes: bool,
    /// Run a slice of the campaign whose progress is in this file.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["with", "without", "seconds", "kubernetes"])]
    campaign: Option<PathBuf>,
    /// The time after which a slice of a campaign starts no further round.
    #[arg(long, default_value_t = 20, requires = "campaign")]
    minutes: u64,
    /// Keep the logs and the history of a passing round too.
    #[arg(long)]
    keep: bool,
}

impl HistoryFlags {
    /// Returns the third-party programs that the rounds need.
    #[must_use]
    pub fn peers(&self) -> &'static [&'static str] {
        match self.kubernetes {
            true => &["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"],
            false => &[],
        }
    }

    fn limits(&self, programs: &Programs) -> SliceLimits {
        let is_campaign = self.campaign.is_some();
        SliceLimits {
            first_seed: self.seed,
            seeds_max: self.rounds.or((!is_campaign).then_some(1)),
            time_max: is_campaign.then(|| Duration::from_secs(self.minutes.saturating_mul(60))),
            until_found: self.until_found,
            campaign: self.campaign.clone(),
            program: Some(programs.engram.clone()),
        }
    }

    fn format_command(&self, seed: u64) -> String {
        let side = if self.kubernetes { " --kubernetes" } else { "" };
        let Self { seconds, overrides, .. } = self;
        let overrides = overrides.format();
        format!("engram-kubernetes histories --seed {seed} --seconds {seconds}{overrides}{side}")
    }
}

/// Runs the rounds, and prints their results.
pub async fn run(programs: &Programs, flags: &HistoryFlags) -> Result<()> {
    rig::raise_file_limit();
    let mut slice = Slice::begin(flags.limits(programs))?;
    let mut first_failure = None;
    while let Some(seed) = slice.take_seed() {
        match run_round(programs, flags, seed).await? {
            Some(reached) => slice.record_pass(seed, reached)?,
            None => {
                first_failure.get_or_insert(seed);
                slice.record_failure(seed)?;
            }
        }
    }
    let failures = slice.finish(REQUIRED)?;
    if flags.campaign.is_some() {
        print!("{slice}");
    }
    failures.iter().for_each(|failure| println!("the campaign fails: {failure}"));
    let failed = slice.failed.max((!failures.is_empty()).into());
    let again = flags.format_command(first_failure.unwrap_or(flags.seed));
    rig::finish("Kubernetes histories", slice.passed, failed, &again)
}

/// Returns all features, with the shares that they have for this seed.
///
/// Outages leave the controllers little time to work, and their workloads take the processor from
/// the API's clients. So the seeds take turns: the API alone, the controllers alone, and both.
fn list_features(seed: u64) -> Vec<Feature> {
    let tests_api = seed % 3 != 2;
    let tests_controllers = seed % 3 != 1;
    let groups = [
        (faults::FEATURES, tests_api),
        (traffic::FEATURES, tests_api),
        (controllers::FEATURES, true),
        (workloads::FEATURES, tests_controllers),
    ];
    let scale = |(features, is_drawn): (&'static [Feature], bool)| {
        features.iter().map(move |it| Feature { percent: it.percent * u32::from(is_drawn), ..*it })
    };
    groups.into_iter().flat_map(scale).collect()
}

/// Plays and reports one round. If it passes, returns the names of the states that it reached.
async fn run_round(
    programs: &Programs,
    flags: &HistoryFlags,
    seed: u64,
) -> Result<Option<Vec<&'static str>>> {
    let draw = Draw::new(seed, &list_features(seed), &flags.overrides)?;
    println!("round {seed} has {}", draw.describe());
    let api = if flags.kubernetes { Api::Upstream } else { Api::Engram };
    let folder = tempfile::Builder::new().prefix(&format!("histories-{seed}-")).tempdir()?;
    let round = Round::new(programs, folder.path().to_owned(), api, draw)?;
    let (findings, history) = play::play(&round, Duration::from_secs(flags.seconds)).await?;
    let counts = round.counts.to_map();
    let listed = Vec::from_iter(counts.iter().map(|(name, count)| format!("{name} {count}")));
    println!("round {seed} took {} s: {}", round.now().as_secs(), listed.join(", "));
    let (failing, excused): (Vec<_>, Vec<_>) = findings.iter().partition(|it| it.fails(api));
    if flags.keep || !findings.is_empty() {
        play::save(&round, &history, &findings)?;
        println!("round {seed} left its logs and its history in {}", folder.keep().display());
    }
    if !excused.is_empty() {
        println!("round {seed} broke rules that go beyond the promises of Kubernetes:");
        print_findings(&excused);
    }
    if !failing.is_empty() {
        println!("seed {seed}: {} findings; again: {}", failing.len(), flags.format_command(seed));
        print_findings(&failing);
        return Ok(None);
    }
    Ok(Some(counts.into_iter().filter(|(_, count)| *count > 0).map(|(name, _)| name).collect()))
}

fn print_findings(findings: &[&Finding]) {
    let mut printed = BTreeMap::<&str, usize>::new();
    for finding in findings {
        let count = printed.entry(finding.rule).or_default();
        *count += 1;
        if *count <= PRINTED_MAX {
            println!("  {finding}");
        }
    }
}
