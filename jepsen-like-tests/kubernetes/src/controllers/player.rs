//! Runs the steps of one scenario on one cluster.
//!
//! Invariant: a wait is decided by a consistent read; the mirror only signals when to read again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use super::metrics_adapter;
use super::mirror::{ClusterMirror, ServedKind, items, text};
use super::script::{self, DELETE_IMMEDIATELY, Expectation, ObjectWrite, Script, ScriptStep};
use crate::client::Client;
use crate::pause;

const JSON: &str = "application/json";
/// The user who sends the steps. The policy of a `reject` step exempts this user.
const USER: &str = "scenario";
/// The CPUs of a simulated node, unless its scenario sets them.
const NODE_CPUS: &str = "32";
/// The minimum interval between two reads during a wait.
pub(super) const READ_INTERVAL: Duration = Duration::from_millis(100);

/// Runs one scenario on one cluster.
pub(super) struct Player<'a> {
    pub(super) mirror: &'a ClusterMirror,
    pub(super) script: &'a Script,
    pub(super) timeout: Duration,
    client: Client,
    /// Whether faults are injected into this cluster.
    has_faults: bool,
    /// The UIDs of the objects that existed outside the scenario's namespace before it began.
    earlier: BTreeSet<String>,
}

impl<'a> Player<'a> {
    pub(super) fn new(
        client: &Client,
        mirror: &'a ClusterMirror,
        script: &'a Script,
        timeout: Duration,
        has_faults: bool,
    ) -> Self {
        let namespaces = mirror.namespaces();
        let outside = ["", "default"].iter().filter_map(|name| namespaces.get(*name));
        let earlier = outside.flat_map(|it| it.history.values().flatten()).cloned().collect();
        Self { mirror, script, timeout, client: client.another(), has_faults, earlier }
    }

    /// Creates the scenario's namespace and waits until the controllers have seen it.
    pub(super) async fn begin(&self) -> Result<()> {
        self.create("namespace", &self.script.namespace, Value::Null).await?;
        self.wait(&Expectation::parse("serviceaccount default")?).await
    }

