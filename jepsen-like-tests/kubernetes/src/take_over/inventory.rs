//! Every object of a cluster in every served version, and the comparison of two such inventories.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::client::Client;
use crate::pause;
use crate::workload::get;

/// How long no object may change for a cluster to count as stable.
const QUIET_TIME: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(180);
const PRINTED_DIFFERENCES_MAX: usize = 40;

/// The objects that a running control plane creates, renews and deletes to announce itself.
const SELF_DESCRIPTIONS: [&str; 4] = [
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/*",
    "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/*",
    "/api/v1/namespaces/default/endpoints/kubernetes",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
];

/// The objects that a control plane may add: events, its list of client CAs, and the accounts and
/// roles of its own components.
const ADDITIONS: [&str; 8] = [
    // Without `--root-ca-file`, only kube-controller-manager publishes this ConfigMap.
    "/api/v1/namespaces/second/configmaps/kube-root-ca.crt",
    "*/events/*",
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/engram-*",
    "/api/v1/namespaces/kube-system/serviceaccounts/*",
    "/apis/rbac.authorization.k8s.io/v1/clusterrole*/system:*",
    "/apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/role*/system:*",
    "/apis/apiregistration.k8s.io/v1/apiservices/*",
];

/// The differences that Kubernetes also causes when it is upgraded or downgraded.
const RELEASE_CHANGES: &[&str] = &[
    "*/clusterroles/system:* .rules: *",
    "*/clusterroles/system:* .metadata.resourceVersion: *",
    "*/clusterroles/system:* .metadata.managedFields[0].time: *",
    "*/clusterroles/admin .rules: *",
    "*/clusterroles/edit .rules: *",
    "*/clusterroles/view .rules: *",
    "*/statefulsets/* .spec.updateStrategy.rollingUpdate.maxUnavailable is new: 1",
    "*/persistentvolumeclaims/* .status.conditions is new: *PodUsingPVC*",
    "*/horizontalpodautoscalers/* .status.observedGeneration is *",
    "/apis/apps/* .status.terminatingReplicas is *: 0",
    "*/apiservices/v1.storagemigration.k8s.io is lost",
];

/// Which differences a comparison accepts.
#[derive(Debug, Clone, Copy)]
pub(super) enum Tolerance<'a> {
    /// Objects are equal, including their resource versions and managed fields.
    None,
    /// An object may have been written again with the same content.
    Rewrites,
    /// Objects may also have gained this label, with its effects on generations and endpoints.
    Label(&'a str),
}

/// The objects of a cluster by their paths.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    objects: BTreeMap<String, Value>,
    /// Whether later inventories come from another release of Kubernetes.
    pub(super) spans_releases: bool,
}

impl Inventory {
    /// Lists every stored resource that discovery names.
    pub(super) async fn read(client: &Client) -> Result<Self> {
        let mut prefixes = vec!["/api/v1".to_owned()];
        for group in items(&get(client, "/apis").await?["groups"]) {
            let versions = items(&group["versions"]);
            prefixes.extend(versions.map(|it| format!("/apis/{}", text(&it["groupVersion"]))));
        }
        // Only Engram serves this version of CronJobs.
        prefixes.retain(|prefix| prefix != "/apis/batch/v1beta1");
        let mut inventory = Self::default();
        for prefix in prefixes {
            for resource in items(&get(client, &prefix).await?["resources"]) {
                if items(&resource["verbs"]).any(|verb| verb == "watch") {
                    inventory.add_resource(client, &prefix, text(&resource["name"])).await?;
                }
            }
        }
        Ok(inventory)
    }

    async fn add_resource(&mut self, client: &Client, prefix: &str, resource: &str) -> Result<()> {
        let path = format!("{prefix}/{resource}");
        // kube-apiserver returns 429 while it fills the cache of a resource.
        let list =
            pause::until("the cache is filled", TIMEOUT, async || match get(client, &path).await {
                Err(error) if error.to_string().contains(": 429 ") => Err(error.to_string()),
                list => Ok(list),
            });
        for object in items(&list.await??["items"]) {
            let name = text(&object["metadata"]["name"]);
            let path = match object["metadata"]["namespace"].as_str() {
                Some(namespace) => format!("{prefix}/namespaces/{namespace}/{resource}/{name}"),
                None => format!("{prefix}/{resource}/{name}"),
            };
            if !matches_any(&SELF_DESCRIPTIONS, &path) {
                self.objects.insert(path, object.clone());
            }
        }
        Ok(())
    }

    /// Waits until the controllers have stopped changing objects.
    pub(super) async fn read_when_stable(client: &Client) -> Result<Self> {
        let mut previous = Self::default();
        pause::until("no object changes", TIMEOUT, async || {
            let current = Self::read(client).await.map_err(|error| format!("{error:#}"))?;
            let Err(change) = previous.compare(&current, Tolerance::Rewrites) else {
                return Ok(current);
            };
            previous = current;
            pause::pause(QUIET_TIME).await;
            Err(format!("{change:#}"))
        })
        .await
    }

