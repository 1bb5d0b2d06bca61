//! The workloads that compete for something scarce: CPU, host ports, devices and pod ranges.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::objects::{PREFIX, State, has_finished, is_active, is_placed, name};
use super::owners::name_next;
use super::request::{POOL, SHARED_POOL, UserRequest, build_server_spec, build_task_spec};

/// The number of unfinished pods of a workload, which is more than fit at once.
const COMPETING_PODS: usize = 6;
/// The number of nodes for preemption, each of which fits one pod.
const PREEMPTION_NODES: usize = 4;

fn create_node(name: &str, pool: &str, cpu: &str) -> UserRequest {
    let node = json!({
        "metadata": {"labels": {POOL: pool}, "annotations": {"engram.dev/simulated": "added"}},
        "status": {"allocatable": {"cpu": cpu, "pods": "500"}},
    });
    UserRequest::create("nodes", "", name, node)
}

pub(super) fn create_shared_nodes() -> Vec<UserRequest> {
    (0..2).map(|at| create_node(&format!("{PREFIX}{at}"), SHARED_POOL, "4")).collect()
}

/// Deletes the finished pods, and adds a short pod, which `edit` completes, while few are left.
fn compete(
    state: State<'_>,
    random: &mut ChaCha8Rng,
    edit: impl FnOnce(&mut Value, &mut ChaCha8Rng),
) -> Vec<UserRequest> {
    let (finished, waiting): (Vec<_>, Vec<_>) =
        state.list("pods").into_iter().partition(|pod| has_finished(pod));
    let delete = |pod: &&Value| UserRequest::delete("pods", state.namespace, name(pod));
    let mut requests = Vec::from_iter(finished.iter().take(1).map(delete));
    if waiting.len() < COMPETING_PODS {
        let mut spec = build_task_spec(&format!("sleep {}", random.random_range(1..3)));
        edit(&mut spec, random);
        let name = name_next(state, random);
        requests.push(UserRequest::create("pods", state.namespace, &name, json!({"spec": spec})));
    } else if random.random_ratio(1, 10) {
        requests.extend(waiting.choose(random).map(delete));
    }
    requests
}

pub(super) fn use_cpu(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    compete(state, random, |spec, random| request_cpu(spec, random.random_range(2..4)))
}

fn request_cpu(spec: &mut Value, cpu: u32) {
    spec["containers"][0]["resources"]["requests"]["cpu"] = json!(cpu.to_string());
}

pub(super) fn use_host_ports(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    compete(state, random, |spec, _| {
        spec["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
    })
}

/// Publishes the devices that both workloads with claims share.
pub(super) fn prepare_devices(state: State<'_>, _: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let mut requests = vec![UserRequest::create("deviceclasses", "", "work", json!({"spec": {}}))];
    // Most devices are on one node, so that most pods choose among the same devices.
    for (at, count) in [10, 1].into_iter().enumerate() {
        let node = format!("{PREFIX}{at}");
        let slice = json!({"spec": {
            "driver": "work.test",
            "nodeName": node,
            "pool": {"name": node, "generation": 1, "resourceSliceCount": 1},
            "devices": Vec::from_iter((0..count).map(|at| json!({"name": format!("gpu-{at}")}))),
        }});
        requests.push(UserRequest::create("resourceslices", "", &node, slice));
    }
    let wanted = json!([{"name": "one", "exactly": {"deviceClassName": "work"}}]);
    let template = json!({"spec": {"spec": {"devices": {"requests": wanted}}}});
    requests.push(UserRequest::create("resourceclaimtemplates", state.namespace, "one", template));
    requests
}

pub(super) fn claim_one_device(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    compete(state, random, |spec, _| claim_devices(spec, 1))
}

pub(super) fn claim_several_devices(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    compete(state, random, |spec, random| claim_devices(spec, random.random_range(2..4)))
}

fn claim_devices(spec: &mut Value, count: u32) {
    let claim = |at| json!({"name": format!("claim-{at}"), "resourceClaimTemplateName": "one"});
    spec["resourceClaims"] = (0..count).map(claim).collect();
}

pub(super) fn prepare_preemption(state: State<'_>, _: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let pool = state.namespace;
    let nodes = (0..PREEMPTION_NODES).map(|at| create_node(&format!("{pool}-{at}"), pool, "1"));
    nodes
        .chain([UserRequest::create("priorityclasses", "", pool, json!({"value": 1000}))])
        .collect()
}

/// Fills the nodes with pods of low priority, and then adds one short pod of high priority.
pub(super) fn preempt(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let (high, low): (Vec<_>, Vec<_>) =
        state.list("pods").into_iter().partition(|pod| pod["spec"]["restartPolicy"] == "Never");
    if let Some(pod) = high.first() {
        let delete = || UserRequest::delete("pods", state.namespace, name(pod));
        return Vec::from_iter(has_finished(pod).then(delete));
    }
    let mut spec = build_server_spec();
    let mut count = PREEMPTION_NODES.saturating_sub(low.len());
    if low.iter().filter(|pod| is_placed(pod) && is_active(pod)).count() == PREEMPTION_NODES {
        spec = build_task_spec("true");
        spec["priorityClassName"] = json!(state.namespace);
        count = 1;
    }
    spec["nodeSelector"][POOL] = json!(state.namespace);
    request_cpu(&mut spec, 1);
    let create = |_| {
        let name = name_next(state, random);
        UserRequest::create("pods", state.namespace, &name, json!({"spec": spec}))
    };
    (0..count).map(create).collect()
}

/// Adds and deletes nodes that run nothing, so that their names and pod ranges are used again.
pub(super) fn replace_nodes(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let name = format!("{}-{}", state.namespace, random.random_range(0..6));
    let request = match state.cluster().get("minions", &name) {
        Some(_) => UserRequest::delete("nodes", "", &name),
        None => UserRequest::create("nodes", "", &name, json!({"spec": {"unschedulable": true}})),
    };
    vec![request]
}
