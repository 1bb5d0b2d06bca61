//! What a PersistentVolumeClaim owes to its StorageClass: the admission plugins
//! DefaultStorageClass, by which claims without a class get one, and PersistentVolumeClaimResize,
//! by which they grow only where the class lets them.

use async_trait::async_trait;
use schema::Value;
use values::quantity::Amount;

use super::storage_class::DEFAULT;
use crate::registry::request::{RequestContext, Target};
use crate::registry::{Behaviour, Registry, refusals};
use crate::resources::default_class;
use crate::status::Status;

const CLASSES: (&str, &str, &str) = ("storage.k8s.io", "v1", "storageclasses");
/// Where the class stood before the spec had a field for it; it counts before that.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// What claims do that needs their classes.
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
        let names_none = old.is_none() && class_of(claim).is_none();
        if !names_none || !registry.runs_plugin("DefaultStorageClass") {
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
        let refuse = |why| Err(refusals::of_admission(&target.resource, claim, why));
        if old["status"]["phase"] != "Bound" {
            return refuse("Only bound persistent volume claims can be expanded");
        }
        let name = class_of(claim).filter(|name| !name.is_empty() && class_of(old) == Some(name));
        let class = match name {
            Some(name) => registry.named(CLASSES, "", name).await?,
            None => None,
        };
        if class.is_some_and(|class| class["allowVolumeExpansion"] == true) {
            return Ok(());
        }
        refuse(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions \
             the pvc must support resize",
        )
    }
}

/// The class that a claim names. An empty one is named too: it means none.
fn class_of(claim: &Value) -> Option<&str> {
    let annotated = claim["metadata"]["annotations"][CLASS].as_str();
    annotated.or_else(|| claim["spec"]["storageClassName"].as_str())
}

fn size(claim: &Value) -> Amount {
    Amount::of_json(&claim["spec"]["resources"]["requests"]["storage"]).unwrap_or_default()
}
