//! `VolumeBinding`: the node must reach the pod's bound volumes, and each claim that waits for its
//! first consumer needs a free volume there or a provisioner that can create one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{is_being_deleted, is_controlled_by};
use controller_runtime::objects::selector::selects;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Volume};
use k8s_openapi::api::storage::v1::{CSIStorageCapacity, StorageClass};
use kube::ResourceExt;

use super::{Cycle, NodeInfo, PreFilter, Rejection, RejectionReason, per_node, unsuitable_if};
use crate::framework::config::args::score_on_curve;
use crate::framework::rejection::RejectionKind;
use crate::framework::volume_topology::{is_attachable, is_reachable};
use crate::quantity::units;

pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The volume chosen for an unbound claim on a node.
#[derive(Debug)]
pub(crate) struct VolumeChoice {
    pub(crate) claim: Arc<PersistentVolumeClaim>,
    /// The existing volume to bind, or `None` if a provisioner has to create the volume.
    pub(crate) volume: Option<Arc<PersistentVolume>>,
    /// The size of the volume or the provisioner's free space, if known.
    capacity_bytes: Option<i128>,
}

/// The volume choices that are being written, which the watches may not show yet.
#[derive(Debug, Default)]
pub(crate) struct VolumeReservations {
    claim_by_volume: HashMap<String, ObjectKey>,
    node_by_claim: HashMap<ObjectKey, String>,
}

impl VolumeReservations {
    pub(crate) fn reserve(&mut self, choice: &VolumeChoice, node: &str) {
        let claim = ObjectKey::of(&*choice.claim);
        if let Some(volume) = &choice.volume {
            self.claim_by_volume.insert(volume.name_any(), claim);
        } else {
            self.node_by_claim.insert(claim, node.to_owned());
        }
    }

    pub(crate) fn release(&mut self, choice: &VolumeChoice) {
        if let Some(volume) = &choice.volume {
            self.claim_by_volume.remove(&volume.name_any());
        } else {
            self.node_by_claim.remove(&ObjectKey::of(&*choice.claim));
        }
    }
}

/// The PersistentVolumeClaims of a pod, split into bound and unbound claims.
#[derive(Default)]
pub(crate) struct VolumeNeeds {
    /// The volumes of the bound claims. `None` stands for a volume that does not exist.
    bound: Vec<Option<Arc<PersistentVolume>>>,
    /// The unbound claims, smallest first.
    unbound: Vec<UnboundClaim>,
}

struct UnboundClaim {
    claim: Arc<PersistentVolumeClaim>,
    class: Arc<StorageClass>,
    size_bytes: i128,
    /// The node for which provisioning has already begun.
    selected_node: Option<String>,
    /// The volumes that match the claim, smallest first.
    volumes: Vec<Arc<PersistentVolume>>,
    /// The storage capacities that are large enough for the claim, or `None` if the driver does not
    /// publish its capacity.
    capacities: Option<Vec<Arc<CSIStorageCapacity>>>,
}

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let needs = VolumeNeeds::from_cycle(cycle)?;
    if needs.bound.is_empty() && needs.unbound.is_empty() {
        return Ok(None);
    }
    per_node(move |view| needs.choose(cycle, view.node).map(drop))
}

/// Scores nodes by the share of the chosen volumes that the pod would use. If all volumes have yet
/// to be provisioned, uses the share of the free capacity.
pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let needs = VolumeNeeds::from_cycle(cycle).ok().filter(|needs| !needs.unbound.is_empty())?;
    let curve = cycle.profile.args.volume_binding.curve();
    let scores = nodes.iter().map(|node| {
        let choices = needs.choose(cycle, node).unwrap_or_default();
        let has_volumes = choices.iter().any(|choice| choice.volume.is_some());
        let mut by_class: BTreeMap<&str, (i128, i128)> = BTreeMap::new();
        for choice in choices.iter().filter(|choice| choice.volume.is_some() == has_volumes) {
            let Some(capacity) = choice.capacity_bytes else { continue };
            let (used, all) = by_class.entry(class_name(&choice.claim)).or_default();
            *used += claim_bytes(&choice.claim);
            *all = if has_volumes { *all + capacity } else { capacity };
        }
        let percents = by_class.values().map(|(used, all)| (used * 100 / all.max(&1)).min(100));
        let sum: i64 = percents.map(|percent| score_on_curve(curve, percent as i64)).sum();
        (sum as f64 / by_class.len().max(1) as f64).round() as i64
    });
    Some(scores.collect())
}

