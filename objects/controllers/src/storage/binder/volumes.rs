//! The volume's side of a binding: Available, Bound, Released or Failed.
//!
//! Invariant: the binder never touches the files of its own machine, whatever a `hostPath` names.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{delete, update, update_status};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;

use super::provisioning::{self, BINDER_FINALIZER, BUILT_IN, MIGRATED_TO, PROVISIONED_BY};
use super::{BOUND_BY_CONTROLLER, VolumeBinder, matching};
use crate::storage::fields::{ClaimFields, VolumeFields};

impl VolumeBinder {
    pub(super) async fn reconcile_volume(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(volume) = self.volumes.get(key) else { return Ok(None) };
        if let Some(marked) = provisioning::with_volume_marks(&volume) {
            update(&self.client, &marked).await?;
            return Ok(None);
        }
        if volume.claim_uid().is_none() {
            self.set_phase(&volume, "Available", None).await?;
            return Ok(None);
        }
        let is_disposable = volume.annotations().contains_key(PROVISIONED_BY)
            && volume.reclaim_policy() == "Delete";
        match self.claim_of(&volume).await?.map(|claim| (claim.volume_key(), claim)) {
            Some((None, claim)) => self.report_mode_mismatch(&volume, &claim),
            Some((Some(chosen), _)) if chosen == *key => {
                self.set_phase(&volume, "Bound", None).await?;
            }
            Some(_) if !is_disposable => self.unbind(&volume).await?,
            _ if is_released(&volume) => self.reclaim(&volume).await?,
            _ => {
                self.set_phase(&volume, "Released", None).await?;
            }
        }
        Ok(None)
    }

    /// Returns the claim whose UID the volume references, if that claim still exists.
    async fn claim_of(
        &self,
        volume: &PersistentVolume,
    ) -> Result<Option<Arc<PersistentVolumeClaim>>, Error> {
        let key = volume.claim_key().unwrap_or_default();
        let cached = self.claims.get(&key).filter(|claim| volume.is_bound_to(claim));
        // The API server does not validate a claim reference, and it becomes part of a URL here.
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.chars().all(|it| it.is_ascii_alphanumeric() || "-.".contains(it))
        };
        if cached.is_some()
            || is_released(volume)
            || !is_name(&key.namespace)
            || !is_name(&key.name)
        {
            return Ok(cached);
        }
        let live = Api::namespaced(self.client.clone(), &key.namespace).get_opt(&key.name).await?;
        Ok(live.filter(|claim| volume.is_bound_to(claim)).map(Arc::new))
    }

    fn report_mode_mismatch(&self, volume: &PersistentVolume, claim: &PersistentVolumeClaim) {
        if matching::same_volume_mode(volume, claim) {
            return;
        }
        let message = |volume: &str, claim: &str| {
            format!(
                "Cannot bind PersistentVolume{volume} to requested PersistentVolumeClaim{claim} \
                 due to incompatible volumeMode."
            )
        };
        let names = [volume.name_any(), claim.name_any()].map(|name| format!(" {name:?}"));
        self.recorder.warning(volume, "VolumeMismatch", message("", &names[1]));
        self.recorder.warning(claim, "VolumeMismatch", message(&names[0], ""));
    }

    /// Unbinds the volume from its claim. A reservation that a user made is kept.
    pub(super) async fn unbind(&self, volume: &PersistentVolume) -> Result<(), Error> {
        let mut volume = volume.clone();
        let by_user = volume.annotations_mut().remove(BOUND_BY_CONTROLLER).is_none();
        match &mut volume.spec.get_or_insert_default().claim_ref {
            Some(claim) if by_user => claim.uid = None,
            claim => *claim = None,
        }
        update(&self.client, &volume).await?;
        Ok(())
    }

    async fn reclaim(&self, volume: &PersistentVolume) -> Result<(), Error> {
        match volume.reclaim_policy() {
            _ if volume.annotations().contains_key(MIGRATED_TO) => Ok(()),
            "Recycle" => self.recycle(volume).await,
            "Delete" if !has_external_deleter(volume) => self.delete_volume(volume).await,
            _ => Ok(()),
        }
    }

    async fn delete_volume(&self, volume: &PersistentVolume) -> Result<(), Error> {
        if let Some(message) = deletion_obstacle(volume) {
            return self.fail(volume, "VolumeFailedDelete", message).await;
        }
        if !is_being_deleted(&volume.metadata) {
            delete(&self.client, volume).await?;
        } else if volume.finalizers().iter().any(|name| name == BINDER_FINALIZER) {
            let mut volume = volume.clone();
            volume.finalizers_mut().retain(|name| name != BINDER_FINALIZER);
            update(&self.client, &volume).await?;
        }
        Ok(())
    }

    pub(super) async fn fail(
        &self,
        volume: &PersistentVolume,
        reason: &str,
        message: String,
    ) -> Result<(), Error> {
        if volume.phase() != "Failed" {
            self.set_phase(volume, "Failed", Some(message.clone())).await?;
            self.recorder.warning(volume, reason, message);
        }
        Ok(())
    }

    pub(super) async fn set_phase(
        &self,
        volume: &PersistentVolume,
        phase: &str,
        message: Option<String>,
    ) -> Result<PersistentVolume, Error> {
        let mut volume = volume.clone();
        if volume.phase() == phase {
            return Ok(volume);
        }
        let status = volume.status.get_or_insert_default();
        (status.phase, status.message) = (Some(phase.to_owned()), message);
        Ok(update_status(&self.client, &volume).await?)
    }
}

pub(super) fn is_released(volume: &PersistentVolume) -> bool {
    matches!(volume.phase(), "Released" | "Failed")
}

fn provisioner(volume: &PersistentVolume) -> Option<&str> {
    volume.annotations().get(PROVISIONED_BY).map(String::as_str).filter(|name| !name.is_empty())
}

fn has_external_deleter(volume: &PersistentVolume) -> bool {
    let is_csi = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    provisioner(volume).map_or(is_csi, |name| !name.starts_with(BUILT_IN))
}

/// Returns the reason why the binder cannot delete a volume, if any. Compat: only host paths below
/// `/tmp` are deletable.
fn deletion_obstacle(volume: &PersistentVolume) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    match (provisioner(volume), &spec.host_path) {
        (None | Some("kubernetes.io/host-path"), Some(source)) => {
            let path = &source.path;
            let is_kept = path.split_once("/tmp/").is_none_or(|(_, rest)| rest.is_empty());
            is_kept.then(|| {
                format!("host_path deleter only supports /tmp/.+ but received provided {path}")
            })
        }
        (Some(plugin), _) => Some(format!("no volume plugin matched name: {plugin}")),
        (None, None) => Some(format!(
            "error getting deleter volume plugin for volume {:?}: no {}volume plugin matched",
            volume.name_any(),
            if spec.nfs.is_some() { "deletable " } else { "" },
        )),
    }
}
