//! `VolumeZone`: a volume with zone or region labels is usable only in that zone or region.

use controller_runtime::key::ObjectKey;
use kube::ResourceExt;

use super::volume_binding::{class_name, find_claim, volume_key};
use super::{Cycle, PreFilter, Rejection, RejectionReason, per_node, unsuitable_if};
use crate::framework::volume_topology::{BETA_REGION_LABEL, BETA_ZONE_LABEL, REGION_LABEL};
use crate::snapshot::ZONE_LABEL;

/// The topology labels of a volume, each with the equivalent label that a node may have instead.
const LABELS: [(&str, &str); 4] = [
    (BETA_ZONE_LABEL, ZONE_LABEL),
    (BETA_REGION_LABEL, REGION_LABEL),
    (ZONE_LABEL, ZONE_LABEL),
    (REGION_LABEL, REGION_LABEL),
];

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let mut needs = Vec::new();
    for claim in cycle.pod.named_claims() {
        let claim = find_claim(cycle, &claim)?;
        let Some(key) = volume_key(&claim) else {
            check_late_binding(cycle, class_name(&claim)).map_err(Rejection::unsuitable)?;
            continue;
        };
        let Some(volume) = cycle.objects.volumes.get(&key) else {
            return Err(Rejection::unsuitable(RejectionReason::VolumeNotFound { volume: key }));
        };
        for (label, successor) in LABELS {
            // Compat: a list with an empty item restricts nothing.
            let places = volume.labels().get(label).filter(|it| !it.split("__").any(str::is_empty));
            needs.extend(places.map(|places| (label, successor, places.clone())));
        }
    }
    if needs.is_empty() {
        return Ok(None);
    }
    per_node(move |view| {
        let has_zones = LABELS.iter().any(|(label, _)| view.node.label(label).is_some());
        let reaches_all = needs.iter().all(|(label, successor, places)| {
            let here = view.node.label(label).or_else(|| view.node.label(successor));
            places.split("__").any(|place| Some(place) == here)
        });
        unsuitable_if(has_zones && !reaches_all, RejectionReason::VolumeZoneConflict)
    })
}

/// Rejects an unbound claim of this class, unless the claim waits for its first consumer.
fn check_late_binding(cycle: &Cycle<'_>, class: &str) -> Result<(), RejectionReason> {
    match cycle.objects.storage_classes.get(&ObjectKey::new("", class)) {
        Some(it) if it.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer") => Ok(()),
        Some(_) => Err(RejectionReason::ClaimWithoutVolume),
        None if class.is_empty() => Err(RejectionReason::ClaimWithoutClass),
        None => Err(RejectionReason::StorageClassNotFound { class: class.to_owned() }),
    }
}