impl VolumeNeeds {
    pub(crate) fn from_cycle(cycle: &Cycle<'_>) -> Result<Self, Rejection> {
        let (mut needs, mut waits_for_binder) = (Self::default(), false);
        for volume in cycle.pod.volumes() {
            let Some(key) = cycle.pod.claim_of(volume) else { continue };
            let claim = usable_claim(cycle, volume, &key)?;
            let class = cycle.objects.storage_classes.get(&ObjectKey::new("", class_name(&claim)));
            let late = class
                .filter(|it| it.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
            match (volume_key(&claim), late) {
                (Some(volume), _) if is_bound(&claim) => {
                    needs.bound.push(cycle.objects.volumes.get(&volume))
                }
                (None, Some(class)) => needs.unbound.push(UnboundClaim::new(cycle, claim, class)),
                _ => waits_for_binder = true,
            }
        }
        unsuitable_if(waits_for_binder, RejectionReason::UnboundImmediateClaim)?;
        needs.unbound.sort_by_key(|it| (it.size_bytes, it.claim.name_any()));
        needs.unbound.dedup_by_key(|it| it.claim.name_any());
        Ok(needs)
    }

    pub(crate) fn choose(
        &self,
        cycle: &Cycle<'_>,
        node: &NodeInfo,
    ) -> Result<Vec<VolumeChoice>, Rejection> {
        let bound_failure = self.bound.iter().find_map(|volume| match volume {
            Some(volume) => (!is_attachable(cycle.objects, volume, &node.object))
                .then_some(RejectionReason::VolumeNodeAffinity),
            None => Some(RejectionReason::BoundVolumeMissing),
        });
        let mut choices = Vec::new();
        let unbound_result = self
            .unbound
            .iter()
            .try_for_each(|claim| claim.choose(node, &choices).map(|choice| choices.push(choice)));
        let reasons: Vec<_> = bound_failure.into_iter().chain(unbound_result.err()).collect();
        if reasons.is_empty() {
            return Ok(choices);
        }
        Err(Rejection { kind: RejectionKind::Unsuitable, reasons })
    }
}

impl UnboundClaim {
    fn new(cycle: &Cycle<'_>, claim: Arc<PersistentVolumeClaim>, class: Arc<StorageClass>) -> Self {
        let reserved = cycle.volumes.node_by_claim.get(&ObjectKey::of(&*claim));
        let selected_node = claim.annotations().get(SELECTED_NODE).or(reserved).cloned();
        let volumes = if selected_node.is_none() { volumes_for(cycle, &claim) } else { Vec::new() };
        let size_bytes = claim_bytes(&claim);
        let driver = cycle.objects.csi_drivers.get(&ObjectKey::new("", &class.provisioner));
        let capacities = driver.filter(|it| it.spec.storage_capacity == Some(true)).map(|_| {
            let mut capacities = cycle.objects.capacities.indexed(class_name(&claim));
            capacities.retain(|it| {
                let largest = it.maximum_volume_size.as_ref().or(it.capacity.as_ref());
                largest.is_some_and(|largest| units(largest) >= size_bytes)
            });
            capacities
        });
        Self { claim, class, size_bytes, selected_node, volumes, capacities }
    }

    fn choose(
        &self,
        node: &NodeInfo,
        taken: &[VolumeChoice],
    ) -> Result<VolumeChoice, RejectionReason> {
        let claim = self.claim.clone();
        let free = self.volumes.iter().find(|volume| {
            let mut taken = taken.iter().filter_map(|choice| choice.volume.as_ref());
            is_reachable(volume, &node.object)
                && taken.all(|other| other.metadata.name != volume.metadata.name)
        });
        if let Some(volume) = free {
            let capacity_bytes = Some(volume_bytes(volume));
            return Ok(VolumeChoice { claim, volume: Some(volume.clone()), capacity_bytes });
        }
        if self.selected_node.as_ref().is_some_and(|selected| *selected != node.name)
            || !can_provision(&self.class, node)
        {
            return Err(RejectionReason::NoVolumeToBind);
        }
        let mut capacity_bytes = None;
        if let Some(capacities) = &self.capacities {
            let is_here = |selector| selects(selector, Some(node.object.labels()));
            let here = capacities.iter().find(|it| it.node_topology.as_ref().is_some_and(is_here));
            let here = here.ok_or(RejectionReason::NotEnoughStorage)?;
            capacity_bytes = here.capacity.as_ref().map(units);
        }
        Ok(VolumeChoice { claim, volume: None, capacity_bytes })
    }
}

fn usable_claim(
    cycle: &Cycle<'_>,
    volume: &Volume,
    key: &ObjectKey,
) -> Result<Arc<PersistentVolumeClaim>, Rejection> {
    let (name, pod) = (&key.name, cycle.pod);
    let claim = find_claim(cycle, key).map_err(|missing| match volume.ephemeral {
        Some(_) => {
            Rejection::unsuitable(RejectionReason::EphemeralClaimNotFound { claim: name.clone() })
        }
        None => missing,
    })?;
    let reason = if claim.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Lost") {
        let volume = volume_key(&claim).unwrap_or_default().name;
        RejectionReason::ClaimLost { claim: name.clone(), volume }
    } else if is_being_deleted(&claim.metadata) {
        RejectionReason::ClaimBeingDeleted { claim: name.clone() }
    } else if volume.ephemeral.is_some() && !is_controlled_by(&claim.metadata, &*pod.object) {
        RejectionReason::ClaimNotOwned { claim: key.clone(), pod: pod.key.clone() }
    } else {
        return Ok(claim);
    };
    Err(Rejection::unsuitable(reason))
}

