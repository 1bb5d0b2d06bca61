//! `VolumeZone`: a volume with zone or region labels is usable only in that zone or region.

use kube::ResourceExt;

use super::volume_binding::{find_claim, volume_key};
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
        let Some(key) = volume_key(&*find_claim(cycle, &claim)?) else { continue };
        let Some(volume) = cycle.objects.volumes.get(&key) else {
            return Err(Rejection::unsuitable(RejectionReason::VolumeNotFound { volume: key }));
        };
        for (label, successor) in LABELS {
            let places = volume.labels().get(label).filter(|places| !places.is_empty());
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
