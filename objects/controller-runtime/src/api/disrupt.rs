//! Deletes a pod with a `DisruptionTarget` condition, so that its owner can see that the pod did
//! not fail by itself.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use crate::api::Api;
use crate::key::ObjectKey;

/// Sets the condition `DisruptionTarget` with the reason and message in `cause`, then deletes the
/// pod. Returns false if it was gone already. Another pod of the same name is left alone.
pub async fn delete_with_condition(
    client: &Client,
    pod: &Pod,
    mut cause: Value,
    now: Timestamp,
) -> Result<bool, kube::Error> {
    let key = ObjectKey::of(pod);
    let api = Api::<Pod>::namespaced(client.clone(), &key.namespace);
    cause["type"] = json!("DisruptionTarget");
    cause["status"] = json!("True");
    cause["lastTransitionTime"] = json!(values::time::text(now));
    let patch = json!({ "metadata": { "uid": pod.uid() }, "status": { "conditions": [cause] } });
    let patch = Patch::Strategic(patch);
    let marked = api.patch_status(&key.name, &PatchParams::default(), &patch).await.map(drop);
    if api.ignore_if_gone(&pod.metadata, marked).await?.is_none() {
        return Ok(false);
    }
    let uid = Preconditions { uid: pod.uid(), resource_version: None };
    let params = DeleteParams::default().preconditions(uid);
    let deleted = api.delete(&key.name, &params).await;
    Ok(api.ignore_if_gone(&pod.metadata, deleted).await?.is_some())
}
