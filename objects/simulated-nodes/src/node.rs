//! The status reports and heartbeats of simulated nodes.
//!
//! Invariants: while a node exists, its Lease is renewed every ten seconds and its status every
//! five minutes. Labels, taints and capacity that a user set are left alone. A node that a user
//! stopped (`kubectl annotate node node-1 engram.dev/kubelet=stopped`) sends nothing, as if it had
//! lost power.

use std::collections::{HashMap, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use controller_runtime::api::{Api, body};
use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::{self, Error, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::{Value, json};
use values::time::text as time_text;

use crate::WORKERS;
use crate::addresses::{ADDED_NODES, Addresses, NUMBERED_NODES};

pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The annotation that marks a node as simulated. Its value is `true` on nodes from `--sim-nodes`,
/// and `added` on other nodes.
pub(super) const SIMULATED_ANNOTATION: &str = "engram.dev/simulated";
/// The annotation that stops a simulated node when its value is `stopped`.
const KUBELET: &str = "engram.dev/kubelet";
/// The duration of a node's Lease. *Source*: the kubelet uses 40 s and renews the Lease every 10 s.
const LEASE_S: i32 = 40;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which an unchanged node status is sent again. *Source*: the kubelet.
const STATUS_REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// A worker sends two requests for a node whose status is due. With requests of a second, its round
/// then still ends within the nodes' grace period.
const NODES_PER_WORKER: usize = 20;
const LEASES: &str = "kube-node-lease";

/// Returns N for a node named `node-N`.
fn number_of(node: &Node) -> Option<u32> {
    node.metadata.name.as_ref()?.strip_prefix("node-")?.parse().ok()
}

/// Returns the first `InternalIP` address of each IP family from a node's status.
pub(super) fn addresses_of(node: &Node) -> impl Iterator<Item = &str> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let mut internal = all.filter(|it| it.type_ == "InternalIP").map(|it| it.address.as_str());
    let first = internal.next();
    let second =
        first.and_then(|first| internal.find(|it| it.contains(':') != first.contains(':')));
    first.into_iter().chain(second)
}

/// Returns a node's primary address.
pub(super) fn address_of(node: &Node) -> Option<&str> {
    addresses_of(node).next()
}

/// Returns whether the node is simulated and is not left over from an earlier run with a larger
/// `--sim-nodes`.
pub(super) fn is_simulated(node_count: usize, node: &Node) -> bool {
    let is_counted = number_of(node).is_none_or(|it| it as usize <= node_count);
    node.annotations().get(SIMULATED_ANNOTATION).is_some_and(|mark| is_counted || mark != "true")
}

/// Returns whether this process simulates the node and no user has stopped it.
pub(super) fn is_alive(node_count: usize, node: &Node) -> bool {
    is_simulated(node_count, node)
        && node.annotations().get(KUBELET).is_none_or(|it| it != "stopped")
}

struct Kubelets {
    context: Context,
    /// The value of `--sim-nodes`.
    node_count: usize,
    nodes: Informer<Node>,
    queue: Queue<ObjectKey>,
    /// The nodes of `--sim-nodes` that this process has neither registered nor found yet.
    unregistered: Mutex<HashSet<ObjectKey>>,
    last_heartbeats: Mutex<HashMap<ObjectKey, Instant>>,
    addresses: Mutex<Addresses>,
}

/// Registers the numbered nodes, and keeps all simulated ones alive until shutdown.
pub(super) async fn run(context: &Context, node_count: usize) {
    let numbered = (1..=node_count).map(|it| ObjectKey::new("", format!("node-{it}")));
    let queue = Queue::new();
    numbered.clone().for_each(|key| queue.add(key));
    let kubelets = Arc::new(Kubelets {
        context: context.clone(),
        node_count,
        nodes: context.informer(),
        queue: queue.clone(),
        unregistered: Mutex::new(numbered.collect()),
        last_heartbeats: Mutex::default(),
        addresses: Mutex::default(),
    });
    on_change(&kubelets.nodes, &kubelets, Kubelets::node_changed);
    let workers = WORKERS.max(node_count / NODES_PER_WORKER);
    reconcile_keys(context, "simulated-nodes", workers, &queue, &kubelets, |it, key| {
        it.send_heartbeat(key.clone()).boxed()
    })
    .await;
}

impl Kubelets {
    fn node_changed(&self, change: &Change<Node>) {
        let node = change.object();
        let (key, uid) = (ObjectKey::of(&**node), node.uid().unwrap_or_default());
        if self.unregistered.lock().remove(&key) && !is_simulated(self.node_count, node) {
            tracing::warn!(node = %key, "is a real node, not simulated");
        }
        if let Some(address) = address_of(node).and_then(|it| it.parse().ok()) {
            self.addresses.lock().record(&uid, address);
        }
        match change {
            Change::Updated { old, .. } if is_alive(self.node_count, old) => return,
            Change::Deleted(_) => self.addresses.lock().release(&uid),
            _ => {}
        }
        self.last_heartbeats.lock().remove(&key);
        self.queue.add(key);
    }

    async fn send_heartbeat(&self, key: ObjectKey) -> ReconcileResult {
        let api: Api<Node> = Api::all(self.context.client.clone());
        let now = self.context.clock.now();
        if self.unregistered.lock().contains(&key) {
            let mut node = Node::default();
            node.metadata.name = Some(key.name.to_string());
            let mut report = self.report(&node, now);
            report["metadata"]["annotations"][SIMULATED_ANNOTATION] = "true".into();
            (report["apiVersion"], report["kind"]) = ("v1".into(), "Node".into());
            // The watch queues the new node again for its first heartbeat.
            return match api.call(|to| to.create(&PostParams::default(), body(&report))).await {
                Err(error) if !error::is_already_exists(&error) => Err(error.into()),
                _ => Ok(None),
            };
        }
        let Some(node) = self.nodes.get(&key).filter(|it| is_alive(self.node_count, it)) else {
            return Ok(None);
        };
        if is_due(&node, now) || address_of(&node).is_none() {
            let patch = Patch::Strategic(self.report(&node, now));
            error::ignore_not_found(
                api.patch_status(&key.name, &PatchParams::default(), &patch).await,
            )?;
        } else if self
            .last_heartbeats
            .lock()
            .get(&key)
            .is_some_and(|last| last.elapsed() < HEARTBEAT_INTERVAL)
        {
            // This is a stale timer from before the node was stopped or replaced. The last
            // heartbeat has set its own timer.
            return Ok(None);
        }
        renew(&Api::namespaced(self.context.client.clone(), LEASES), &key.name, &node, now).await?;
        self.last_heartbeats.lock().insert(key, Instant::now());
        Ok(Some(HEARTBEAT_INTERVAL))
    }

    /// Builds a patch with the node's status and any standard kubelet labels that the node lacks.
    fn report(&self, node: &Node, now: Timestamp) -> Value {
        let name = node.name_any();
        let address = match (address_of(node), number_of(node)) {
            (Some(known), _) => known.to_owned(),
            (_, Some(number)) => {
                Ipv4Addr::from(NUMBERED_NODES.to_bits() + number % 65_535).to_string()
            }
            _ => self
                .addresses
                .lock()
                .get_or_allocate(&node.uid().unwrap_or_default(), ADDED_NODES)
                .to_string(),
        };
        let labels = [
            (HOSTNAME, name.as_str()),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", "amd64"),
        ];
        let labels: Value = labels
            .into_iter()
            .filter(|(key, value)| !node.labels().contains_key(*key) && value.len() < 64)
            .flat_map(|(key, value)| {
                let beta = (key != HOSTNAME).then(|| (format!("beta.{key}"), value));
                beta.into_iter().chain([(key.to_owned(), value)])
            })
            .collect();
        json!({"metadata": {"name": name, "labels": labels}, "status": status(node, &address, now)})
    }
}

fn is_due(node: &Node, now: Timestamp) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready = conditions.into_iter().flatten().find(|it| it.type_ == "Ready");
    let Some(ready) = ready.filter(|it| it.status == "True") else { return true };
    let last = ready.last_heartbeat_time.as_ref().map(|time| time.0);
    last.is_none_or(|last| now.duration_since(last).unsigned_abs() >= STATUS_REPORT_INTERVAL)
}

