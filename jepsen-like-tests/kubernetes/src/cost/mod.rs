//! Measures the CPU time and memory that large requests cost the API server, at a given size and at
//! a tenth of it.
//!
//! Invariant: a case fails only if it also fails on a newly started server, so that neither noise
//! nor memory kept from earlier requests causes a failure. Must not know: how the server works.

mod cases;
mod server;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use crate::fields::{self, shard::Shard};
use crate::process::Programs;
use crate::sides::Api;
use cases::CostCase;
use server::{MeasuredServer, RequestCost};

/// The cost budget of a request. A request may exceed it only if it also does on kube-apiserver.
const BUDGET: RequestCost = RequestCost { cpu_ms: 1_000, memory_mib: 256 };
/// The budget of a request that takes kube-apiserver past the [`CEILING`].
const TWICE_BUDGET: RequestCost =
    RequestCost { cpu_ms: 2 * BUDGET.cpu_ms, memory_mib: 2 * BUDGET.memory_mib };
/// A request is abandoned at this cost.
const CEILING: RequestCost = RequestCost { cpu_ms: 10_000, memory_mib: 2_048 };
/// The maximum factor by which the cost may grow for ten times the size. Quadratic growth
/// gives 100.
const GROWTH_MAX: u64 = 30;
/// The smallest measurable cost. Smaller costs are rounded up to it.
const RESOLUTION: RequestCost = RequestCost { cpu_ms: 20, memory_mib: 8 };
/// A server that keeps more memory than this is replaced, because it would distort the next case.
const RETAINED_MIB_MAX: u64 = 128;

/// The flags of the `cost` subcommand.
#[derive(Debug, clap::Args)]
pub struct CostFlags {
    /// The size of the larger request. The API server accepts 3,145,728 bytes.
    #[arg(long, default_value_t = 3_000_000)]
    bytes: usize,
    /// Measure only the cases whose name contains this, such as `v1/Pod spec.volumes: valid`.
    /// `*` matches any text. The flag can be repeated.
    #[arg(long)]
    only: Vec<String>,
    /// Run only one shard of the cases, such as `2/3`.
    #[arg(long, default_value = "1/1")]
    shard: Shard,
    /// Measure only this many cases, chosen at random.
    #[arg(long)]
    sample: Option<usize>,
    /// Seed for choosing the cases of `--sample`.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Check only how the cost grows, not the absolute limits. Use this for an unoptimized binary.
    #[arg(long)]
    growth_only: bool,
    /// Print the cost of every case.
    #[arg(long)]
    verbose: bool,
}

/// The cost of one case at both sizes.
struct CaseCosts {
    small: RequestCost,
    large: RequestCost,
    /// The status code of the larger request, or `None` if it was abandoned.
    status: Option<u16>,
}

/// Runs the suite.
pub async fn run(programs: &Programs, flags: &CostFlags) -> Result<()> {
    let paths = fields::all();
    let mut cases = cases::all(&paths)?;
    if !flags.only.is_empty() {
        let patterns: Vec<_> = flags.only.iter().map(|only| format!("*{only}*")).collect();
        cases.retain(|case| patterns.iter().any(|it| rig::glob(it, &case.name())));
    }
    flags.shard.retain(&mut cases);
    ensure!(!cases.is_empty(), "no case has such a name");
    println!("{} cases of {} and {} bytes", cases.len(), flags.bytes / 10, flags.bytes);
    if let Some(count) = flags.sample {
        cases.shuffle(&mut ChaCha8Rng::seed_from_u64(flags.seed));
        cases.truncate(count);
    }
    let engram = Some(MeasuredServer::start(programs, Api::Engram).await?);
    let mut meter = CostMeter { programs, flags, engram, statuses: BTreeMap::new() };
    let mut failed = 0;
    for case in &cases {
        if let Err(failure) = meter.check(case).await {
            failed += 1;
            let again = format!("cost --bytes {} --only '{}'", flags.bytes, case.name());
            println!("FAILED: {}: {failure:#}\n  again: engram-kubernetes {again}", case.name());
        }
    }
    println!("the larger requests by status code: {:?}", meter.statuses);
    rig::finish("request cost", cases.len() as u64 - failed, failed, "the commands above")
}

struct CostMeter<'a> {
    programs: &'a Programs,
    flags: &'a CostFlags,
    engram: Option<MeasuredServer>,
    statuses: BTreeMap<u16, usize>,
}

