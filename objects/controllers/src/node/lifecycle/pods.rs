//! Marks the pods of a lost node as not ready. The kubelet cannot do so, and the pods would
//! otherwise keep receiving traffic.
//!
//! Invariant: only the `Ready` condition changes, and only if it was `True`. The kubelet corrects
//! it when the node comes back.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::error::Error;
use controller_runtime::objects::pods;
use controller_runtime::recorder::Recorder;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

/// The reason and message of the event. Compat: the pod's condition gets no reason.
const REASON: &str = "NodeNotReady";
const MESSAGE: &str = "Node is not ready";

/// Marks the pods as not ready, continuing after a failure. *Errors*: the number of failures and
/// the first error message.
pub(super) async fn mark_not_ready(
    client: &Client,
    recorder: &Recorder,
    node_pods: &[Arc<Pod>],
    now: Timestamp,
) -> Result<(), Error> {
    let ready: Vec<_> = node_pods.iter().filter(|pod| pods::is_ready(pod)).collect();
    let mut failures = Vec::new();
    for pod in &ready {
        let condition = json!({
            "type": "Ready", "status": "False",
            "lastTransitionTime": values::time::text(now),
        });
        let patch = Patch::Strategic(json!({
            // A newer status may come from a kubelet that is back.
            "metadata": { "uid": pod.uid(), "resourceVersion": pod.resource_version() },
            "status": { "conditions": [condition] },
        }));
        let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
        let patched = api.patch_status(&pod.name_any(), &PatchParams::default(), &patch).await;
        match api.ignore_if_gone(&pod.metadata, patched.map(drop)).await {
            Ok(Some(())) => recorder.warning(&***pod, REASON, MESSAGE),
            Ok(None) => {}
            Err(error) => failures.push(error),
        }
    }
    match failures.first() {
        None => Ok(()),
        Some(first) => Err(Error::Partly {
            failed: failures.len(),
            tried: ready.len(),
            first: first.to_string(),
        }),
    }
}
