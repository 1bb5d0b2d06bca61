//! The PodTopologyLabels admission plugin: labels a pod with the zone and region of its node, so
//! that applications in the pod can read them.

use api_base::status::Status;
use api_base::validation::edit::{ensure_object, set};
use api_storage::cache::Object;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use registry::errors::from_cache_error;
use schema::Value;

use super::NODES;

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// The PodTopologyLabels admission plugin.
#[derive(Debug)]
pub(super) struct PodTopologyLabels;

#[async_trait]
#[outline::bodies]
impl Plugin for PodTopologyLabels {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating
            && request.operation == AdmissionOperation::Create
            && matches!(request.resource(), ("", "pods", "" | "binding"))
    }

    /// Labels a new pod or a Binding. Adds nothing if the node is not known yet.
    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        let node = if request.creates("", "pods") {
            &object["spec"]["nodeName"]
        } else if object["target"]["kind"] == "Node" {
            &object["target"]["name"]
        } else {
            return Ok(());
        };
        let (Some(name), Some(nodes)) = (node.as_str(), cluster.resource(NODES)) else {
            return Ok(());
        };
        let node = cluster.cache(&nodes).get(None, name, Some("0")).await;
        if let Some(node) = node.map_err(|error| from_cache_error(&nodes, "get", error))? {
            copy_labels(&node, object);
        }
        Ok(())
    }
}

fn copy_labels(node: &Object, object: &mut Value) {
    for label in LABELS {
        if let Some(value) = node.labels().get(label)
            && let Some(metadata) = ensure_object(object, "metadata")
            && let Some(labels) = ensure_object(metadata, "labels")
        {
            set(labels, label, value);
        }
    }
}