/// Returns the volume that is reserved for the claim, or else the free volumes that match the
/// claim.
fn volumes_for(cycle: &Cycle<'_>, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
    let (key, size_bytes, mut free) = (ObjectKey::of(claim), claim_bytes(claim), Vec::new());
    let volumes = &cycle.objects.volumes;
    // Order: a volume that is bound to the claim between the two reads is in at least one of them.
    for volume in volumes.indexed("").into_iter().chain(volumes.indexed(&key.name)) {
        let (Some(wanted), Some(offer)) = (&claim.spec, &volume.spec) else { continue };
        let class =
            volume.annotations().get(CLASS_ANNOTATION).or(offer.storage_class_name.as_ref());
        if class.is_none_or(|class| class != class_name(claim))
            || is_being_deleted(&volume.metadata)
            || offer.volume_mode != wanted.volume_mode
            || offer.volume_attributes_class_name.as_deref().unwrap_or_default()
                != wanted.volume_attributes_class_name.as_deref().unwrap_or_default()
            || volume_bytes(&volume) < size_bytes
        {
            continue;
        }
        let reserved = cycle.volumes.claim_by_volume.get(&volume.name_any());
        if refers_to(&volume, claim) || reserved == Some(&key) {
            return vec![volume];
        }
        let modes = offer.access_modes.as_deref().unwrap_or_default();
        if offer.claim_ref.is_none()
            && reserved.is_none()
            && volume.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Available")
            && wanted.selector.as_ref().is_none_or(|it| selects(it, Some(volume.labels())))
            && wanted.access_modes.iter().flatten().all(|mode| modes.contains(mode))
        {
            free.push(volume);
        }
    }
    free.sort_by_cached_key(|volume| (volume_bytes(volume), volume.name_any()));
    free
}

fn can_provision(class: &StorageClass, node: &NodeInfo) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    let is_allowed =
        terms.iter().filter_map(|it| it.match_label_expressions.as_ref()).any(|term| {
            term.iter().all(|it| it.values.iter().any(|value| node.label(&it.key) == Some(value)))
        });
    class.provisioner != "kubernetes.io/no-provisioner" && (terms.is_empty() || is_allowed)
}

pub(super) fn find_claim(
    cycle: &Cycle<'_>,
    key: &ObjectKey,
) -> Result<Arc<PersistentVolumeClaim>, Rejection> {
    let missing =
        || Rejection::unsuitable(RejectionReason::ClaimNotFound { claim: key.name.clone() });
    cycle.objects.claims.get(key).ok_or_else(missing)
}

pub(super) fn class_name(claim: &PersistentVolumeClaim) -> &str {
    let in_spec = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
    claim.annotations().get(CLASS_ANNOTATION).or(in_spec).map_or("", String::as_str)
}

pub(crate) fn volume_key(claim: &PersistentVolumeClaim) -> Option<ObjectKey> {
    let name = claim.spec.as_ref()?.volume_name.as_ref().filter(|name| !name.is_empty())?;
    Some(ObjectKey::new("", name))
}

pub(crate) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key("pv.kubernetes.io/bind-completed")
}

pub(crate) fn refers_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()).is_some_and(|reference| {
        reference.name == claim.metadata.name
            && reference.namespace == claim.metadata.namespace
            && (reference.uid.is_none() || reference.uid == claim.metadata.uid)
    })
}

fn claim_bytes(claim: &PersistentVolumeClaim) -> i128 {
    let requests = claim.spec.as_ref().and_then(|it| it.resources.as_ref()?.requests.as_ref());
    requests.and_then(|requests| requests.get("storage")).map_or(0, units)
}

fn volume_bytes(volume: &PersistentVolume) -> i128 {
    volume.spec.as_ref().and_then(|it| it.capacity.as_ref()?.get("storage")).map_or(0, units)
}
