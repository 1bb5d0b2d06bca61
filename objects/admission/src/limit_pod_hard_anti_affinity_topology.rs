//! The LimitPodHardAntiAffinityTopology admission plugin: a pod may keep other pods off its node,
//! but not out of a whole zone or region.

use api_base::status::Status;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The LimitPodHardAntiAffinityTopology admission plugin.
#[derive(Debug)]
pub(super) struct LimitPodHardAntiAffinityTopology;

#[async_trait]
#[outline::bodies]
impl Plugin for LimitPodHardAntiAffinityTopology {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.writes("", "pods")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        let anti_affinity = &pod["spec"]["affinity"]["podAntiAffinity"];
        let terms = anti_affinity["requiredDuringSchedulingIgnoredDuringExecution"].as_array();
        let mut keys = terms.into_iter().flatten().filter_map(|term| term["topologyKey"].as_str());
        let Some(key) = keys.find(|key| *key != HOSTNAME) else { return Ok(()) };
        let reason = format!(
            "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key \
             {HOSTNAME} is allowed"
        );
        Err(request.forbidden(pod, reason))
    }
}
