//! The PodTopologyLabels admission plugin: labels a pod with the zone and region of its node, so
//! that applications in the pod can read them.

use schema::Value;

use crate::registry::Registry;
use crate::validation::edit::{ensure_object, set};

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// Copies a node's topology labels to a new pod or to a Binding. Adds nothing if the node is not
/// known yet.
pub(super) fn add(registry: &Registry, object: &mut Value, node: &str) {
    if node.is_empty() || !registry.runs_plugin("PodTopologyLabels") {
        return;
    }
    let Some(resource) = registry.resource("", "v1", "nodes") else { return };
    let Some(node) = registry.cache(&resource).peek(None, node) else { return };
    for label in LABELS {
        if let Some(value) = node.labels().get(label)
            && let Some(metadata) = ensure_object(object, "metadata")
            && let Some(labels) = ensure_object(metadata, "labels")
        {
            set(labels, label, value.as_str());
        }
    }
}