    pub(super) fn summary(&self) -> String {
        let count = |part: &str| self.objects.keys().filter(|path| path.contains(part)).count();
        format!(
            "{} objects in all served versions, with {} pods, {} Secrets and {} definitions",
            self.objects.len(),
            count("/pods/"),
            count("/secrets/"),
            count("/customresourcedefinitions/"),
        )
    }

    /// Writes every object through every version that serves it.
    pub(super) async fn label_every_object(&self, client: &Client, label: &str) -> Result<()> {
        let headers = [("Content-Type", "application/merge-patch+json")];
        let mut failures = Vec::new();
        for path in self.objects.keys() {
            // A value for each version makes each patch a real write.
            let version = path.split('/').nth(if path.starts_with("/apis/") { 3 } else { 2 });
            let version = version.context("a path without a version")?;
            let patch = json!({"metadata": {"labels": {label: version}}}).to_string();
            let response = client.send("PATCH", path, &headers, patch.into()).await?;
            let object: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            if object["metadata"]["labels"][label] != version {
                failures.push(format!("{path}: {} {}", response.status, object["message"]));
            }
        }
        report(&failures)
    }

    /// Compares this inventory with a later one. *Errors*: objects were lost, added or changed; the
    /// message lists them.
    pub(super) fn compare(&self, later: &Self, tolerance: Tolerance<'_>) -> Result<()> {
        let mut differences = Vec::new();
        for (path, before) in &self.objects {
            let Some(after) = later.objects.get(path) else {
                differences.push(format!("{path} is lost"));
                continue;
            };
            let [before, after] = [before, after].map(|it| comparable(path, it, tolerance));
            compare_values(&format!("{path} "), &before, &after, &mut differences);
        }
        let added = later.objects.keys().filter(|path| !self.objects.contains_key(*path));
        let added = added.filter(|path| !matches_any(&ADDITIONS, path));
        differences.extend(added.map(|path| format!("{path} is new")));
        differences.retain(|it| !self.spans_releases || !matches_any(RELEASE_CHANGES, it));
        report(&differences)
    }
}

/// Returns a copy of an object without the fields that may differ.
fn comparable(path: &str, object: &Value, tolerance: Tolerance<'_>) -> Value {
    let mut object = object.clone();
    // The nodes keep running, and write their status at any time.
    let is_node = path.starts_with("/api/v1/nodes/");
    if is_node {
        for condition in object["status"]["conditions"].as_array_mut().into_iter().flatten() {
            remove(condition, "", "lastHeartbeatTime");
        }
    }
    if is_node || !matches!(tolerance, Tolerance::None) {
        remove(&mut object, "/metadata", "resourceVersion");
        remove(&mut object, "/metadata", "managedFields");
    }
    if let Tolerance::Label(label) = tolerance {
        remove(&mut object, "/metadata/labels", label);
        if path.contains("/endpointslices/") || path.contains("/endpoints/") {
            let trigger_time = "endpoints.kubernetes.io/last-change-trigger-time";
            remove(&mut object, "/metadata/annotations", trigger_time);
            remove(&mut object, "/metadata", "generation");
        }
        for map in ["labels", "annotations"] {
            if object["metadata"][map].as_object().is_some_and(serde_json::Map::is_empty) {
                remove(&mut object, "/metadata", map);
            }
        }
    }
    object
}

fn remove(object: &mut Value, parent: &str, field: &str) {
    if let Some(parent) = object.pointer_mut(parent).and_then(Value::as_object_mut) {
        parent.remove(field);
    }
}

fn compare_values(place: &str, before: &Value, after: &Value, differences: &mut Vec<String>) {
    match (before, after) {
        _ if before == after => {}
        (Value::Object(old), Value::Object(new)) => {
            for field in old.keys().chain(new.keys().filter(|field| !old.contains_key(*field))) {
                let place = format!("{place}.{field}");
                match (old.get(field), new.get(field)) {
                    (Some(old), Some(new)) => compare_values(&place, old, new, differences),
                    (Some(old), None) => differences.push(format!("{place} is lost: {old}")),
                    _ => differences.push(format!("{place} is new: {}", after[field])),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare_values(&format!("{place}[{index}]"), old, new, differences);
            }
        }
        _ => differences.push(format!("{place}: {before} became {after}")),
    }
}

fn report(failures: &[String]) -> Result<()> {
    let printed = failures.iter().take(PRINTED_DIFFERENCES_MAX);
    let printed: Vec<String> = printed.map(|line| line.chars().take(400).collect()).collect();
    ensure!(failures.is_empty(), "{} in all:\n    {}", failures.len(), printed.join("\n    "));
    Ok(())
}

fn matches_any(patterns: &[&str], path: &str) -> bool {
    patterns.iter().any(|pattern| rig::glob(pattern, path))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
