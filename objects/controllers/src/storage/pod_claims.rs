//! Finds the claims that a pod references, and whether the pod still needs them.

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, Volume};
use kube::ResourceExt;

pub(super) fn volumes_of(pod: &Pod) -> &[Volume] {
    pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default()
}

/// Returns the key of the claim that backs a volume of the pod.
pub(super) fn claim_key(pod: &Pod, volume: &Volume) -> Option<ObjectKey> {
    let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => claim.claim_name.clone(),
        (None, Some(_)) => format!("{}-{}", pod.name_any(), volume.name),
        (None, None) => return None,
    };
    Some(ObjectKey::new(pod.namespace().unwrap_or_default(), name))
}

/// Returns the pod's claims as `namespace/name`, for lookups.
pub(super) fn claim_names(pod: &Pod) -> Vec<String> {
    volumes_of(pod).iter().filter_map(|volume| Some(claim_key(pod, volume)?.to_string())).collect()
}

/// Returns whether none of the pod's containers is running or will run.
pub(super) fn has_stopped(pod: &Pod) -> bool {
    pods::is_finished(pod) || (is_being_deleted(&pod.metadata) && !runs(pod))
}

fn runs(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    let lists = [
        &status.init_container_statuses,
        &status.container_statuses,
        &status.ephemeral_container_statuses,
    ];
    lists.into_iter().flatten().flatten().any(may_run)
}

/// Returns true unless the container is reported as waiting or terminated. A container without a
/// state may be running.
fn may_run(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_none_or(|s| s.terminated.is_none() && s.waiting.is_none())
}
