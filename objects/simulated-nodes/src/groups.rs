//! Node groups: a simulated node is copied while there are pending pods that would fit on a copy,
//! and a copy is deleted when it has been idle for a while.
//!
//! Invariants: a copy is named with the lowest free number, so a stale cache or a restart never
//! creates a duplicate. A copy is tainted one pass before it is deleted, so that the scheduler
//! stops using it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::{self, Error, ReconcileResult};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, controller_reference};
use controller_runtime::objects::pods::{condition, is_active, is_finished};
use controller_runtime::objects::tolerations::tolerates;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, NodeSpec, NodeStatus, Pod, Taint};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, PostParams, Preconditions};
use parking_lot::Mutex;
use values::selector::Operator;

use crate::capacity::NodeResources;
use crate::node::{self, HOSTNAME, SIMULATED_ANNOTATION};
use crate::program::after;

/// The annotation that turns a node into a group. Its value is the maximum number of copies of the
/// node.
const COPIES_MAX: &str = "engram.dev/max-copies";
/// The annotation that sets how many seconds a copy may be idle before it is deleted.
const IDLE: &str = "engram.dev/idle-seconds";
const IDLE_SECONDS: u16 = 60;
/// The taint of a copy that is about to be deleted. Compat: the cluster autoscaler uses the same
/// taint.
const DELETION_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
/// How long a copy counts as new, so that the scheduler can still fill it. The scheduler retries a
/// pod within ten seconds.
const FRESH_SECONDS: i64 = 15;
/// How long a pod cannot trigger another scale-up after it failed to be scheduled on an empty copy.
const SCALE_UP_BACKOFF_SECONDS: i64 = 600;
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

struct NodeGroups {
    context: Context,
    /// The value of `--sim-nodes`.
    node_count: usize,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    recorder: Recorder,
    states: Mutex<HashMap<ObjectKey, NodeGroupState>>,
}

/// The state of a node group that is kept between passes. Losing it only delays a deletion.
#[derive(Default)]
struct NodeGroupState {
    /// The time at which each idle copy became idle, by node name.
    idle: HashMap<String, Timestamp>,
    /// The time until which each pod cannot trigger a scale-up, by pod UID.
    backoff_until: HashMap<Option<String>, Timestamp>,
}

/// Scales the node groups until shutdown.
pub(super) async fn run(context: &Context, node_count: usize) {
    let groups = Arc::new(NodeGroups {
        context: context.clone(),
        node_count,
        nodes: context.informer(),
        pods: context.informer(),
        recorder: context.recorder("cluster-autoscaler"),
        states: Mutex::default(),
    });
    let queue = Queue::new();
    let to = queue.clone();
    on_change(&groups.nodes, &groups, move |groups, change| {
        if change.object().annotations().contains_key(COPIES_MAX) {
            let key = ObjectKey::of(&**change.object());
            groups.states.lock().entry(key.clone()).or_insert_with(|| {
                to.add(key);
                NodeGroupState::default()
            });
        }
    });
    reconcile_keys(context, "node-groups", 1, &queue, &groups, |it, key| {
        it.reconcile(key.clone()).boxed()
    })
    .await;
}

impl NodeGroups {
    async fn reconcile(&self, key: ObjectKey) -> ReconcileResult {
        let (template, mut state) = {
            let mut states = self.states.lock();
            let is_model = |it: &Arc<Node>| {
                node::is_simulated(self.node_count, it) && it.annotations().contains_key(COPIES_MAX)
            };
            let Some(template) = self.nodes.get(&key).filter(is_model) else {
                states.remove(&key);
                return Ok(None);
            };
            (template, std::mem::take(states.entry(key.clone()).or_default()))
        };
        let passed = self.pass(&template, &mut state).await;
        self.states.lock().insert(key, state);
        if let Err(error) = passed
            && !error.is_conflict()
        {
            self.recorder.warning(&*template, "FailedToScaleGroup", error.to_string());
        }
        Ok(Some(SCAN_INTERVAL))
    }

    async fn pass(&self, template: &Node, state: &mut NodeGroupState) -> Result<(), Error> {
        let number = |key: &str, default: u16| {
            let parsed = template.annotations().get(key).map_or(Ok(default), |text| text.parse());
            parsed.map_err(|_| Error::Object(format!("{key} must be a number from 0 to 65535")))
        };
        let (max_copies, idle_seconds) = (number(COPIES_MAX, 0)?, number(IDLE, IDLE_SECONDS)?);
        let (now, blank) = (self.context.clock.now(), copy_of(template, 0));
        state.backoff_until.retain(|_, until| now < *until);
        let mut waiting = self.pods.indexed("");
        waiting.retain(|pod| {
            !state.backoff_until.contains_key(&pod.metadata.uid) && would_fit(&blank, pod)
        });

        let copies = self.nodes.controlled_by(&template.metadata);
        let idle_before = std::mem::take(&mut state.idle);
        let mut capacities = Vec::new();
        for copy in &copies {
            let pods = self.pods.indexed(&copy.name_any());
            let is_idle = pods.iter().all(|pod| is_finished(pod) || is_daemon(pod));
            let is_fresh =
                copy.creation_timestamp().is_some_and(|it| now < after(it.0, FRESH_SECONDS));
            if !waiting.is_empty() && (is_idle || is_fresh) {
                capacities.push(NodeResources::free(copy, pods.iter().map(Arc::as_ref)));
            }
            let since = idle_before.get(&copy.name_any()).copied().unwrap_or(now);
            state.idle.extend(is_idle.then(|| (copy.name_any(), since)));
            let is_due = is_idle
                && after(since, idle_seconds.into()) <= now
                && (waiting.is_empty() || !is_fresh);
            if is_due && !taints(copy).iter().any(|it| it.key == DELETION_TAINT) {
                let until = after(now, SCALE_UP_BACKOFF_SECONDS);
                let old = waiting
                    .iter()
                    .filter(|pod| pod.creation_timestamp().is_some_and(|it| it.0 < since));
                state.backoff_until.extend(old.map(|pod| (pod.uid(), until)));
            }
            self.retire(copy, is_due).await?;
        }
        self.scale_up(template, copies.len(), max_copies.into(), &waiting, capacities).await
    }

