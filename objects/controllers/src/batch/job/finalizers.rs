//! The API calls with which the Job controller adds and removes pod finalizers.

use controller_runtime::api::Api;
use controller_runtime::error::status_of;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::view::FINALIZER;

/// The precondition for removing a pod's finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precondition {
    /// The pod has the same UID, so it is not a new pod with the same name.
    SamePod,
    /// The pod has the same UID and resource version.
    Unchanged,
}

/// Adds the tracking finalizer to a pod, provided that the pod is unchanged. Returns the updated
/// pod.
///
/// *Errors*: fails if the request fails or the pod has changed. The caller can retry.
pub(super) async fn add_finalizer(client: &Client, pod: &Pod) -> Result<Pod, kube::Error> {
    let patch = Patch::Strategic(json!({"metadata": {
        "uid": pod.metadata.uid,
        "resourceVersion": pod.metadata.resource_version,
        "finalizers": [FINALIZER],
    }}));
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    api.patch(&pod.name_any(), &PatchParams::default(), &patch).await
}

/// Removes the tracking finalizer from a pod.
///
/// *Errors*: fails if the request fails. The caller can retry. It is not an error if the pod is
/// gone or another pod has its name.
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
        // Status 422 means that the pod's UID differs.
        Err(error) if !matches!(status_of(&error), Some(404 | 422)) => Err(error),
        _ => Ok(()),
    }
}
