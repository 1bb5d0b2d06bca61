//! A client-side helper that creates, changes and waits for a Deployment.
//!
//! Invariant: every wait has a deadline, and reports the last observed state on timeout.
//!
//! Must not know: which API server or controllers are running.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::client::Client;
use crate::pause;

/// The namespace of all workloads.
pub const NAMESPACE: &str = "default";

/// A handle for a Deployment, identified by name.
#[derive(Debug)]
pub struct Deployment<'a> {
    client: &'a Client,
    name: &'a str,
    timeout: Duration,
}

impl<'a> Deployment<'a> {
    /// Creates a handle. The Deployment need not exist yet.
    #[must_use]
    pub fn new(client: &'a Client, name: &'a str, timeout: Duration) -> Self {
        Self { client, name, timeout }
    }

    /// Creates the Deployment.
    pub async fn create(&self, replicas: usize, image: &str) -> Result<()> {
        self.create_slow(replicas, image, 0).await
    }

    /// Creates the Deployment with `minReadySeconds` set to `seconds`.
    pub async fn create_slow(&self, replicas: usize, image: &str, seconds: u32) -> Result<()> {
        let labels = json!({"app": self.name});
        let container = json!({"name": "main", "image": image});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let mut body = json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": self.name, "labels": labels},
            "spec": {"selector": {"matchLabels": labels}, "template": template},
        });
        body["spec"]["replicas"] = replicas.into();
        if seconds > 0 {
            body["spec"]["minReadySeconds"] = seconds.into();
        }
        self.retry("POST", &deployments(), "application/json", &body).await.map(drop)
    }

    /// Changes the number of replicas.
    pub async fn scale(&self, replicas: usize) -> Result<()> {
        self.patch(&json!({"spec": {"replicas": replicas}})).await
    }

    /// Changes the image, which starts a rollout.
    pub async fn set_image(&self, image: &str) -> Result<()> {
        let container = json!({"name": "main", "image": image});
        self.patch(&json!({"spec": {"template": {"spec": {"containers": [container]}}}})).await
    }

    /// Deletes the Deployment, with background deletion of its dependents.
    pub async fn delete(&self) -> Result<()> {
        let one = format!("{}/{}", deployments(), self.name);
        let options = json!({"propagationPolicy": "Background"});
        self.retry("DELETE", &one, "application/json", &options).await.map(drop)
    }

    /// Waits until all replicas are of the newest template and available, and no others are left.
    pub async fn settled(&self, replicas: usize) -> Result<()> {
        let what = format!("{} has {replicas} replicas, all new and available", self.name);
        let one = format!("{}/{}", deployments(), self.name);
        pause::until(&what, self.timeout, async || {
            let object = get(self.client, &one).await.map_err(|error| format!("{error:#}"))?;
            let count = |name: &str| object["status"][name].as_u64().unwrap_or(0);
            let counts =
                ["replicas", "updatedReplicas", "availableReplicas", "readyReplicas"].map(count);
            let seen = object["status"]["observedGeneration"] == object["metadata"]["generation"];
            match seen && counts.iter().all(|count| *count == replicas as u64) {
                true => Ok(()),
                false => Err(object["status"].to_string()),
            }
        })
        .await
    }

    /// Waits until all of the Deployment's ReplicaSets and pods are gone.
    pub async fn gone(&self) -> Result<()> {
        let what = format!("nothing of {} is left", self.name);
        pause::until(&what, self.timeout, async || {
            for list in [replica_sets(), pods()] {
                let path = format!("{list}?labelSelector=app%3D{}", self.name);
                let found = get(self.client, &path).await.map_err(|error| format!("{error:#}"))?;
                let left = found["items"].as_array().map_or(0, Vec::len);
                if left > 0 {
                    return Err(format!("{left} in {list}"));
                }
            }
            Ok(())
        })
        .await
    }

    /// Returns the Deployment's current pods.
    pub async fn pods(&self) -> Result<Vec<Value>> {
        let path = format!("{}?labelSelector=app%3D{}", pods(), self.name);
        let list = get(self.client, &path).await?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    async fn patch(&self, patch: &Value) -> Result<()> {
        let one = format!("{}/{}", deployments(), self.name);
        let strategic = "application/strategic-merge-patch+json";
        self.retry("PATCH", &one, strategic, patch).await.map(drop)
    }

    /// Sends a write and retries while the server is unavailable, because it or its store may just
    /// have been killed.
    ///
    /// The response to an earlier attempt may have been lost, so on a retry a 404 (DELETE) or 409
    /// (POST) counts as success.
    async fn retry(&self, method: &str, path: &str, kind: &str, body: &Value) -> Result<Value> {
        let headers = [("Accept", "application/json"), ("Content-Type", kind)];
        let mut tries = 0;
        let what = format!("{method} {path}");
        let response = pause::until(&what, self.timeout, async || {
            tries += 1;
            let body = Bytes::from(body.to_string());
            let response = self.client.send(method, path, &headers, body).await;
            let response = response.map_err(|error| format!("{error:#}"))?;
            let lost = tries > 1 && matches!(response.status.as_u16(), 404 | 409);
            match response.status.as_u16() {
                200..300 => Ok(Ok(response)),
                429 | 500.. => Err(format!("{}", response.status)),
                _ if lost => Ok(Ok(response)),
                _ => Ok(Err(String::from_utf8_lossy(&response.body).into_owned())),
            }
        });
        match response.await? {
            Ok(response) => Ok(serde_json::from_slice(&response.body)?),
            Err(rejection) => bail!("{what}: {rejection}"),
        }
    }
}

fn deployments() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments")
}

fn replica_sets() -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/replicasets")
}

/// Returns the API path of the pod collection.
#[must_use]
pub fn pods() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/pods")
}

/// Reads one path as JSON.
///
/// *Errors*: there is no response, or its status is not a success.
pub async fn get(client: &Client, path: &str) -> Result<Value> {
    let response =
        client.send("GET", path, &[("Accept", "application/json")], Bytes::new()).await?;
    if !response.status.is_success() {
        bail!("GET {path}: {} {}", response.status, String::from_utf8_lossy(&response.body));
    }
    serde_json::from_slice(&response.body).with_context(|| format!("GET {path}: no JSON"))
}

/// Returns whether a pod is available: ready and not terminating.
#[must_use]
pub fn is_available(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let ready = conditions
        .into_iter()
        .flatten()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    ready && pod["metadata"].get("deletionTimestamp").is_none()
}
