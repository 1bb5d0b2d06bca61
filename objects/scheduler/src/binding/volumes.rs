//! Starts the binding of a pod's claims, and waits until the volume binder has completed it.

use controller_runtime::api::Api;
use controller_runtime::key::ObjectKey;
use controller_runtime::recorder::reference_to;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::framework::objects::ClusterObjects;
use crate::framework::placement::Placement;
use crate::framework::plugins::volume_binding::{
    SELECTED_NODE, VolumeChoice, is_bound, is_reachable, refers_to, volume_key,
};
use crate::writer::{SchedulerWriter, version};

pub(super) async fn bind(writer: &SchedulerWriter, placement: &Placement) -> Result<(), String> {
    let (node, mut versions) = (placement.node.as_str(), Vec::new());
    for VolumeChoice { claim, volume, .. } in &placement.volumes {
        versions.push(if let Some(volume) = volume {
            let api = Api::all(writer.context.client.clone());
            version(&*writer.edit(api, &**volume, &|volume| prebind_patch(volume, claim)).await?)
        } else {
            let api = writer.api(&placement.pod);
            version(&*writer.edit(api, &**claim, &|claim| select_node(claim, node)).await?)
        });
    }
    let all_bound = || {
        placement.volumes.iter().zip(&versions).try_fold(true, |all, (choice, written)| {
            Ok(is_complete(&writer.objects, choice, node, *written)? && all)
        })
    };
    let wait = writer.wait_until(placement.profile.args.volume_binding.timeout(), &all_bound);
    placement.unless_aborted(wait).await.map_err(|error| format!("binding volumes: {error}"))
}

fn prebind_patch(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
) -> Result<Option<Value>, String> {
    let mut patch = json!({ "spec": { "claimRef": reference_to(claim) } });
    match volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) {
        None => {
            patch["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"] = json!("yes")
        }
        Some(reference) if reference.uid == claim.metadata.uid => return Ok(None),
        Some(_) if refers_to(volume, claim) => {}
        Some(_) => return Err(format!("pv {:?} is bound to another claim", volume.name_any())),
    }
    Ok(Some(patch))
}

fn select_node(claim: &PersistentVolumeClaim, node: &str) -> Result<Option<Value>, String> {
    match claim.annotations().get(SELECTED_NODE) {
        None => Ok(Some(json!({ "metadata": { "annotations": { SELECTED_NODE: node } } }))),
        Some(selected) if selected == node => Ok(None),
        Some(other) => Err(format!("PVC {:?} is provisioned for node {other:?}", claim.name_any())),
    }
}

/// Returns whether the claim is bound to a volume that the node can reach. `written` is the
/// resource version of the volume or claim after the scheduler's write.
fn is_complete(
    objects: &ClusterObjects,
    choice: &VolumeChoice,
    node_name: &str,
    written: u64,
) -> Result<bool, String> {
    let missing =
        |kind: &str, name: &str| format!("failed to check binding: {kind} {name:?} not found");
    let node = objects.nodes.get(&ObjectKey::new("", node_name));
    let node = node.ok_or_else(|| missing("node", node_name))?;
    let key = ObjectKey::of(&*choice.claim);
    let claim = objects.claims.get(&key).ok_or_else(|| missing("pvc", &key.name))?;
    if let Some(volume) = &choice.volume {
        let key = ObjectKey::of(&**volume);
        let volume = objects.volumes.get(&key).ok_or_else(|| missing("pv", &key.name))?;
        if version(&*volume) < written {
            return Ok(false);
        } else if !refers_to(&volume, &claim) {
            return Err(format!("ClaimRef got reset for pv {:?}", key.name));
        }
    } else if version(&*claim) < written {
        return Ok(false);
    } else if claim.annotations().get(SELECTED_NODE).is_none_or(|selected| selected != node_name) {
        // A provisioner removes the annotation to request another node.
        return Err(format!("provisioning failed for PVC {:?}", key.name));
    }
    match volume_key(&claim).and_then(|key| objects.volumes.get(&key)) {
        Some(volume) if !is_reachable(&volume, &node) => Err(format!(
            "pv {:?} node affinity doesn't match node {node_name:?}: no matching NodeSelectorTerms",
            volume.name_any()
        )),
        volume => Ok(volume.is_some() && is_bound(&claim)),
    }
}
