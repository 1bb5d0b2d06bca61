//! The DefaultStorageClass admission plugin: gives the default StorageClass to a new claim without
//! a class.

use api_base::status::Status;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin, ResourceId};
use resources::core::persistent_volume_claim::BETA_CLASS_ANNOTATION;
use resources::storage::storage_class::DEFAULT;
use schema::Value;

use super::default_class;

pub(super) const STORAGE_CLASSES: ResourceId = ("storage.k8s.io", "v1", "storageclasses");

/// The DefaultStorageClass admission plugin.
#[derive(Debug)]
pub(super) struct DefaultStorageClass;

#[async_trait]
#[outline::bodies]
impl Plugin for DefaultStorageClass {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating && request.creates("", "persistentvolumeclaims")
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        claim: &mut Value,
    ) -> Result<(), Status> {
        if class_of(claim).is_none()
            && let Some(name) = default_class::find_name(cluster, STORAGE_CLASSES, &DEFAULT).await?
        {
            claim["spec"]["storageClassName"] = name.into();
        }
        Ok(())
    }
}

/// Returns the storage class that a claim specifies. An empty name is returned too: it explicitly
/// requests no class. The legacy annotation takes precedence over `spec.storageClassName`.
pub(super) fn class_of(claim: &Value) -> Option<&str> {
    let annotated = claim["metadata"]["annotations"][BETA_CLASS_ANNOTATION].as_str();
    annotated.or_else(|| claim["spec"]["storageClassName"].as_str())
}