    /// Adds copies for the pending pods that fit into none of the free capacities in `capacities`.
    async fn scale_up(
        &self,
        template: &Node,
        mut count: usize,
        max_copies: usize,
        waiting: &[Arc<Pod>],
        mut capacities: Vec<NodeResources>,
    ) -> Result<(), Error> {
        let api = Api::<Node>::all(self.context.client.clone());
        let mut unused = (1..=max_copies)
            .map(|number| copy_of(template, number))
            .filter(|it| self.nodes.get(&ObjectKey::of(it)).is_none());
        // Choose all copies before the first write, after which the cache may show more copies than
        // were counted.
        let mut new = Vec::new();
        for pod in waiting {
            let requested = NodeResources::requested(pod.spec.as_ref());
            if count + new.len() < max_copies
                && !capacities.iter().any(|capacity| capacity.can_fit(&requested))
            {
                new.extend(unused.next().map(|copy| (pod, copy)));
                capacities.push(NodeResources::free(template, []));
            }
            if let Some(capacity) =
                capacities.iter_mut().find(|capacity| capacity.can_fit(&requested))
            {
                capacity.take(&requested);
            }
        }
        for (pod, copy) in new {
            match api.create(&PostParams::default(), &copy).await {
                Err(error) if error::is_already_exists(&error) => break,
                created => created?,
            };
            let change =
                format!("{} {count}->{} (max: {max_copies})", template.name_any(), count + 1);
            self.recorder.normal(
                &**pod,
                "TriggeredScaleUp",
                format!("pod triggered scale-up: [{{{change}}}]"),
            );
            count += 1;
        }
        Ok(())
    }

    /// Taints a copy that is due for deletion, or deletes it if it is already tainted. Removes the
    /// taint if the copy is needed again.
    async fn retire(&self, copy: &Node, is_due: bool) -> Result<(), Error> {
        let is_leaving = taints(copy).iter().any(|it| it.key == DELETION_TAINT);
        // A kubelet may not delete a node.
        let api = || Api::<Node>::all(self.context.client_of("node-controller"));
        if is_due && is_leaving {
            let same = Preconditions { uid: copy.uid(), resource_version: None };
            let params = DeleteParams::default().preconditions(same);
            error::ignore_not_found(api().delete(&copy.name_any(), &params).await)?;
            self.recorder.normal(copy, "ScaleDown", "removed the idle node");
        } else if is_due != is_leaving {
            let mut changed = copy.clone();
            let taints = changed.spec.get_or_insert_default().taints.get_or_insert_default();
            taints.retain(|it| it.key != DELETION_TAINT);
            let (key, effect) = (DELETION_TAINT.to_owned(), "NoSchedule".to_owned());
            taints.extend(is_due.then(|| Taint { key, effect, ..Taint::default() }));
            api().replace(&copy.name_any(), &PostParams::default(), &changed).await?;
        }
        Ok(())
    }
}

/// Builds a node with the labels, the capacity and the user-defined taints of the template node.
fn copy_of(template: &Node, number: usize) -> Node {
    let name = format!("{}-{number}", template.name_any());
    let own = taints(template).iter().filter(|it| !it.key.starts_with("node.kubernetes.io/"));
    let NodeStatus { capacity, allocatable, .. } = template.status.clone().unwrap_or_default();
    let mut copy = Node {
        spec: Some(NodeSpec { taints: Some(own.cloned().collect()), ..NodeSpec::default() }),
        status: Some(NodeStatus { capacity, allocatable, ..NodeStatus::default() }),
        ..Node::default()
    };
    copy.labels_mut().clone_from(template.labels());
    copy.labels_mut().insert(HOSTNAME.to_owned(), name.clone());
    copy.annotations_mut().insert(SIMULATED_ANNOTATION.to_owned(), "added".to_owned());
    copy.owner_references_mut().push(controller_reference(template));
    copy.metadata.name = Some(name);
    copy
}

fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

fn is_daemon(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// Returns whether the pod is unschedulable and would fit on this node if the node were empty.
fn would_fit(node: &Node, pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let reason = condition(pod, "PodScheduled").and_then(|it| it.reason.as_deref());
    let label = |key: &str| node.labels().get(key).map(String::as_str);
    let matches = |term: &NodeSelectorTerm| {
        term.match_fields.is_none()
            && term.match_expressions.iter().flatten().all(|it| {
                let values = it.values.as_deref().unwrap_or_default();
                Operator::from_node_selector_name(&it.operator)
                    .is_some_and(|op| op.holds(label(&it.key), values))
            })
    };
    let affinity = spec.affinity.as_ref().and_then(|it| it.node_affinity.as_ref());
    let required =
        affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    let is_tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || spec.tolerations.iter().flatten().any(|it| tolerates(it, taint))
    };
    reason == Some("Unschedulable")
        && is_active(pod)
        && spec.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && required.is_none_or(|it| it.node_selector_terms.iter().any(matches))
        && taints(node).iter().all(is_tolerated)
        && NodeResources::free(node, []).can_fit(&NodeResources::requested(Some(spec)))
}
