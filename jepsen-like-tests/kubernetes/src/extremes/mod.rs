//! Sends the extreme values of every field to a cluster whose controllers all run.
//!
//! Invariants: the seed and the flags determine the cases; a failure names the cases that cause it
//! and the command that repeats them. Must not know: how the server handles any value.

mod batch;
mod cluster;
mod descriptions;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use rand::SeedableRng;
use rand::seq::{IndexedRandom, index};
use rand_chacha::ChaCha8Rng;
use schema::types::Shape;

use crate::fields::shard::Shard;
use crate::fields::{self, FieldPath};
use crate::process::Programs;
use batch::{Admission, CaseBatch};
use cluster::DevCluster;
use values::Extreme;

/// The number of batches after which the cluster is replaced, because finalizers keep some pods
/// forever.
const BATCHES_PER_CLUSTER: u32 = 20;
/// The number of distinct failures after which the run stops, since each takes minutes to narrow
/// down.
const FAILURES_MAX: usize = 20;
/// If fewer values than this are accepted, the examples are broken and the run proves little.
const ACCEPTED_PERCENT_MIN: usize = 25;

/// The flags of `extremes`.
#[derive(Debug, clap::Args)]
pub struct ExtremesFlags {
    /// The seed of the random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Send only this many values, chosen at random.
    #[arg(long)]
    sample: Option<usize>,
    /// Take only one part of the cases, such as `2/3`.
    #[arg(long, default_value = "1/1")]
    shard: Shard,
    /// Send only the cases whose name contains this, such as `v1/Job spec.parallelism = 0`.
    /// `*` matches any text. The flag can be repeated.
    #[arg(long)]
    only: Vec<String>,
    /// Send only ordinary values, and print the fields whose example is rejected or dropped.
    #[arg(long)]
    explain: bool,
}

impl ExtremesFlags {
    fn selects(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|it| rig::glob(&format!("*{it}*"), name))
    }
}

/// One value for one field.
#[derive(Clone)]
struct ExtremeCase<'a> {
    path: &'a FieldPath,
    value: Extreme,
    /// Makes the names of the case's objects unique.
    number: u32,
}

impl ExtremeCase<'_> {
    fn name(&self) -> String {
        format!("{} = {}", self.path.name(), self.value)
    }
}

/// Runs the suite.
pub async fn run(programs: &Programs, flags: &ExtremesFlags) -> Result<()> {
    let paths = fields::all();
    let mut cases = choose_cases(&paths, flags);
    flags.shard.retain(&mut cases);
    let mut described = descriptions::CASES.to_vec();
    described.retain(|(name, _)| flags.shard.is_first() && flags.selects(name));
    ensure!(!cases.is_empty() || !described.is_empty(), "no case has such a name");
    println!("{} values; the schema has {} writable fields", cases.len(), paths.len());
    if flags.explain {
        return CaseBatch::new(&mut DevCluster::start(programs).await?, 0).explain(&cases).await;
    }
    let mut runner =
        BatchRunner { programs, cluster: None, batches: 0, is_sample: flags.sample.is_some() };
    let mut tally = ExtremesTally::default();
    for (name, case) in described {
        tally.sent += 1;
        if let Err(failure) = descriptions::run(programs, case).await {
            tally.report([name.to_owned()], &format!("{name}: {failure:#}"));
        }
    }
    let mut rest = &cases[..];
    while !rest.is_empty() && tally.failures.len() < FAILURES_MAX {
        let (admissions, failure) = runner.run(rest).await?;
        let batch;
        (batch, rest) = rest.split_at(admissions.len());
        for (case, admission) in batch.iter().zip(admissions) {
            tally.count(case, admission);
        }
        if runner.batches.is_multiple_of(BATCHES_PER_CLUSTER * 5) {
            println!("{} of {} values sent", tally.sent, cases.len());
        }
        let Some(failure) = failure else { continue };
        let is_new = !tally.failures.contains_key(&signature(&failure));
        let causes = if is_new { runner.narrow_down(batch, &failure).await? } else { batch };
        tally.report(causes.iter().map(ExtremeCase::name), &failure);
    }
    // The deletions of the last batch have not been checked yet.
    if let Some(cluster) = &mut runner.cluster {
        cluster.check().await?;
    }
    tally.finish(flags)
}

/// Returns the cases in the order of their fields.
///
/// Every path gets all values of a number, time or quantity. A declaration of another type, such as
/// a container's `name`, gets all values at its first path and one random value at each other path.
fn choose_cases<'a>(paths: &'a [FieldPath], flags: &ExtremesFlags) -> Vec<ExtremeCase<'a>> {
    let mut random = ChaCha8Rng::seed_from_u64(flags.seed);
    let (mut cases, mut declarations) = (Vec::new(), BTreeSet::new());
    let mut number = 0;
    for path in paths {
        let mut values = Extreme::all_for(path);
        let is_first = declarations.insert(path.declaration());
        if flags.explain {
            values.truncate(usize::from(is_first || !flags.only.is_empty()));
        } else if flags.only.is_empty() && !is_first && !is_numeric(&path.field().shape) {
            values = values[1..].choose(&mut random).cloned().into_iter().collect();
        }
        for value in values {
            number += 1;
            let case = ExtremeCase { path, value, number };
            if flags.selects(&case.name()) {
                cases.push(case);
            }
        }
    }
    let Some(count) = flags.sample.filter(|count| *count < cases.len()) else { return cases };
    let mut chosen = index::sample(&mut random, cases.len(), count).into_vec();
    chosen.sort_unstable();
    chosen.into_iter().map(|index| cases[index].clone()).collect()
}

