//! Two admission plugins for PersistentVolumeClaims. DefaultStorageClass gives the default
//! StorageClass to claims without a class. PersistentVolumeClaimResize lets a claim grow only if
//! its class allows expansion.

use async_trait::async_trait;
use schema::Value;
use values::quantity::Amount;

use super::storage_class::DEFAULT;
use crate::registry::request::{RequestContext, Target};
use crate::registry::{Behaviour, Registry, errors};
use crate::resources::default_class;
use crate::status::Status;

const CLASSES: (&str, &str, &str) = ("storage.k8s.io", "v1", "storageclasses");
/// The legacy annotation that held the storage class before `spec.storageClassName` existed. It
/// takes precedence over that field.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The admission steps for PersistentVolumeClaims that depend on their StorageClass.
pub(crate) struct ClaimClasses;

#[async_trait]
impl Behaviour for ClaimClasses {
    async fn admit(
        &self,
        registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        claim: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let has_no_class = old.is_none() && class_of(claim).is_none();
        if !has_no_class || !registry.runs_plugin("DefaultStorageClass") {
            return Ok(());
        }
        if let Some(name) = default_class::name(registry, CLASSES, &DEFAULT).await? {
            claim["spec"]["storageClassName"] = name.into();
        }
        Ok(())
    }

    async fn check(
        &self,
        registry: &Registry,
        _context: &RequestContext,
        target: &Target,
        claim: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let Some(old) = old.filter(|old| size(claim) > size(old)) else { return Ok(()) };
        if !registry.runs_plugin("PersistentVolumeClaimResize") {
            return Ok(());
        }
        let reject = |reason| Err(errors::admission_forbidden(&target.resource, claim, reason));
        if old["status"]["phase"] != "Bound" {
            return reject("Only bound persistent volume claims can be expanded");
        }
        let name = class_of(claim).filter(|name| !name.is_empty() && class_of(old) == Some(name));
        let class = match name {
            Some(name) => registry.get_referenced(CLASSES, "", name).await?,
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

/// Returns the storage class that a claim specifies. An empty name is returned too: it explicitly
/// requests no class.
fn class_of(claim: &Value) -> Option<&str> {
    let annotated = claim["metadata"]["annotations"][CLASS].as_str();
    annotated.or_else(|| claim["spec"]["storageClassName"].as_str())
}

fn size(claim: &Value) -> Amount {
    Amount::from_json(&claim["spec"]["resources"]["requests"]["storage"]).unwrap_or_default()
}
