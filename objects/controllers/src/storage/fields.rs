//! Reads the optional fields of claims and volumes.

use std::collections::BTreeMap;

use controller_runtime::key::ObjectKey;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource;
use kube::ResourceExt;
use values::quantity::Quantity;

/// The annotation on a volume whose file system has yet to be expanded. Its value is the current
/// size of the file system.
pub(super) const SIZE_BEFORE_RESIZE: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";
/// The legacy annotation for the storage class. It takes precedence over `storageClassName`.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";

pub(super) trait ClaimFields {
    /// Returns the claim's storage class: `None` if the default class applies, or an empty string
    /// if the claim wants no class.
    fn class(&self) -> Option<&str>;
    fn volume_key(&self) -> Option<ObjectKey>;
    fn phase(&self) -> &str;
    fn requested_size(&self) -> Quantity;
    fn granted_size(&self) -> Quantity;
}

impl ClaimFields for PersistentVolumeClaim {
    fn class(&self) -> Option<&str> {
        let field = || self.spec.as_ref()?.storage_class_name.as_ref();
        self.annotations().get(CLASS).or_else(field).map(String::as_str)
    }

    fn volume_key(&self) -> Option<ObjectKey> {
        let name = self.spec.as_ref()?.volume_name.as_ref().filter(|name| !name.is_empty())?;
        Some(ObjectKey::new("", name))
    }

    fn phase(&self) -> &str {
        self.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
    }

    fn requested_size(&self) -> Quantity {
        storage(self.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()))
    }

    fn granted_size(&self) -> Quantity {
        storage(self.status.as_ref().and_then(|status| status.capacity.as_ref()))
    }
}

pub(super) trait VolumeFields {
    fn class(&self) -> &str;
    fn phase(&self) -> &str;
    fn size(&self) -> Quantity;
    fn access_modes(&self) -> &[String];
    fn reclaim_policy(&self) -> &str;
    /// Returns the key of the claim that the volume is reserved for or bound to.
    fn claim_key(&self) -> Option<ObjectKey>;
    /// Returns the UID of the bound claim, or `None` while the volume is at most reserved by name.
    fn claim_uid(&self) -> Option<&str>;

    fn is_bound_to(&self, claim: &PersistentVolumeClaim) -> bool {
        self.claim_uid().is_some() && self.claim_uid() == claim.metadata.uid.as_deref()
    }

    fn is_reserved_for(&self, claim: &PersistentVolumeClaim) -> bool {
        self.claim_key() == Some(ObjectKey::of(claim))
            && (self.claim_uid().is_none() || self.is_bound_to(claim))
    }
}

impl VolumeFields for PersistentVolume {
    fn class(&self) -> &str {
        let field = || self.spec.as_ref()?.storage_class_name.as_ref();
        self.annotations().get(CLASS).or_else(field).map_or("", String::as_str)
    }

    fn phase(&self) -> &str {
        self.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
    }

    fn size(&self) -> Quantity {
        storage(self.spec.as_ref().and_then(|spec| spec.capacity.as_ref()))
    }

    fn access_modes(&self) -> &[String] {
        self.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default()
    }

    fn reclaim_policy(&self) -> &str {
        let spec = self.spec.as_ref();
        spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain")
    }

    fn claim_key(&self) -> Option<ObjectKey> {
        let ObjectReference { namespace, name, .. } = self.spec.as_ref()?.claim_ref.as_ref()?;
        Some(ObjectKey::new(
            namespace.clone().unwrap_or_default(),
            name.clone().unwrap_or_default(),
        ))
    }

    fn claim_uid(&self) -> Option<&str> {
        self.spec.as_ref()?.claim_ref.as_ref()?.uid.as_deref().filter(|uid| !uid.is_empty())
    }
}

fn storage(amounts: Option<&BTreeMap<String, resource::Quantity>>) -> Quantity {
    let size = amounts.and_then(|amounts| Quantity::parse(&amounts.get("storage")?.0).ok());
    size.unwrap_or_else(|| Quantity::from(0))
}
