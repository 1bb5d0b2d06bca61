//! The Job controller's API calls about finalizers.

use controller_runtime::api::Api;
use controller_runtime::error::status_of;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::view::FINALIZER;

/// What must still hold of a pod when it loses its finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precondition {
    /// It is the same pod and not another one of its name.
    SamePod,
    /// Nothing about it has changed.
    Unchanged,
}

/// Gives a pod the tracking finalizer, if nothing about it has changed; the pod as it is then.
///
/// # Errors
/// The call failed, or the pod has changed; a retry helps.
pub(super) async fn add_finalizer(client: &Client, pod: &Pod) -> Result<Pod, kube::Error> {
    let patch = Patch::Strategic(json!({"metadata": {
        "uid": pod.metadata.uid,
        "resourceVersion": pod.metadata.resource_version,
        "finalizers": [FINALIZER],
    }}));
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    api.patch(&pod.name_any(), &PatchParams::default(), &patch).await
}

/// Removes the tracking finalizer of a pod.
///
/// # Errors
/// The call failed; a retry helps. It is not an error if the pod is gone or another pod has its
/// name.
pub(super) async fn remove_finalizer(
    client: &Client,
    pod: &Pod,
    precondition: Precondition,
) -> Result<(), kube::Error> {
    let mut patch = json!({"metadata": {
        "uid": pod.metadata.uid,
        "$deleteFromPrimitiveList/finalizers": [FINALIZER],
    }});
    if precondition == Precondition::Unchanged {
        patch["metadata"]["resourceVersion"] = json!(pod.metadata.resource_version);
    }
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
    match api.patch(&pod.name_any(), &params, &patch).await {
        // 422: the uid differs.
        Err(error) if !matches!(status_of(&error), Some(404 | 422)) => Err(error),
        _ => Ok(()),
    }
}
