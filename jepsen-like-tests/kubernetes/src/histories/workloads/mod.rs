//! The workloads that exercise the controllers and the scheduler, with their rules.
//!
//! A workload is a function from the store's current state to a user's next requests. It never
//! retries: if a request had no effect, the next state leads to it again.
//!
//! Invariant: each workload has its own namespace, and the rules judge only those namespaces.

mod objects;
mod owners;
mod placement;
mod request;
mod rules;

use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::try_join_all;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::draw::Feature;
use super::finding::Finding;
use super::perturb::plan::draw_millis;
use super::round::{Phase, Round, SERVERS};
use super::store::elements;
use crate::client::Client;
use crate::pause::{self, POLL, TIMEOUT};
use objects::{PREFIX, State};
use request::UserRequest;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The writes of the controllers that a round aims at, for each workload and each second of faults.
const WRITES_PER_S: usize = 4;

/// Returns the requests that a user sends in a state.
type Step = fn(State<'_>, &mut ChaCha8Rng) -> Vec<UserRequest>;

struct Workload {
    feature: Feature,
    /// Runs once, before the faults.
    prepare: Step,
    /// Runs about twice a second during the faults.
    step: Step,
}

const fn define(name: &'static str, percent: u32, prepare: Step, step: Step) -> Workload {
    Workload { feature: Feature { name, percent }, prepare, step }
}

fn prepare_nothing(_: State<'_>, _: &mut ChaCha8Rng) -> Vec<UserRequest> {
    Vec::new()
}

const WORKLOADS: [Workload; 13] = [
    define("rollouts", 35, owners::prepare_rollouts, owners::roll_out),
    define("stateful-sets", 35, owners::prepare_stateful_sets, owners::change_stateful_sets),
    define("evictions", 30, owners::prepare_evictions, owners::evict),
    define("jobs", 65, prepare_nothing, owners::run_plain_jobs),
    define("indexed-jobs", 30, prepare_nothing, owners::run_indexed_jobs),
    define("cron-jobs", 25, prepare_nothing, owners::run_cron_jobs),
    define("recreated-owners", 25, prepare_nothing, owners::recreate_owners),
    define("single-devices", 25, placement::prepare_devices, placement::claim_one_device),
    define("several-devices", 65, placement::prepare_devices, placement::claim_several_devices),
    define("host-ports", 30, prepare_nothing, placement::use_host_ports),
    define("scarce-cpu", 30, prepare_nothing, placement::use_cpu),
    define("preemption", 30, placement::prepare_preemption, placement::preempt),
    define("pod-ranges", 25, prepare_nothing, placement::replace_nodes),
];

/// The workloads that a seed can turn on.
pub(super) const FEATURES: &[Feature] = &{
    let mut features = [WORKLOADS[0].feature; WORKLOADS.len()];
    let mut at = 0;
    while at < features.len() {
        features[at] = WORKLOADS[at].feature;
        at += 1;
    }
    features
};

fn list_drawn(round: &Round) -> impl Iterator<Item = &'static Workload> {
    WORKLOADS.iter().filter(|it| round.draw.is_on(it.feature))
}

fn name_namespace(workload: &Workload) -> String {
    format!("{PREFIX}{}", workload.feature.name)
}

/// Creates the objects that the workloads need, and waits until the nodes accept pods.
pub(super) async fn prepare(round: &Round) -> Result<()> {
    let mut requests = placement::create_shared_nodes();
    for workload in list_drawn(round) {
        let namespace = name_namespace(workload);
        requests.push(UserRequest::create("namespaces", "", &namespace, json!({})));
        let random = &mut round.draw.random(&format!("prepare {namespace}"));
        requests.extend((workload.prepare)(State::last(&round.store.borrow(), &namespace), random));
    }
    let client = round.client(0);
    for request in requests {
        let create = async || match request.send(&client, TIMEOUT).await {
            // Another workload, or an attempt with an unknown outcome, may have created the object.
            Ok(response) if response.status.is_success() || response.status == 409 => Ok(()),
            Ok(response) => Err(String::from_utf8_lossy(&response.body).into_owned()),
            Err(error) => Err(format!("{error:#}")),
        };
        pause::until(&format!("{request:?}"), TIMEOUT, create).await?;
    }
    pause::until("the nodes accept pods", TIMEOUT, async || {
        let store = round.store.borrow();
        let nodes = State::last(&store, "").list("minions");
        let is_ready = nodes.iter().all(|node| elements(&node["spec"]["taints"]).is_empty());
        (is_ready && !nodes.is_empty()).then_some(()).ok_or_else(|| json!(nodes).to_string())
    })
    .await
}

/// Runs the workloads while the proxies perturb the controllers, and returns after both have ended.
pub(super) async fn run(round: &Round) -> Result<()> {
    round.perturber.switch(true);
    let driving = try_join_all(list_drawn(round).map(|it| drive(round, it)));
    tokio::try_join!(driving, end_perturbation(round)).map(drop)
}

/// Outages of the store and of the API servers can leave the controllers little time to work. The
/// perturbation then outlasts those faults, for at most as long again.
async fn end_perturbation(round: &Round) -> Result<()> {
    let began = round.now();
    round.wait_for(Phase::Settling).await;
    let length = round.now().saturating_sub(began);
    let wanted = usize::try_from(length.as_secs())? * WRITES_PER_S * list_drawn(round).count();
    while round.now() < began + length * 2 && round.perturber.log().writes.len() < wanted {
        pause::pause(POLL).await;
    }
    round.perturber.switch(false);
    round.note("the perturbation of the controllers ends");
    Ok(())
}

async fn drive(round: &Round, workload: &Workload) -> Result<()> {
    let namespace = name_namespace(workload);
    let random = &mut round.draw.random(&namespace);
    let clients: Vec<Client> = (0..SERVERS).map(|server| round.client(server)).collect();
    while round.perturber.is_on() {
        pause::pause(draw_millis(random, 200..800)).await;
        let requests = (workload.step)(State::last(&round.store.borrow(), &namespace), random);
        let client = &clients[random.random_range(..SERVERS)];
        for request in requests {
            match request.send(client, REQUEST_TIMEOUT).await {
                // A workload that only sends invalid requests would check nothing.
                Ok(response) if [400, 415, 422].contains(&response.status.as_u16()) => {
                    bail!("{request:?}: {}", String::from_utf8_lossy(&response.body));
                }
                Ok(_) => {}
                Err(_) => break,
            }
        }
    }
    Ok(())
}

/// Returns the work that the controllers have yet to do at the last revision.
pub(super) fn check_settled(round: &Round) -> Vec<Finding> {
    rules::progress::check(&round.store.borrow(), &round.perturber.log())
}

/// Checks the rules that hold at every revision.
pub(super) fn check(round: &Round) -> Vec<Finding> {
    rules::check(&round.store.borrow(), &round.perturber.log(), &round.counts)
}
