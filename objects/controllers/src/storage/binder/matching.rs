//! Matches volumes to claims.
//!
//! Must not know: the API.

use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::selector::selects;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;

use crate::storage::fields::{ClaimFields, VolumeFields};

/// Returns the best of `volumes` for a claim. Prefers the fewest access modes, so that versatile
/// volumes stay free, then a volume reserved for the claim, then the smallest volume.
pub(super) fn best_volume(
    claim: &PersistentVolumeClaim,
    volumes: Vec<Arc<PersistentVolume>>,
) -> Option<Arc<PersistentVolume>> {
    let selector = claim.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let is_offered = |volume: &PersistentVolume| match volume.claim_key() {
        Some(_) => volume.is_reserved_for(claim),
        None => selector.is_none_or(|selector| selects(selector, volume.metadata.labels.as_ref())),
    };
    volumes
        .into_iter()
        .filter(|volume| is_offered(volume) && mismatch(volume, claim).is_none())
        .min_by_key(|it| (it.access_modes().len(), it.claim_key().is_none(), it.size()))
}

/// Returns Kubernetes' message for why a volume does not match a claim, or `None` if it matches. A
/// volume reserved for the claim may have any storage class.
pub(super) fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    if is_being_deleted(&volume.metadata) {
        return Some(format!("the volume is marked for deletion {:?}", volume.name_any()));
    }
    let (offer, claim_spec) = (volume.spec.as_ref(), claim.spec.as_ref());
    let offered = offer.and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let requested = claim_spec.and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let modes = claim_spec.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    let same_class = volume.class() == claim.class().unwrap_or_default();
    let checks = [
        (volume.size() >= claim.requested_size(), "requested PV is too small"),
        (same_class || volume.is_reserved_for(claim), "storageClassName does not match"),
        (
            offered.unwrap_or("") == requested.unwrap_or(""),
            "volumeAttributesClassName does not match",
        ),
        (same_volume_mode(volume, claim), "incompatible volumeMode"),
        (modes.iter().all(|mode| volume.access_modes().contains(mode)), "incompatible accessMode"),
    ];
    checks.into_iter().find(|(passes, _)| !passes).map(|(_, reason)| reason.to_owned())
}

pub(super) fn same_volume_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    let requested = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    offered.unwrap_or("Filesystem") == requested.unwrap_or("Filesystem")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the size of the volume chosen for a 15Gi claim from a 10Gi volume, a 25Gi volume and
    /// the given volume.
    fn choice(size: &str, mut spec: Value) -> String {
        let plain =
            |size: &str| json!({"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"]});
        for (key, value) in plain(size).as_object().unwrap() {
            spec.as_object_mut().unwrap().entry(key).or_insert(value.clone());
        }
        let volumes = [plain("10Gi"), spec, plain("25Gi")]
            .map(|spec| Arc::new(serde_json::from_value(json!({"spec": spec})).unwrap()));
        let claim = json!({"metadata": {"name": "c", "uid": "now"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "15Gi"}}}});
        let claim = serde_json::from_value(claim).unwrap();
        best_volume(&claim, volumes.into()).unwrap().size().to_string()
    }

    #[test]
    fn claim_gets_the_smallest_matching_volume() {
        assert_eq!(choice("1Ti", json!({})), "25Gi");
        assert_eq!(choice("16G", json!({})), "25Gi");
        assert_eq!(choice("15Gi", json!({})), "15Gi");
        for other in [
            json!({"storageClassName": "fast"}),
            json!({"volumeMode": "Block"}),
            json!({"volumeAttributesClassName": "gold"}),
            json!({"accessModes": ["ReadOnlyMany"]}),
            json!({"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}),
            json!({"claimRef": {"name": "d"}}),
            json!({"claimRef": {"name": "c", "uid": "earlier"}}),
        ] {
            assert_eq!(choice("15Gi", other.clone()), "25Gi", "{other}");
        }
    }

    #[test]
    fn reserved_volume_of_any_class_is_preferred_if_large_enough() {
        let reserved = json!({"claimRef": {"name": "c"}, "storageClassName": "fast"});
        assert_eq!(choice("1Ti", reserved.clone()), "1Ti");
        assert_eq!(choice("1Gi", reserved), "25Gi");
    }
}
