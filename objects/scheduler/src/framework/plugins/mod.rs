//! The scheduler plugins, with kube-scheduler's names, order, weights and messages. Each plugin has
//! a file and an entry in the plugin table.
//!
//! A filter is prepared once per pod and then called per node. A score function rates all feasible
//! nodes from 0 to [`SCORE_MAX`]. Both return `None` if they do not apply to the pod.

pub(crate) mod default_preemption;
pub(crate) mod dynamic_resources;
mod image_locality;
mod inter_pod_affinity;
pub(crate) mod node_affinity;
mod node_declared_features;
mod node_ports;
mod node_resources_balanced_allocation;
mod node_resources_fit;
mod node_unschedulable;
mod node_volume_limits;
mod pod_topology_spread;
mod taint_toleration;
pub(crate) mod volume_binding;
mod volume_restrictions;
mod volume_zone;

use super::cycle::Cycle;
use super::rejection::{Rejection, RejectionReason};
use crate::queue::Trigger::{self, Capacity, Devices, Storage, Topology};
use crate::snapshot::{NodeInfo, NodeView};

const SCORE_MAX: i64 = 100;

pub(crate) type NodeFilter<'a> = Box<dyn Fn(&NodeView<'_>) -> Result<(), Rejection> + 'a>;
/// The result of preparing a filter for a pod. An error rejects all nodes at once.
type PreFilter<'a> = Result<Option<NodeFilter<'a>>, Rejection>;
type FilterFunction = for<'a> fn(&'a Cycle<'a>) -> PreFilter<'a>;
type ScoreFunction = fn(&Cycle<'_>, &[&NodeInfo]) -> Option<Vec<i64>>;

#[derive(Debug)]
pub(crate) struct SchedulerPlugin {
    pub(crate) name: &'static str,
    pub(crate) filter: Option<FilterFunction>,
    /// The events that may resolve a rejection by the plugin's filter, besides a change of a node
    /// or of the pod.
    pub(crate) triggers: &'static [Trigger],
    pub(crate) score: Option<ScoreFunction>,
    pub(crate) weight: i64,
}

pub(crate) static PLUGINS: &[SchedulerPlugin] = &[
    plugin("SchedulingGates"),
    plugin("PrioritySort"),
    // A pod that names its node never enters the queue.
    plugin("NodeName").filters(|_| Ok(None), &[]),
    plugin("NodeUnschedulable").filters(node_unschedulable::filter, &[]),
    plugin("TaintToleration")
        .filters(taint_toleration::filter, &[])
        .scores(taint_toleration::score, 3),
    plugin("NodeAffinity").filters(node_affinity::filter, &[]).scores(node_affinity::score, 2),
    plugin("NodePorts").filters(node_ports::filter, &[Capacity]),
    plugin("NodeResourcesFit")
        .filters(node_resources_fit::filter, &[Capacity])
        .scores(node_resources_fit::score, 1),
    plugin("VolumeRestrictions").filters(volume_restrictions::filter, &[Capacity, Storage]),
    plugin("NodeVolumeLimits").filters(node_volume_limits::filter, &[Capacity, Storage]),
    plugin("VolumeBinding")
        .filters(volume_binding::filter, &[Storage])
        .scores(volume_binding::score, 1),
    plugin("VolumeZone").filters(volume_zone::filter, &[Storage]),
    plugin("PodTopologySpread")
        .filters(pod_topology_spread::filter, &[Capacity, Topology])
        .scores(pod_topology_spread::score, 2),
    plugin("InterPodAffinity")
        .filters(inter_pod_affinity::filter, &[Capacity, Topology])
        .scores(inter_pod_affinity::score, 2),
    plugin("DynamicResources")
        .filters(dynamic_resources::filter, &[Devices])
        .scores(dynamic_resources::score, 2),
    plugin("DefaultPreemption"),
    plugin("NodeResourcesBalancedAllocation").scores(node_resources_balanced_allocation::score, 1),
    plugin("ImageLocality").scores(image_locality::score, 1),
    plugin("DefaultBinder"),
    plugin("NodeDeclaredFeatures").filters(node_declared_features::filter, &[]),
];

const fn plugin(name: &'static str) -> SchedulerPlugin {
    SchedulerPlugin { name, filter: None, triggers: &[], score: None, weight: 1 }
}

impl SchedulerPlugin {
    const fn filters(self, filter: FilterFunction, triggers: &'static [Trigger]) -> Self {
        Self { filter: Some(filter), triggers, ..self }
    }

    const fn scores(self, score: ScoreFunction, weight: i64) -> Self {
        Self { score: Some(score), weight, ..self }
    }
}

fn per_node<'a>(check: impl Fn(&NodeView<'_>) -> Result<(), Rejection> + 'a) -> PreFilter<'a> {
    Ok(Some(Box::new(check)))
}

fn unsuitable_if(condition: bool, reason: RejectionReason) -> Result<(), Rejection> {
    if condition { Err(Rejection::unsuitable(reason)) } else { Ok(()) }
}

fn occupied_if(condition: bool, reason: RejectionReason) -> Result<(), Rejection> {
    if condition { Err(Rejection::occupied(reason)) } else { Ok(()) }
}

/// Scales points so that the highest becomes [`SCORE_MAX`]; `None` if no node has any.
fn scale(points: Vec<i64>) -> Option<Vec<i64>> {
    let highest = points.iter().copied().max().filter(|highest| *highest > 0)?;
    Some(points.into_iter().map(|points| points * SCORE_MAX / highest).collect())
}