fn is_numeric(shape: &Shape) -> bool {
    use Shape::{Duration, Float64, Int32, Int64, IntOrString, MicroTime, Quantity, Time};
    let scalar = shape.element().unwrap_or(shape);
    matches!(scalar, Int32 | Int64 | Float64 | Time | MicroTime | Duration | Quantity | IntOrString)
}

/// Returns a failure's text without the numbers and paths that differ between its occurrences.
fn signature(failure: &str) -> String {
    match failure.split_once("panicked at ") {
        Some((_, location)) => location.split(' ').next().unwrap_or_default().to_owned(),
        None => {
            let message = failure.split(" (in response to ").next().unwrap_or_default();
            message.chars().filter(char::is_ascii_alphabetic).take(160).collect()
        }
    }
}

/// Runs batches, and replaces the cluster after a failure.
struct BatchRunner<'a> {
    programs: &'a Programs,
    cluster: Option<DevCluster>,
    batches: u32,
    is_sample: bool,
}

impl BatchRunner<'_> {
    /// Runs one batch of the first cases. Returns their admissions and the failure, if any.
    async fn run(&mut self, cases: &[ExtremeCase<'_>]) -> Result<(Vec<Admission>, Option<String>)> {
        let mut cluster = match self.cluster.take() {
            Some(cluster) => cluster,
            None => DevCluster::start(self.programs).await?,
        };
        self.batches += 1;
        let mut batch = CaseBatch::new(&mut cluster, self.batches);
        // An unoptimized server needs seconds for each history.
        batch.reads_history = !self.is_sample || self.batches == 1;
        let mut result = batch.run(cases).await;
        let admissions = batch.admissions;
        if result.is_ok() && self.batches.is_multiple_of(BATCHES_PER_CLUSTER) {
            result = cluster.check().await;
        } else if result.is_ok() {
            self.cluster = Some(cluster);
        }
        Ok((admissions, result.err().map(|failure| format!("{failure:#}"))))
    }

    /// Halves the cases for as long as one half alone repeats the failure.
    async fn narrow_down<'c, 'p>(
        &mut self,
        mut cases: &'c [ExtremeCase<'p>],
        failure: &str,
    ) -> Result<&'c [ExtremeCase<'p>]> {
        'halving: while cases.len() > 1 {
            for half in <[_; 2]>::from(cases.split_at(cases.len() / 2)) {
                let (_, repeated) = self.run(half).await?;
                if repeated.is_some_and(|it| signature(&it) == signature(failure)) {
                    cases = half;
                    continue 'halving;
                }
            }
            break;
        }
        Ok(cases)
    }
}

/// The statistics of the extreme-values suite: requests sent and accepted, fields tried, failures.
#[derive(Default)]
struct ExtremesTally {
    sent: usize,
    accepted: usize,
    /// For each field that was tried, whether the server has kept one of its values.
    reached: BTreeMap<String, bool>,
    /// How often each failure occurred, by its signature.
    failures: BTreeMap<String, u64>,
}

impl ExtremesTally {
    fn count(&mut self, case: &ExtremeCase<'_>, admission: Admission) {
        self.sent += 1;
        self.accepted += usize::from(matches!(admission, Admission::Accepted | Admission::Dropped));
        let reached = self.reached.entry(case.path.name()).or_default();
        match admission {
            Admission::Accepted => *reached = true,
            Admission::Failed(failure) => self.report([case.name()], &failure),
            Admission::Dropped | Admission::Rejected(_) => {}
        }
    }

    /// Prints a failure the first time that it occurs.
    fn report(&mut self, causes: impl IntoIterator<Item = String>, failure: &str) {
        let count = self.failures.entry(signature(failure)).or_default();
        *count += 1;
        if *count == 1 {
            let flags: String =
                causes.into_iter().map(|name| format!(" --only '{name}'")).collect();
            println!("FAILED: {failure:.2000}\n  again: engram-kubernetes extremes{flags}");
        }
    }

    fn finish(&self, flags: &ExtremesFlags) -> Result<()> {
        let Self { sent, accepted, .. } = *self;
        let (tried, reached) =
            (self.reached.len(), self.reached.values().filter(|it| **it).count());
        println!("{accepted} of {sent} values were accepted");
        println!("{reached} of {tried} fields were stored with at least one value");
        let failed: u64 = self.failures.values().sum();
        let passed = (sent as u64).saturating_sub(failed);
        rig::finish("extreme values", passed, failed, "the commands above")?;
        let is_enough = accepted * 100 >= sent * ACCEPTED_PERCENT_MIN;
        ensure!(is_enough || !flags.only.is_empty(), "too few values were accepted; try --explain");
        Ok(())
    }
}
