//! Starts the binding of a pod's claims, and waits until the volume binder has completed it.

use controller_runtime::key::ObjectKey;
use controller_runtime::recorder::reference_to;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::ReservingWrites;
use crate::framework::objects::ClusterObjects;
use crate::framework::placement::Placement;
use crate::framework::plugins::volume_binding::{
    SELECTED_NODE, VolumeChoice, is_bound, refers_to, volume_key,
};
use crate::framework::volume_topology::is_attachable;
use crate::write_error::{BindingError, WriteError};
use crate::writer::{SchedulerWriter, version};

/// Writes each choice to its volume or claim, and returns the resulting resource versions.
pub(super) async fn bind(
    writes: &mut ReservingWrites<'_>,
    placement: &Placement,
) -> Result<Vec<u64>, BindingError> {
    let writer = writes.writer;
    let (node, mut versions) = (placement.node.as_str(), Vec::new());
    for VolumeChoice { claim, volume, .. } in &placement.volumes {
        let written = if let Some(volume) = volume {
            let build_patch = |volume: &PersistentVolume| prebind_patch(volume, claim);
            writes
                .edit(&writer.objects.volumes, &**volume, &build_patch)
                .await
                .map(|it| version(&*it))
        } else {
            let build_patch = |claim: &PersistentVolumeClaim| select_node(claim, node);
            writes
                .edit(&writer.objects.claims, &**claim, &build_patch)
                .await
                .map(|it| version(&*it))
        };
        versions.push(written.map_err(BindingError::VolumeWrite)?);
    }
    Ok(versions)
}

pub(super) async fn wait(
    writer: &SchedulerWriter,
    placement: &Placement,
    versions: &[u64],
) -> Result<(), WriteError> {
    // An abort must not be blamed on volumes if the pod only waits for devices.
    if placement.volumes.is_empty() {
        return Ok(());
    }
    let all_bound = || {
        placement.volumes.iter().zip(versions).try_fold(true, |all, (choice, written)| {
            Ok(is_complete(&writer.objects, choice, &placement.node, *written)? && all)
        })
    };
    let wait = writer.wait_until(placement.profile.args.volume_binding.timeout(), &all_bound);
    placement.unless_aborted(wait).await
}

fn prebind_patch(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
) -> Result<Option<Value>, WriteError> {
    let mut patch = json!({ "spec": { "claimRef": reference_to(claim) } });
    match volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) {
        None => {
            patch["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"] = json!("yes")
        }
        Some(reference) if reference.uid == claim.metadata.uid => return Ok(None),
        Some(_) if refers_to(volume, claim) => {}
        Some(_) => return Err(WriteError::VolumeTaken { volume: volume.name_any() }),
    }
    Ok(Some(patch))
}

fn select_node(claim: &PersistentVolumeClaim, node: &str) -> Result<Option<Value>, WriteError> {
    match claim.annotations().get(SELECTED_NODE) {
        None => Ok(Some(json!({ "metadata": { "annotations": { SELECTED_NODE: node } } }))),
        Some(selected) if selected == node => Ok(None),
        Some(other) => {
            Err(WriteError::OtherNodeSelected { claim: claim.name_any(), node: other.clone() })
        }
    }
}

/// Returns whether the claim is bound to a volume that the node can reach. `written` is the
/// resource version of the volume or claim after the scheduler's write.
fn is_complete(
    objects: &ClusterObjects,
    choice: &VolumeChoice,
    node_name: &str,
    written: u64,
) -> Result<bool, WriteError> {
    let step = if choice.volume.is_some() { "binding" } else { "provisioning pvc" };
    let missing =
        |resource, key: &ObjectKey| WriteError::NotFound { step, resource, key: key.clone() };
    let node = objects.nodes.get(&ObjectKey::new("", node_name));
    let node = node.ok_or_else(|| WriteError::NodeNotFound { node: node_name.to_owned() })?;
    let key = ObjectKey::of(&*choice.claim);
    let claim = objects.claims.get(&key).ok_or_else(|| missing("persistentvolumeclaims", &key))?;
    if let Some(volume) = &choice.volume {
        let key = ObjectKey::of(&**volume);
        let volume = objects.volumes.get(&key).ok_or_else(|| missing("persistentvolumes", &key))?;
        if version(&*volume) < written {
            return Ok(false);
        } else if !refers_to(&volume, &claim) {
            return Err(WriteError::ClaimRefReset { volume: key.name });
        }
    } else if version(&*claim) < written {
        return Ok(false);
    } else if claim.annotations().get(SELECTED_NODE).is_none_or(|selected| selected != node_name) {
        // A provisioner removes the annotation to request another node.
        return Err(WriteError::ProvisioningFailed { claim: key.name });
    }
    match volume_key(&claim).and_then(|key| objects.volumes.get(&key)) {
        Some(volume) if !is_attachable(objects, &volume, &node) => {
            Err(WriteError::VolumeUnreachable {
                volume: volume.name_any(),
                node: node_name.to_owned(),
            })
        }
        volume => Ok(volume.is_some() && is_bound(&claim)),
    }
}