fn status(node: &Node, address: &str, now: Timestamp) -> Value {
    let name = &node.name_any();
    let mut allocatable = json!({
        "cpu": "32", "memory": "256Gi", "pods": "110", "ephemeral-storage": "1Ti",
        "hugepages-1Gi": "0", "hugepages-2Mi": "0",
    });
    let given = node.status.clone().unwrap_or_default();
    for (resource, amount) in given.capacity.iter().chain(&given.allocatable).flatten() {
        allocatable[resource] = json!(amount);
    }
    let mut capacity = allocatable.clone();
    for (resource, amount) in given.capacity.iter().flatten() {
        capacity[resource] = json!(amount);
    }
    // The node declares support for every kind of in-place pod resize.
    let features =
        ["InPlacePodLevelResourcesVerticalScaling", "InPlacePodVerticalScalingInitContainers"];
    json!({
        "capacity": capacity,
        "allocatable": allocatable,
        "addresses": [
            { "type": "InternalIP", "address": address },
            { "type": "Hostname", "address": name },
        ],
        "conditions": conditions(node, now),
        "nodeInfo": node_info(name),
        "declaredFeatures": given.declared_features.unwrap_or(features.map(str::to_owned).into()),
        "phase": "Running",
    })
}

fn conditions(node: &Node, now: Timestamp) -> Vec<Value> {
    let known = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let since = |name: &str, state: &str| {
        let same = known.into_iter().flatten().find(|it| it.type_ == name && it.status == state);
        let since = same.and_then(|it| it.last_transition_time.as_ref()).map(|time| time.0);
        time_text(since.unwrap_or(now))
    };
    let kinds = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "sufficient PID available"),
    ];
    let pressures = kinds
        .map(|(name, state, reason, what)| (name, state, reason, format!("kubelet has {what}")));
    let ready = ("Ready", "True", "KubeletReady", "kubelet is posting ready status".to_owned());
    pressures
        .into_iter()
        .chain([ready])
        .map(|(name, state, reason, message)| {
            json!({
                "type": name, "status": state, "reason": reason, "message": message,
                "lastHeartbeatTime": time_text(now), "lastTransitionTime": since(name, state),
            })
        })
        .collect()
}

