//! The DefaultIngressClass admission plugin: gives the default IngressClass to a new Ingress
//! without a class.

use api_base::status::Status;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin, ResourceId};
use resources::networking::ingress::CLASS;
use resources::networking::ingress_class::DEFAULT;
use schema::Value;

use super::default_class;

const CLASSES: ResourceId = ("networking.k8s.io", "v1", "ingressclasses");

/// The DefaultIngressClass admission plugin.
#[derive(Debug)]
pub(super) struct DefaultIngressClass;

#[async_trait]
#[outline::bodies]
impl Plugin for DefaultIngressClass {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating && request.creates("networking.k8s.io", "ingresses")
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        ingress: &mut Value,
    ) -> Result<(), Status> {
        if ingress["spec"]["ingressClassName"].is_null()
            && ingress["metadata"]["annotations"][CLASS].is_null()
            && let Some(name) = default_class::find_name(cluster, CLASSES, &[DEFAULT]).await?
        {
            ingress["spec"]["ingressClassName"] = name.into();
        }
        Ok(())
    }
}
