//! The StorageObjectInUseProtection admission plugin: gives new volumes, claims and attribute
//! classes a finalizer, which a controller removes once the object is no longer in use.

use api_base::status::Status;
use api_base::validation::edit::add_finalizer;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use schema::Value;

/// The StorageObjectInUseProtection admission plugin.
#[derive(Debug)]
pub(super) struct StorageObjectInUseProtection;

#[async_trait]
#[outline::bodies]
impl Plugin for StorageObjectInUseProtection {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating
            && request.operation == AdmissionOperation::Create
            && finalizer(request.resource()).is_some()
    }

    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        if let Some(finalizer) = finalizer(request.resource()) {
            add_finalizer(object, finalizer);
        }
        Ok(())
    }
}

/// Returns the finalizer for a group, resource and subresource, if its objects are protected.
pub fn finalizer(resource: (&str, &str, &str)) -> Option<&'static str> {
    match resource {
        ("", "persistentvolumes", "") => Some("kubernetes.io/pv-protection"),
        ("", "persistentvolumeclaims", "") => Some("kubernetes.io/pvc-protection"),
        ("storage.k8s.io", "volumeattributesclasses", "") => Some("kubernetes.io/vac-protection"),
        _ => None,
    }
}