impl CostMeter<'_> {
    async fn check(&mut self, case: &CostCase<'_>) -> Result<()> {
        let count = case.count_for(self.flags.bytes)?;
        let is_new_server = self.engram.is_none();
        let mut costs = self.measure(case, count).await?;
        if !is_new_server && (!costs.is_linear() || self.exceeds_budget(costs.large)) {
            self.engram = None;
            costs = self.measure(case, count).await?;
        }
        let CaseCosts { small, large, status } = costs;
        let figures = format!("{small}, then {large} for {count} items");
        if let Some(status) = status {
            *self.statuses.entry(status).or_default() += 1;
        }
        if self.flags.verbose {
            println!("{}: {figures}, status {status:?}", case.name());
        }
        ensure!(costs.is_linear(), "the cost grows faster than the size: {figures}");
        ensure!(
            status.is_some() || !self.flags.growth_only,
            "the request was abandoned: {figures}"
        );
        if self.exceeds_budget(large) {
            let upstream = self.measure_upstream(case, count, large).await?;
            let figures = format!("{figures}; kube-apiserver takes at least {upstream}");
            let is_like = upstream.exceeds_budget_like(large);
            // At the ceiling, kube-apiserver is stopped before its other costs are known.
            let is_as_costly = is_like
                || (upstream.exceeds(CEILING) && status.is_some() && !large.exceeds(TWICE_BUDGET));
            ensure!(is_as_costly, "the request is too expensive: {figures}");
            let verdict = if is_like { "on both" } else { "in another way than on kube-apiserver" };
            println!("expensive {verdict}: {}: {figures}", case.name());
        }
        Ok(())
    }

    async fn measure(&mut self, case: &CostCase<'_>, count: usize) -> Result<CaseCosts> {
        let mut server = match self.engram.take() {
            Some(server) => server,
            None => MeasuredServer::start(self.programs, Api::Engram).await?,
        };
        let (small, status) = server.measure(case, count / 10, |it| it.exceeds(CEILING)).await?;
        ensure!(status.is_some(), "a tenth of the size already takes more than {small}");
        let is_done =
            |cost: RequestCost| cost.exceeds(linear_limit(small)) || cost.exceeds(CEILING);
        let (large, status) = server.measure(case, count, is_done).await?;
        if status.is_some() && server.retained_mib()? <= RETAINED_MIB_MAX {
            self.engram = Some(server);
        }
        Ok(CaseCosts { small, large, status })
    }

    /// Measures kube-apiserver until it has exceeded the limit that Engram has exceeded.
    async fn measure_upstream(
        &self,
        case: &CostCase<'_>,
        count: usize,
        engram: RequestCost,
    ) -> Result<RequestCost> {
        let mut server = MeasuredServer::start(self.programs, Api::Upstream).await?;
        let is_done = |cost: RequestCost| cost.exceeds_budget_like(engram) || cost.exceeds(CEILING);
        Ok(server.measure(case, count, is_done).await?.0)
    }

    fn exceeds_budget(&self, cost: RequestCost) -> bool {
        !self.flags.growth_only && cost.exceeds(BUDGET)
    }
}

impl CaseCosts {
    fn is_linear(&self) -> bool {
        !self.large.exceeds(linear_limit(self.small))
    }
}

impl RequestCost {
    fn exceeds(self, limit: Self) -> bool {
        self.cpu_ms > limit.cpu_ms || self.memory_mib > limit.memory_mib
    }

    /// Returns whether this cost exceeds each limit of the budget that `other` exceeds.
    fn exceeds_budget_like(self, other: Self) -> bool {
        (other.cpu_ms <= BUDGET.cpu_ms || self.cpu_ms > BUDGET.cpu_ms)
            && (other.memory_mib <= BUDGET.memory_mib || self.memory_mib > BUDGET.memory_mib)
    }
}

/// Returns the maximum cost of a request, given that a request of a tenth of its size costs
/// `small`.
fn linear_limit(small: RequestCost) -> RequestCost {
    RequestCost {
        cpu_ms: small.cpu_ms.max(RESOLUTION.cpu_ms) * GROWTH_MAX,
        memory_mib: small.memory_mib.max(RESOLUTION.memory_mib) * GROWTH_MAX,
    }
}
