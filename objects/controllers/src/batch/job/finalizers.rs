//! The API calls with which the Job controller adds and removes pod finalizers.

use controller_runtime::api::Api;
use controller_runtime::error::Error;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::view::{FINALIZER, has_finalizer};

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
/// *Errors*: fails unless the server has shown that the finalizer or the pod is gone. The caller
/// can retry.
pub(super) async fn remove_finalizer(
    client: &Client,
    pod: &Pod,
    precondition: Precondition,
) -> Result<(), Error> {
    let mut patch = json!({"metadata": {
        "uid": pod.metadata.uid,
        "$deleteFromPrimitiveList/finalizers": [FINALIZER],
    }});
    if precondition == Precondition::Unchanged {
        patch["metadata"]["resourceVersion"] = json!(pod.metadata.resource_version);
    }
    let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
    let patched = api.patch(&pod.name_any(), &params, &patch).await;
    let patched = patched.map(|stored| has_finalizer(&stored));
    if api.ignore_if_gone(&pod.metadata, patched).await? == Some(true) {
        return Err(Error::Object(format!(
            "admission kept the finalizer of pod {}",
            pod.name_any()
        )));
    }
    Ok(())
}