    /// Runs one step. Comparisons and outages are left to the caller.
    pub(super) async fn run_step(&self, step: &ScriptStep) -> Result<()> {
        match step {
            ScriptStep::Write { kind, which, write, expects_rejection } => {
                match self.write(kind, which, write).await {
                    Ok(()) if *expects_rejection => bail!("the write was not rejected"),
                    Err(error) if *expects_rejection && error.is::<RejectedWrite>() => Ok(()),
                    other => other,
                }
            }
            ScriptStep::Node { name, body } => {
                let mut node = self.body(body).await?;
                node["metadata"]["annotations"]["engram.dev/simulated"] = "added".into();
                // Without a condition, kube-controller-manager applies the last heartbeat of an
                // earlier node with this name, and may mark the new node as lost.
                node["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
                // It reads the CPUs for topology hints only when a node appears or becomes ready.
                if node["status"]["allocatable"]["cpu"].is_null() {
                    node["status"]["allocatable"]["cpu"] = NODE_CPUS.into();
                }
                self.create("node", name, node).await?;
                let ready = "status.conditions[Ready].reason=KubeletReady";
                let untainted = "!spec.taints[node.kubernetes.io/not-ready]";
                self.wait(&Expectation::parse(&format!("node {name} {ready} {untainted}"))?).await
            }
            ScriptStep::Wait(expectation) => self.wait(expectation).await,
            ScriptStep::Event { reason, text: part } => {
                self.until(&["default", &self.script.namespace], async || {
                    let mut events = self.objects();
                    events.retain(|it| it["kind"] == "Event" && it["reason"] == *reason);
                    let messages: Vec<_> = events.iter().map(|it| text(&it["message"])).collect();
                    ensure!(messages.iter().any(|it| it.contains(part)), "{messages:?}");
                    Ok(())
                })
                .await
            }
            ScriptStep::Reject(writes) => self.reject(writes).await,
            ScriptStep::Compare | ScriptStep::Outage(_) => Ok(()),
        }
    }

    /// Returns the objects and events that belong to the scenario.
    pub(super) fn objects(&self) -> Vec<Value> {
        let (namespaces, own) = (self.mirror.namespaces(), &self.script.namespace);
        let all_in = |name: &str| namespaces.get(name).into_iter().flat_map(|it| &it.objects);
        // Events of objects without a namespace are in `default`.
        let events = all_in("default").filter(|(_, it)| {
            it["kind"] == "Event" && !self.earlier.contains(text(&it["involvedObject"]["uid"]))
        });
        let outside = all_in("").chain(events).filter(|(uid, object)| {
            !self.earlier.contains(*uid)
                && (self.script.is_alone || object.to_string().contains(own))
        });
        all_in(own).chain(outside).map(|(_, object)| object.clone()).collect()
    }

    /// Deletes the scenario's objects, so that they use no resources and do not affect the next
    /// scenario.
    pub(super) async fn clean_up(&self) -> Result<()> {
        if self.script.stays && !self.script.is_alone {
            return Ok(());
        }
        let namespace = &self.script.namespace;
        self.send_with_retry("DELETE", &format!("/api/v1/namespaces/{namespace}"), JSON, "")
            .await?;
        self.until(&["", namespace], async || {
            let mut left = self.objects();
            left.retain(|it| it["kind"] != "Event" && it["metadata"]["name"] != **namespace);
            for object in &left {
                let all = self.mirror.kind(text(&object["kind"]))?.path(namespace);
                let path = format!("{all}/{}", text(&object["metadata"]["name"]));
                self.send_with_retry("DELETE", &path, JSON, DELETE_IMMEDIATELY).await?;
                if !object["metadata"]["finalizers"].is_null() {
                    let patch = r#"{"metadata":{"finalizers":null}}"#;
                    self.send_with_retry("PATCH", &path, "application/merge-patch+json", patch)
                        .await?;
                }
            }
            ensure!(left.is_empty(), "{} stays", left[0]);
            Ok(())
        })
        .await
    }

    /// Creates a policy that rejects these writes, or deletes the policy if there are none. Waits
    /// until a dry run shows that the change is in effect.
    async fn reject(&self, writes: &[(String, String)]) -> Result<()> {
        const POLICY: &str = "ValidatingAdmissionPolicy";
        const BINDING: &str = "ValidatingAdmissionPolicyBinding";
        let namespace = &self.script.namespace;
        let name = format!("{namespace}-reject");
        if writes.is_empty() {
            for kind in [BINDING, POLICY] {
                self.write(kind, &name, &ObjectWrite::Delete(DELETE_IMMEDIATELY)).await?;
            }
        } else {
            let probe = ("CREATE".to_owned(), "limitranges".to_owned());
            let rules = writes.iter().chain([&probe]).map(|(operation, resource)| {
                json!({
                    "apiGroups": ["*"], "apiVersions": ["*"],
                    "operations": [operation], "resources": [resource],
                })
            });
            let is_foreign =
                format!("!has(request.namespace) && !request.name.contains('{namespace}')");
            let is_foreign = if self.script.is_alone { "false" } else { &is_foreign };
            let is_step =
                format!("request.userInfo.username == '{USER}' && request.name != 'probe'");
            let labels = json!({"kubernetes.io/metadata.name": namespace});
            let spec = json!({
                "matchConstraints": {
                    "namespaceSelector": {"matchLabels": labels},
                    "resourceRules": rules.collect::<Value>(),
                },
                "validations": [{
                    "expression": format!("{is_step} || {is_foreign}"),
                    "reason": "Forbidden", "message": "not now",
                }],
            });
            self.create(POLICY, &name, json!({"spec": spec})).await?;
            let spec = json!({"policyName": name, "validationActions": ["Deny"]});
            self.create(BINDING, &name, json!({"spec": spec})).await?;
        }
        let path = format!("/api/v1/namespaces/{namespace}/limitranges?dryRun=All");
        let expected = if writes.is_empty() { 201 } else { 403 };
        pause::until("the policy has changed", self.timeout, async || {
            match self
                .send_with_retry("POST", &path, JSON, r#"{"metadata":{"name":"probe"}}"#)
                .await
            {
                Ok((code, _)) if code == expected => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    async fn write(&self, kind: &str, which: &str, write: &ObjectWrite) -> Result<()> {
        let (kind, subresource) = kind.split_at(kind.find('/').unwrap_or(kind.len()));
        let (method, media, mut body) = match write {
            ObjectWrite::Create(body) => {
                return self.create(kind, which, self.body(body).await?).await;
            }
            ObjectWrite::Patch(body) => match self.body(body).await? {
                list @ Value::Array(_) => ("PATCH", "application/json-patch+json", list),
                patch => ("PATCH", "application/strategic-merge-patch+json", patch),
            },
            ObjectWrite::Delete(options) => ("DELETE", JSON, serde_json::from_str(options)?),
            ObjectWrite::Evict => {
                ("POST", JSON, json!({"apiVersion": "policy/v1", "kind": "Eviction"}))
            }
            ObjectWrite::Bind(node) => (
                "POST",
                JSON,
                json!({"apiVersion": "v1", "kind": "Binding", "target": {"name": node}}),
            ),
        };
        let kind = self.mirror.kind(kind)?;
        let objects = self.select(kind, which).await?;
        ensure!(!objects.is_empty(), "there is no {} {which}", kind.kind);
        let (namespace, which) = self.split_namespace(which);
        for object in objects {
            let name = text(&object["metadata"]["name"]);
            match write {
                ObjectWrite::Evict | ObjectWrite::Bind(_) => body["metadata"]["name"] = name.into(),
                // The UID precondition keeps a retried request from deleting a successor with the
                // same name.
                ObjectWrite::Delete(_) => {
                    body["preconditions"]["uid"] = object["metadata"]["uid"].clone()
                }
                _ => {}
            }
            let path = format!("{}/{name}{subresource}", kind.path(namespace));
            let (code, response) =
                self.send_with_retry(method, &path, media, &body.to_string()).await?;
            ensure!(code < 300 || (code == 404 && name != which), RejectedWrite(response));
        }
        Ok(())
    }

    async fn create(&self, kind: &str, name: &str, mut object: Value) -> Result<()> {
        let kind = self.mirror.kind(kind)?;
        let (namespace, name) = self.split_namespace(name);
        ensure!(!object.is_array(), "the body is a list");
        object["apiVersion"] = kind.api_version.as_str().into();
        object["kind"] = kind.kind.as_str().into();
        object["metadata"]["name"] = name.into();
        let path = kind.path(namespace) + "?fieldValidation=Strict";
        let (code, response) =
            self.send_with_retry("POST", &path, JSON, &object.to_string()).await?;
        ensure!(code < 300, RejectedWrite(response));
        Ok(())
    }

    async fn body(&self, yaml: &str) -> Result<Value> {
        let mut yaml = if yaml.trim().is_empty() { "{}" } else { yaml }
            .replace("$METRICS_PORT", &metrics_adapter::port().await?.to_string());
        while let Some((whole, kind, name, path)) = script::reference(&yaml) {
            let objects = self.select(self.mirror.kind(kind)?, name).await?;
            let found = objects.first().and_then(|object| path.texts(object).pop());
            yaml = yaml.replace(whole, &found.with_context(|| format!("{whole} is missing"))?);
        }
        let body: Value = serde_saphyr::from_str(&yaml)?;
        ensure!(body.is_object() || body.is_array(), "invalid body: {body}");
        Ok(body)
    }

    /// Splits `NAMESPACE/NAME`. Any other name or selector is in the scenario's namespace.
    fn split_namespace<'w>(&'w self, which: &'w str) -> (&'w str, &'w str) {
        let parts = which.split_once('/').filter(|_| !which.contains('='));
        parts.unwrap_or((&self.script.namespace, which))
    }

    async fn select(&self, kind: &ServedKind, which: &str) -> Result<Vec<Value>> {
        let (namespace, which) = self.split_namespace(which);
        let query = match which {
            "*" => String::new(),
            labels if labels.contains('=') => format!("?labelSelector={labels}"),
            name => format!("?fieldSelector=metadata.name={name}"),
        };
        let (code, list) =
            self.send_with_retry("GET", &(kind.path(namespace) + &query), JSON, "").await?;
        ensure!(code == 200, "{}", list["message"]);
        let may_be_foreign = which == "*" && !kind.is_namespaced && !self.script.is_alone;
        let is_own = |it: &&Value| !may_be_foreign || it.to_string().contains(namespace);
        Ok(items(&list["items"]).iter().filter(is_own).cloned().collect())
    }

    async fn wait(&self, expectation: &Expectation) -> Result<()> {
        let Expectation { count, kind, which, tests } = expectation;
        let kind = self.mirror.kind(kind)?;
        let namespace = if kind.is_namespaced { self.script.namespace.as_str() } else { "" };
        let check = |objects: Vec<&Value>| {
            let passing = objects.iter().filter(|it| tests.iter().all(|test| test.holds(it)));
            let seen = objects.iter().map(|it| {
                let values: Vec<_> =
                    tests.iter().map(|test| test.path.texts(it).join(",")).collect();
                (text(&it["metadata"]["name"]), values)
            });
            let wanted = count.unwrap_or(objects.len().max(1));
            ensure!(passing.count() == wanted, "{:?}", seen.collect::<Vec<_>>());
            Ok(())
        };
        let is_selected = |object: &&Value| {
            object["kind"] == kind.kind
                && match which.split_once('=') {
                    Some((key, value)) => object["metadata"]["labels"][key] == value,
                    None => which == "*" || object["metadata"]["name"] == *which,
                }
        };
        self.until(&[namespace], async || {
            // If the mirror can evaluate the query, wait until it matches before querying the
            // server.
            if kind.is_namespaced
                && !which.contains([',', '!'])
                && let Some(copy) = self.mirror.namespaces().get(namespace)
            {
                check(copy.objects.values().filter(is_selected).collect())?;
            }
            check(self.select(kind, which).await?.iter().collect())
        })
        .await
    }

    /// Repeats a check after each change in these namespaces, until it succeeds.
    async fn until(&self, namespaces: &[&str], check: impl AsyncFn() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        loop {
            let changes = self.mirror.changes(namespaces);
            let Err(seen) = check().await else { return Ok(()) };
            loop {
                ensure!(began.elapsed() < self.timeout, "timed out; last seen: {seen:#}");
                pause::pause(READ_INTERVAL).await;
                if self.mirror.changes(namespaces) != changes {
                    break;
                }
            }
        }
    }

    /// Sends a request, and retries while the server cannot reach its store.
    async fn send_with_retry(
        &self,
        method: &str,
        path: &str,
        media: &str,
        body: &str,
    ) -> Result<(u16, Value)> {
        let (mut is_repeated, mut is_charged) = (false, false);
        pause::until(path, self.timeout, async || {
            let may_be_done = std::mem::replace(&mut is_repeated, true);
            let headers = [
                ("Content-Type", media),
                ("Impersonate-User", USER),
                ("Impersonate-Group", "system:masters"),
            ];
            let body = Bytes::from(body.to_owned());
            let response = self.client.send(method, path, &headers, body).await;
            let response = response.map_err(|error| format!("{error:#}"))?;
            let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            let may_be_cut = may_be_done && self.has_faults;
            match (method, response.status.as_u16()) {
                (_, 500..) | ("GET", 429) => Err(body.to_string()),
                ("POST" | "DELETE", 404 | 409) if may_be_done => Ok((200, body)),
                // An earlier attempt may have taken the address of a Service. Unless it has stored
                // the Service too, the API server must free the address before the timeout.
                ("POST", 422) if may_be_cut && body.to_string().contains("already allocated") => {
                    let all = path.split('?').next().unwrap_or(path);
                    let own = format!("{all}/{}", text(&body["details"]["name"]));
                    let stored = self.client.send("GET", &own, &[], Bytes::new()).await;
                    let is_stored = stored.is_ok_and(|it| it.status.is_success());
                    if is_stored { Ok((200, body)) } else { Err(body.to_string()) }
                }
                // An earlier attempt may have used up the budget without deleting the pod. The
                // controller must then return that charge before the timeout.
                ("POST", 429) if may_be_cut => {
                    is_charged = is_charged || self.is_eviction_charged(path).await?;
                    if is_charged { Err(body.to_string()) } else { Ok((429, body)) }
                }
                (_, code) => Ok((code, body)),
            }
        })
        .await
    }

    /// Returns whether `path` is the eviction of a pod that a budget counts as disrupted.
    async fn is_eviction_charged(&self, path: &str) -> Result<bool, String> {
        let parts = Vec::from_iter(path.split('/'));
        let [.., namespace, "pods", pod, "eviction"] = parts[..] else { return Ok(false) };
        let path = format!("/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets");
        let response = self.client.send("GET", &path, &[], Bytes::new()).await;
        let response = response.map_err(|error| format!("{error:#}"))?;
        let list: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let budgets = list["items"].as_array().ok_or_else(|| list.to_string())?;
        Ok(budgets.iter().any(|it| !it["status"]["disruptedPods"][pod].is_null()))
    }
}

/// The Status with which the server rejected a write.
#[derive(Debug, thiserror::Error)]
#[error("rejected: {}", text(&.0["message"]))]
struct RejectedWrite(Value);