fn node_info(name: &str) -> Value {
    json!({
        "machineID": name, "systemUUID": name, "bootID": name,
        "kernelVersion": "simulated", "osImage": "Engram simulated node",
        "containerRuntimeVersion": "simulated://1",
        "kubeletVersion": values::release::VERSION, "kubeProxyVersion": "",
        "operatingSystem": "linux", "architecture": "amd64",
    })
}

async fn renew(leases: &Api<Lease>, name: &str, node: &Node, now: Timestamp) -> Result<(), Error> {
    let spec = LeaseSpec {
        holder_identity: Some(name.to_owned()),
        lease_duration_seconds: Some(LEASE_S),
        renew_time: Some(MicroTime(now)),
        ..LeaseSpec::default()
    };
    let patch = Patch::Merge(json!({ "spec": spec }));
    let renewed = leases.call(|to| to.patch(name, &PatchParams::default(), &patch)).await;
    if error::ignore_not_found(renewed)?.is_some() {
        return Ok(());
    }
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: name.to_owned(),
        uid: node.metadata.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    };
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let lease = Lease { metadata, spec: Some(spec) };
    match leases.create(&PostParams::default(), &lease).await {
        Err(error) if error::is_already_exists(&error) => Ok(()),
        other => Ok(other.map(drop)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready_since(seconds: i64) -> Node {
        let now = Timestamp::from_second(1_000_000).expect("a time");
        let heard = Timestamp::from_second(1_000_000 - seconds).expect("a time");
        let mut node: Node =
            serde_json::from_value(json!({ "metadata": { "name": "node-1" } })).expect("a node");
        let mut status = status(&node, "10.128.0.1", now);
        for condition in status["conditions"].as_array_mut().expect("a list") {
            condition["lastHeartbeatTime"] = json!(time_text(heard));
        }
        node.status = serde_json::from_value(status).expect("a status");
        node
    }

    #[test]
    fn unchanged_node_status_is_resent_only_after_five_minutes() {
        let now = Timestamp::from_second(1_000_000).expect("a time");
        assert!(!is_due(&ready_since(299), now));
        assert!(is_due(&ready_since(300), now));
        let mut unknown = ready_since(10);
        let conditions = unknown.status.as_mut().and_then(|it| it.conditions.as_mut());
        conditions.expect("conditions")[3].status = "Unknown".to_owned();
        assert!(is_due(&unknown, now), "a node marked Unknown reports immediately");
    }

    #[test]
    fn unchanged_condition_keeps_its_last_transition_time() {
        let node = ready_since(100);
        let later = Timestamp::from_second(2_000_000).expect("a time");
        let ready = &conditions(&node, later)[3];
        assert_eq!(ready["lastTransitionTime"], json!("1970-01-12T13:46:40Z"));
        assert_eq!(ready["lastHeartbeatTime"], json!(time_text(later)));
    }
}
