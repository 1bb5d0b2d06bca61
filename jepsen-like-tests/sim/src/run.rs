//! Runs the simulation for one seed, from the start of the cluster to the final checks.
//!
//! Invariant: each run has its own thread and its own runtime, with paused time and a seeded random
//! number generator, so the result depends only on the settings.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, RngSeed};

use crate::canary::Canary;
use crate::clients::{LoadPhase, SimLoad};
use crate::cluster::SimCluster;
use crate::faults::Nemesis;
use crate::features::{Feature, FeatureOverrides};
use crate::holders::Holders;
use crate::plan::SimPlan;
use crate::rare::RareState;
use crate::trace::Trace;
use crate::watchers::Watchers;
use crate::world::SimWorld;
use crate::{
    administrator, archives, churn, clock, moves, operator, panics, partitions, repair,
    space_alarms, stalls, standby, stragglers, trial, verdict,
};

/// The settings of a simulation run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The seed that determines the whole run.
    pub seed: u64,
    /// A bug to inject deliberately, if any.
    pub canary: Option<Canary>,
    /// Whether to keep the lines of the trace in addition to their hash.
    pub keep_trace: bool,
    /// The features that do not depend on the seed.
    pub features: FeatureOverrides,
}

impl Settings {
    /// Returns the settings for a run that has exactly these features.
    #[must_use]
    pub fn only(seed: u64, features: &[Feature]) -> Self {
        let features = FeatureOverrides { only: Some(features.to_vec()), ..Default::default() };
        Self { seed, features, ..Self::default() }
    }
}

/// The result of a simulation run.
pub struct RunOutcome {
    /// The seed of the run.
    pub seed: u64,
    /// The violations found, in order. The run passed if this list is empty.
    pub findings: Vec<String>,
    /// The trace of the run's events.
    pub trace: Trace,
    /// The number of client operations recorded in the history.
    pub operations: usize,
    /// The number of recorded operations that received a response.
    pub completed: usize,
    /// The number of log entries that were applied.
    pub entries: usize,
    /// The number of revisions that were created.
    pub revisions: i64,
    /// The number of terms that had a leader.
    pub terms: usize,
    /// The number of leases that were granted, and the number of leases that expired.
    pub leases: (usize, usize),
    /// A description of the run's sizes, network conditions and faults.
    pub plan: String,
    /// How often the run reached each rare state.
    pub reached: BTreeMap<RareState, u64>,
    /// The number of successful responses that were compared with a model, by [`crate::rpc_name`].
    pub checked_rpcs: BTreeMap<&'static str, u64>,
    /// The same numbers for the calls that went to the source of a move.
    pub checked_source_rpcs: BTreeMap<&'static str, u64>,
}

/// Describes the first difference between the traces of two runs, if any. Two runs with the same
/// settings must not differ.
#[must_use]
pub fn first_difference(one: &RunOutcome, other: &RunOutcome) -> Option<String> {
    if one.trace.hash() == other.trace.hash() && one.trace.count() == other.trace.count() {
        return None;
    }
    let (first, second) = (one.trace.lines(), other.trace.lines());
    let index = first.iter().zip(&second).position(|(one, other)| one != other);
    let index = index.unwrap_or_else(|| first.len().min(second.len()));
    let line = |lines: &[String]| lines.get(index).cloned().unwrap_or_else(|| "nothing".to_owned());
    Some(format!(
        "two runs of seed {} differ at line {index}:\n    {}\n    {}",
        one.seed,
        line(&first),
        line(&second)
    ))
}

/// The time for which the clients work while members catch up, join and are repaired.
const CATCH_UP_UNDER_LOAD: Duration = Duration::from_secs(2);

