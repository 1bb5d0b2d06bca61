//! The requests of the workloads' user, and the pod that all workloads start from.

use std::time::Duration;

use serde_json::{Value, json};

use crate::client::{ApiHttpResponse, Client, SendError};

/// The node label by which a pod chooses its nodes.
pub(super) const POOL: &str = "pool";
/// The pool of the nodes that most workloads share.
pub(super) const SHARED_POOL: &str = "shared";

/// One write of the user.
#[derive(Debug)]
pub(super) struct UserRequest {
    method: &'static str,
    path: String,
    body: Value,
}

impl UserRequest {
    /// Creates an object. The namespace is empty for a resource that has none.
    pub(super) fn create(resource: &str, namespace: &str, name: &str, mut body: Value) -> Self {
        body["metadata"]["name"] = json!(name);
        Self { method: "POST", path: locate(resource, namespace), body }
    }

    /// Applies a merge patch to an object, or to a subresource if `name` ends in one.
    pub(super) fn patch(resource: &str, namespace: &str, name: &str, body: Value) -> Self {
        Self { method: "PATCH", path: format!("{}/{name}", locate(resource, namespace)), body }
    }

    /// Deletes an object, and leaves its dependents to the garbage collector.
    pub(super) fn delete(resource: &str, namespace: &str, name: &str) -> Self {
        let path = format!("{}/{name}", locate(resource, namespace));
        Self { method: "DELETE", path, body: json!({"propagationPolicy": "Background"}) }
    }

    /// Evicts a pod if its disruption budget allows that.
    pub(super) fn evict(namespace: &str, name: &str) -> Self {
        let path = format!("{}/{name}/eviction", locate("pods", namespace));
        let body =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        Self { method: "POST", path, body }
    }

    /// Sends the request at most once.
    pub(super) async fn send(
        &self,
        client: &Client,
        timeout: Duration,
    ) -> Result<ApiHttpResponse, SendError> {
        let media = if self.method == "PATCH" {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let body = self.body.to_string().into();
        client.send_once(self.method, &self.path, &[("Content-Type", media)], body, timeout).await
    }
}

fn locate(resource: &str, namespace: &str) -> String {
    let group = match resource {
        "deployments" | "replicasets" | "statefulsets" => "apis/apps",
        "jobs" | "cronjobs" => "apis/batch",
        "poddisruptionbudgets" => "apis/policy",
        "priorityclasses" => "apis/scheduling.k8s.io",
        "storageclasses" => "apis/storage.k8s.io",
        "deviceclasses" | "resourceslices" | "resourceclaimtemplates" => "apis/resource.k8s.io",
        _ => "api",
    };
    if namespace.is_empty() {
        format!("/{group}/v1/{resource}")
    } else {
        format!("/{group}/v1/namespaces/{namespace}/{resource}")
    }
}

/// Returns the spec of a pod that runs until it is deleted.
pub(super) fn build_server_spec() -> Value {
    json!({
        "containers": [{"name": "main", "image": "work"}],
        "nodeSelector": {POOL: SHARED_POOL},
        "terminationGracePeriodSeconds": 1,
    })
}

/// Returns the spec of a pod that runs a script once.
pub(super) fn build_task_spec(script: &str) -> Value {
    let mut spec = build_server_spec();
    spec["containers"][0]["command"] = json!(["sh", "-c", script]);
    spec["restartPolicy"] = json!("Never");
    spec
}
