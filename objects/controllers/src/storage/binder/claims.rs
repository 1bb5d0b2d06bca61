//! The claim's side of a binding: Pending, Bound or Lost.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{update, update_status};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::key::ObjectKey;
use controller_runtime::recorder::reference_to;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource;
use kube::ResourceExt;
use values::quantity::Quantity;

use super::{BIND_COMPLETED, BOUND_BY_CONTROLLER, VolumeBinder, matching, provisioning};
use crate::storage::fields::{ClaimFields, SIZE_BEFORE_RESIZE, VolumeFields};

impl VolumeBinder {
    pub(super) async fn reconcile_claim(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        if let Some(marked) = provisioning::with_claim_marks(&claim) {
            update(&self.client, &marked).await?;
        } else if claim.annotations().contains_key(BIND_COMPLETED) {
            self.check_binding(&claim).await?;
        } else if let Some(volume) = self.choose_volume(&claim) {
            self.bind(&claim, &volume).await?;
        } else {
            let claim = self.set_unbound_phase(&claim, "Pending").await?;
            if claim.volume_key().is_none() {
                self.request_volume(claim).await?;
            }
        }
        Ok(None)
    }

    /// Chooses a volume for an unbound claim. Records an event if the claim names a volume that it
    /// cannot bind to.
    fn choose_volume(&self, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
        let Some(key) = claim.volume_key() else {
            let class = claim.class().unwrap_or_default();
            // Order: with this order of the two reads, a volume that is reserved between them
            // appears in both instead of in neither.
            let waits = self.waits_for_consumer(class);
            let mut volumes = if waits { Vec::new() } else { self.free_volumes.get(class) };
            volumes.extend(self.volumes_by_claim.get(&ObjectKey::of(claim).to_string()));
            return matching::best_volume(claim, volumes);
        };
        let (volume, name) = (self.volumes.get(&key)?, &key.name);
        if volume.is_reserved_for(claim) {
            return Some(volume);
        }
        if volume.claim_key().is_some() {
            let message = format!("volume {name:?} already bound to a different claim.");
            self.recorder.warning(claim, "FailedBinding", message);
            return None;
        }
        let Some(detail) = matching::mismatch(&volume, claim) else { return Some(volume) };
        let message = format!("Cannot bind to requested volume {name:?}: {detail}");
        self.recorder.warning(claim, "VolumeMismatch", message);
        None
    }

    /// Repairs the binding of a claim that was bound, or marks the claim as lost.
    async fn check_binding(&self, claim: &PersistentVolumeClaim) -> Result<(), Error> {
        let is_usable = |it: &PersistentVolume| it.claim_key().is_none() || it.is_bound_to(claim);
        let key = claim.volume_key();
        let cached = key.as_ref().and_then(|key| self.volumes.get(key));
        if let Some(volume) = cached.filter(|volume| is_usable(volume)) {
            return self.bind(claim, &volume).await;
        }
        if claim.phase() == "Lost" {
            return Ok(());
        }
        let lost = |what| {
            ("ClaimLost", format!("Bound claim has lost {what}. Data on the volume is lost!"))
        };
        let (reason, message) = match key {
            None => lost("reference to PersistentVolume"),
            Some(key) => match Api::all(self.client.clone()).get_opt(&key.name).await? {
                None => lost("its PersistentVolume"),
                Some(volume) if is_usable(&volume) => return Err(Error::Behind(key.name)),
                Some(_) => {
                    let detail =
                        "Two claims are bound to the same volume, this one is bound incorrectly";
                    ("ClaimMisbound", detail.to_owned())
                }
            },
        };
        self.set_unbound_phase(claim, "Lost").await?;
        self.recorder.warning(claim, reason, message);
        Ok(())
    }

    /// Binds a claim to a volume. A binding takes four writes, and only the missing writes are
    /// performed.
    async fn bind(
        &self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
    ) -> Result<(), Error> {
        let mut volume = volume.clone();
        if !(volume.is_reserved_for(claim) && volume.is_bound_to(claim)) {
            if !volume.is_reserved_for(claim) {
                volume.annotations_mut().insert(BOUND_BY_CONTROLLER.into(), "yes".into());
            }
            volume.spec.get_or_insert_default().claim_ref = Some(reference_to(claim));
            volume = update(&self.client, &volume).await?;
        }
        let volume = self.set_phase(&volume, "Bound", None).await?;
        let mut claim = claim.clone();
        if !claim.annotations().contains_key(BIND_COMPLETED) {
            if claim.volume_key().is_none() {
                claim.spec.get_or_insert_default().volume_name = Some(volume.name_any());
                claim.annotations_mut().insert(BOUND_BY_CONTROLLER.into(), "yes".into());
            }
            claim.annotations_mut().insert(BIND_COMPLETED.into(), "yes".into());
            claim = update(&self.client, &claim).await?;
        }
        let bound = with_bound_status(&claim, &volume);
        if bound.status != claim.status {
            update_status(&self.client, &bound).await?;
        }
        Ok(())
    }

    async fn set_unbound_phase(
        &self,
        claim: &PersistentVolumeClaim,
        phase: &str,
    ) -> Result<PersistentVolumeClaim, Error> {
        let mut new = claim.clone();
        let status = new.status.get_or_insert_default();
        status.phase = Some(phase.to_owned());
        status.access_modes = None;
        status.capacity = None;
        status.current_volume_attributes_class_name = None;
        if new.status == claim.status {
            return Ok(new);
        }
        Ok(update_status(&self.client, &new).await?)
    }
}

/// Returns the claim with the status of a bound claim. Size and attributes are copied only at the
/// moment of binding, because the resizer writes them afterwards.
fn with_bound_status(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> PersistentVolumeClaim {
    let mut bound = claim.clone();
    let Some(spec) = &volume.spec else { return bound };
    let status = bound.status.get_or_insert_default();
    status.phase = Some("Bound".to_owned());
    status.access_modes = spec.access_modes.clone();
    if claim.phase() != "Bound" {
        let usable = volume.annotations().get(SIZE_BEFORE_RESIZE);
        status.capacity = match usable.filter(|size| Quantity::parse(size).is_ok()) {
            Some(size) => Some([("storage".to_owned(), resource::Quantity(size.clone()))].into()),
            None => spec.capacity.clone(),
        };
    }
    if claim.phase() == "Pending" {
        status.current_volume_attributes_class_name = spec.volume_attributes_class_name.clone();
    }
    bound
}