/// The virtual time after which a run is considered to hang.
const HANG_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the simulation for one seed. Blocks the calling thread until the run is complete.
#[must_use]
pub fn run(settings: &Settings) -> RunOutcome {
    let trace = Trace::new(settings.keep_trace);
    let mut world = SimWorld::new(settings.seed, settings.canary, trace);
    world.features = settings.features.draw(settings.seed);
    let world = Arc::new(world);
    let plan = SimPlan::generate(&world);
    panics::listen();
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&settings.seed.to_le_bytes()))
        .build()
        .expect("a runtime without I/O needs no system resources");
    // The hook has recorded a panic, which then becomes a finding of this seed.
    let load = catch_unwind(AssertUnwindSafe(|| runtime.block_on(simulate(&world, &plan))));
    drop(runtime);
    for panic in panics::take() {
        world.findings.add(format_args!("{panic}"));
    }
    let operations = load.map(|load| load.operations()).unwrap_or_default();
    if Arc::strong_count(&world) > 1 {
        world.findings.add(format_args!("memory leak: a part of the cluster outlives the run"));
    }
    let (ledger, source) = (world.ledger.lock(), world.source.lock());
    RunOutcome {
        seed: settings.seed,
        findings: world.findings.all(),
        trace: world.trace.clone(),
        completed: operations.iter().filter(|operation| operation.returned_ns.is_some()).count(),
        operations: operations.len(),
        entries: ledger.entries(),
        revisions: ledger.newest(),
        terms: ledger.terms(),
        leases: world.leases.lock().counts(),
        plan: format!("{:?} {plan:?}", world.features),
        reached: world.reached.lock().clone(),
        checked_rpcs: world.checked_rpcs.lock().clone(),
        checked_source_rpcs: source.iter().flat_map(|it| it.checked_rpcs.lock().clone()).collect(),
    }
}

/// Runs the cluster through all phases, stopping early at the first finding.
async fn simulate(world: &Arc<SimWorld>, plan: &SimPlan) -> Arc<SimLoad> {
    world.note(format_args!("seed {} {:?} {plan:?}", world.seed, world.features));
    let cluster = Arc::new(SimCluster::new(world, plan));
    let load = SimLoad::new(&cluster);
    let phases = run_phases(&cluster, plan, &load);
    tokio::select! {
        biased;
        () = world.findings.any() => {}
        ended = tokio::time::timeout(HANG_TIMEOUT, phases) => {
            if ended.is_err() {
                world.report(format_args!("the run hangs: {:?}", verdict::describe(&cluster)));
            }
        }
    }
    load
}

async fn run_phases(cluster: &Arc<SimCluster>, plan: &SimPlan, load: &Arc<SimLoad>) {
    cluster.start(&cluster.members()).await;
    moves::prepare(cluster, plan).await;
    let archives = archives::start(cluster);
    administrator::create_users(cluster).await;
    repair::wait_until_prepared(cluster).await;
    let changes = operator::start(cluster, plan).await;
    standby::run(cluster, plan).await;
    if plan.moves && !cluster.world.has(Feature::Moves) {
        changes.pause();
        operator::finish(changes).await;
        return standby::lose_source(cluster).await;
    }
    let watchers = Watchers::start(cluster);
    let clients = tokio::spawn(Arc::clone(load).run(plan.clone()));
    let holders = Holders::start(cluster, load, plan);
    let alarms = space_alarms::start(cluster, plan);
    let switches = administrator::start(cluster, plan);
    let mut nemesis = Nemesis::new(cluster, plan);
    let (.., source_work) = tokio::join!(
        nemesis.inject_faults(),
        stalls::disturb(cluster, plan.chaos),
        churn::hand_over_repeatedly(cluster, load, plan.chaos),
        stragglers::starve_followers(cluster, load, plan.chaos),
        repair::damage(cluster, plan),
        moves::run(cluster, plan)
    );
    changes.pause();
    alarms.pause();
    switches.pause();
    let heal = async {
        nemesis.heal().await;
        // With the smallest limits, the clients alone can keep a cluster overloaded.
        load.enter(LoadPhase::Paused);
        if let Some(work) = source_work {
            work.await;
        }
        space_alarms::finish(alarms).await;
        administrator::finish(cluster, switches).await;
    };
    partitions::check_majority_recovers(cluster, heal).await;
    load.enter(LoadPhase::Running);
    clock::pass(CATCH_UP_UNDER_LOAD).await;
    load.enter(LoadPhase::Stopped);
    holders.stop().await;
    watchers.hurry();
    // If a client panicked, the panic hook has already recorded the panic.
    drop(clients.await);
    repair::finish(cluster).await;
    operator::finish(changes).await;
    moves::finish(cluster, plan).await;
    verdict::settle(cluster, &watchers).await;
    archives::finish(archives).await;
    operator::close_former_urls(cluster).await;
    trial::check_leader_is_stable(cluster, plan.trial).await;
    partitions::check_majority_serves(cluster, plan.partition).await;
    if !cluster.world.findings.is_any() {
        verdict::check_history(cluster, &load.operations(), &load.rejected());
    }
    if cluster.world.findings.is_any() {
        return;
    }
    if cluster.world.has(Feature::Repairs) {
        repair::check_divergence_is_repaired(cluster).await;
    } else if !plan.moves {
        trial::check_corruption_is_detected(cluster).await;
    }
}
