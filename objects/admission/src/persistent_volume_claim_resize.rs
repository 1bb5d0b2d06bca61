//! The PersistentVolumeClaimResize admission plugin: lets a claim grow only if its StorageClass
//! allows expansion.

use api_base::status::Status;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use values::quantity::Amount;

use super::default_storage_class::{STORAGE_CLASSES, class_of};

/// The PersistentVolumeClaimResize admission plugin.
#[derive(Debug)]
pub(super) struct PersistentVolumeClaimResize;

#[async_trait]
#[outline::bodies]
impl Plugin for PersistentVolumeClaimResize {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.updates("", "persistentvolumeclaims", "")
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        claim: &Value,
    ) -> Result<(), Status> {
        let Some(old) = request.old.filter(|old| size(claim) > size(old)) else { return Ok(()) };
        let reject = |reason: &str| Err(request.forbidden(claim, reason));
        if old["status"]["phase"] != "Bound" {
            return reject("Only bound persistent volume claims can be expanded");
        }
        let name = class_of(claim).filter(|name| !name.is_empty() && class_of(old) == Some(name));
        let class = match name {
            Some(name) => cluster.get(STORAGE_CLASSES, "", name).await?,
            None => None,
        };
        if class.is_some_and(|class| class["allowVolumeExpansion"] == true) {
            return Ok(());
        }
        reject(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions \
             the pvc must support resize",
        )
    }
}

fn size(claim: &Value) -> Amount {
    Amount::from_json(&claim["spec"]["resources"]["requests"]["storage"]).unwrap_or_default()
}
