//! Extenders: HTTP servers that filter and score nodes, review preemptions, or bind pods.
//!
//! Invariants: every call ends within the extender's timeout. An extender only narrows the nodes
//! that the plugins have passed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::health::progress;
use http::{Request, StatusCode, Uri};
use kube::Client;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::OnceCell;

use super::config::args::ConfigDuration;
use super::config::error::FieldProblem::{MustBe, Rule};
use super::config::error::{ConfigFieldError, require};
use super::cycle::{Cycle, NodeSearch};
use super::plugins::default_preemption::Preemption;
use super::rejection::{Rejection, RejectionReason};
use crate::queue::Trigger;
use crate::snapshot::{NodeInfo, PodInfo};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// An entry of `extenders` in the configuration. A call whose verb is empty is skipped.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Extender {
    url_prefix: String,
    filter_verb: String,
    prioritize_verb: String,
    preempt_verb: String,
    bind_verb: String,
    pub(crate) weight: u32,
    #[serde(rename = "enableHTTPS")]
    enable_https: bool,
    tls_config: ExtenderTls,
    http_timeout: ConfigDuration,
    node_cache_capable: bool,
    managed_resources: Vec<ManagedResource>,
    pub(crate) ignorable: bool,
    #[serde(skip)]
    client: OnceCell<Client>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ExtenderTls {
    insecure: bool,
    server_name: Option<String>,
    ca_file: Option<String>,
    ca_data: Option<String>,
    cert_file: Option<String>,
    cert_data: Option<String>,
    key_file: Option<String>,
    key_data: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ManagedResource {
    name: String,
    ignored_by_scheduler: bool,
}

/// The reason why a call to an extender failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExtenderError {
    #[error("Post {url:?}: {cause}")]
    Transport { url: String, cause: tower::BoxError },
    #[error("failed {verb} with extender at URL {url}, code {code}")]
    Status { verb: String, url: String, code: u16 },
    #[error("Post {url:?}: {cause}")]
    InvalidResponse { url: String, cause: serde_json::Error },
    /// The response has this message in its `Error` field.
    #[error("{0}")]
    Reported(String),
    #[error(
        "extender {url:?} claims a filtered node {node:?} which is not found in the input node list"
    )]
    UnknownPassedNode { url: String, node: String },
    #[error("nodeinfo not found for node name {node:?}")]
    UnknownVictimNode { node: String },
    #[error(
        "extender: {url} claims to preempt pod (UID: &{{{uid}}}) on node: {node}, but the pod is \
         not found on that node"
    )]
    UnknownVictim { url: String, uid: String, node: String },
    #[error("expected at least one victim pod on node {node:?}")]
    NoVictims { node: String },
}

/// Prints only the URL, so that the TLS private key is never logged.
impl std::fmt::Debug for Extender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Extender").field(&self.url_prefix).finish()
    }
}

impl Extender {
    pub(crate) fn validate(&self) -> Result<(), ConfigFieldError> {
        let url = self.url_prefix.parse::<Uri>().unwrap_or_default();
        let is_http = matches!(url.scheme_str(), Some("http" | "https"));
        require(is_http, "urlPrefix", MustBe("an http or https URL"))?;
        let has_weight = self.prioritize_verb.is_empty() || self.weight > 0;
        require(has_weight, "weight", Rule("must have a positive weight applied to it"))?;
        let valid = self.managed_resources.iter().all(|it| values::usage::is_extended(&it.name));
        require(valid, "managedResources", MustBe("names of extended resources"))
    }

    pub(crate) fn binds(&self) -> bool {
        !self.bind_verb.is_empty()
    }

    pub(crate) fn ignored_resources(&self) -> impl Iterator<Item = String> {
        self.managed_resources.iter().filter(|it| it.ignored_by_scheduler).map(|it| it.name.clone())
    }

    pub(crate) fn is_interested_in(&self, pod: &PodInfo) -> bool {
        let resources = pod.containers().filter_map(|container| container.resources.as_ref());
        let mut lists = resources.flat_map(|it| [&it.requests, &it.limits]).flatten();
        self.managed_resources.is_empty()
            || lists.any(|list| self.managed_resources.iter().any(|it| list.contains_key(&it.name)))
    }

    pub(crate) async fn filter(
        &self,
        pod: &PodInfo,
        search: &mut NodeSearch<'_>,
    ) -> Result<(), ExtenderError> {
        if self.filter_verb.is_empty() || search.feasible.is_empty() {
            return Ok(());
        }
        let response =
            match self.call(&self.filter_verb, self.build_args(pod, &search.feasible)).await {
                Ok(response) => response,
                Err(error) => return self.fail_unless_ignorable(error),
            };
        let passed: HashSet<_> = match field(&response, "NodeNames").as_array() {
            Some(names) if self.node_cache_capable => {
                let asked: HashSet<_> = search.feasible.iter().map(|it| it.name.as_str()).collect();
                let names = names.iter().filter_map(Value::as_str);
                if let Some(node) = names.clone().find(|name| !asked.contains(name)) {
                    let (url, node) = (self.url_prefix.clone(), node.to_owned());
                    return self
                        .fail_unless_ignorable(ExtenderError::UnknownPassedNode { url, node });
                }
                names.collect()
            }
            _ => items(field(field(&response, "Nodes"), "items"))
                .filter_map(|node| node["metadata"]["name"].as_str())
                .collect(),
        };
        for node in search.feasible.extract_if(.., |node| !passed.contains(node.name.as_str())) {
            let reason = |list| field(&response, list)[&node.name].as_str().map(str::to_owned);
            let rejection = match (reason("FailedAndUnresolvableNodes"), reason("FailedNodes")) {
                (None, Some(reason)) => Rejection::occupied(RejectionReason::Extender(reason)),
                (reason, _) => {
                    Rejection::unsuitable(RejectionReason::Extender(reason.unwrap_or_default()))
                }
            };
            search.rejections.push((node, rejection));
            // The scheduler cannot know which change the extender waits for, so any change requeues
            // the pod.
            search.triggers.extend([
                Trigger::Capacity,
                Trigger::Topology,
                Trigger::Storage,
                Trigger::Devices,
            ]);
        }
        Ok(())
    }

    /// Returns the extender's scores, scaled from its range of 0 to 10 to the range of the plugins.
    /// Returns `None` if the call fails.
    pub(crate) async fn score(&self, pod: &PodInfo, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
        if self.prioritize_verb.is_empty() {
            return None;
        }
        let response = self.call(&self.prioritize_verb, self.build_args(pod, nodes)).await;
        let response = response
            .inspect_err(|error| tracing::warn!(%error, "no scores from an extender"))
            .ok()?;
        let mut scores = HashMap::<_, i64>::new();
        for entry in items(&response) {
            let score =
                scores.entry(field(entry, "Host").as_str().unwrap_or_default()).or_default();
            *score = score.saturating_add(field(entry, "Score").as_i64().unwrap_or(0));
        }
        Some(
            nodes.iter().map(|it| scores.get(&*it.name).unwrap_or(&0).saturating_mul(10)).collect(),
        )
    }

    /// Lets the extender drop preemption candidates and change their victims.
    pub(crate) async fn review_preemption(
        &self,
        cycle: &Cycle<'_>,
        candidates: &mut Vec<Preemption>,
    ) -> Result<(), ExtenderError> {
        if self.preempt_verb.is_empty() || candidates.is_empty() {
            return Ok(());
        }
        let describe = |pod: &PodInfo| {
            if self.node_cache_capable {
                json!({ "UID": pod.stored_uid() })
            } else {
                json!(*pod.object)
            }
        };
        let mut by_node = Map::new();
        for Preemption { node, victims, budget_violations } in candidates.iter() {
            let pods: Vec<_> = victims.iter().map(|pod| describe(pod)).collect();
            let entry = json!({ "Pods": pods, "NumPDBViolations": budget_violations });
            by_node.insert(node.clone(), entry);
        }
        let name =
            if self.node_cache_capable { "NodeNameToMetaVictims" } else { "NodeNameToVictims" };
        let args = json!({ "Pod": *cycle.pod.object, name: by_node });
        let asked: HashSet<_> = candidates.iter().map(|it| it.node.clone()).collect();
        let response = self.call(&self.preempt_verb, args).await;
        let mut reviewed = match response.and_then(|it| self.read_preemptions(cycle, &it)) {
            Ok(reviewed) => reviewed,
            Err(error) => return self.fail_unless_ignorable(error),
        };
        // Compat: a node without victims is an error, but an ignorable extender only drops it.
        if let Some(empty) = reviewed.iter().find(|it| it.victims.is_empty() && !self.ignorable) {
            return Err(ExtenderError::NoVictims { node: empty.node.clone() });
        }
        reviewed.retain(|it| !it.victims.is_empty() && asked.contains(&it.node));
        *candidates = reviewed;
        Ok(())
    }

    /// Reads the nodes and victims of a response. *Errors*: a node or a victim is unknown.
    fn read_preemptions(
        &self,
        cycle: &Cycle<'_>,
        response: &Value,
    ) -> Result<Vec<Preemption>, ExtenderError> {
        let entries = field(response, "NodeNameToMetaVictims").as_object().into_iter().flatten();
        let preemptions = entries.map(|(name, entry)| {
            let unknown = || ExtenderError::UnknownVictimNode { node: name.clone() };
            let node = cycle.snapshot.node(name).ok_or_else(unknown)?;
            let victims = items(field(entry, "Pods")).map(|it| self.find_victim(node, it));
            Ok(Preemption {
                node: name.clone(),
                victims: victims.collect::<Result<_, _>>()?,
                budget_violations: field(entry, "NumPDBViolations").as_u64().unwrap_or(0),
            })
        });
        preemptions.collect()
    }

    fn find_victim(&self, node: &NodeInfo, victim: &Value) -> Result<Arc<PodInfo>, ExtenderError> {
        let uid = field(victim, "UID").as_str().unwrap_or_default();
        let pod = node.pods.iter().find(|pod| pod.stored_uid() == uid);
        pod.cloned().ok_or_else(|| ExtenderError::UnknownVictim {
            url: self.url_prefix.clone(),
            uid: uid.to_owned(),
            node: node.name.clone(),
        })
    }

    pub(crate) async fn bind(&self, pod: &PodInfo, node: &str) -> Result<(), ExtenderError> {
        let args = json!({
            "PodName": pod.key.name,
            "PodNamespace": pod.key.namespace,
            "PodUID": pod.uid,
            "Node": node,
        });
        self.call(&self.bind_verb, args).await.map(drop)
    }

    pub(crate) fn fail_unless_ignorable(&self, error: ExtenderError) -> Result<(), ExtenderError> {
        if !self.ignorable {
            return Err(error);
        }
        tracing::warn!(%error, "an ignorable extender failed");
        Ok(())
    }

    fn build_args(&self, pod: &PodInfo, nodes: &[&NodeInfo]) -> Value {
        let mut args = json!({ "Pod": *pod.object, "Nodes": null, "NodeNames": null });
        if self.node_cache_capable {
            args["NodeNames"] = nodes.iter().map(|node| node.name.as_str()).collect();
        } else {
            let nodes: Vec<_> = nodes.iter().map(|node| &*node.object).collect();
            args["Nodes"] = json!({ "metadata": {}, "items": nodes });
        }
        args
    }

    async fn call(&self, verb: &str, args: Value) -> Result<Value, ExtenderError> {
        let url = format!("{}/{verb}", self.url_prefix.trim_end_matches('/'));
        let exchange = async {
            let client = self.client.get_or_try_init(|| self.connect()).await?;
            let request =
                Request::post(format!("/{verb}")).header("content-type", "application/json");
            let response = client.send(request.body(serde_json::to_vec(&args)?.into())?).await?;
            Ok::<_, tower::BoxError>((
                response.status(),
                response.into_body().collect_bytes().await?,
            ))
        };
        let timeout =
            Some(self.http_timeout.0).filter(|it| !it.is_zero()).unwrap_or(DEFAULT_TIMEOUT);
        let (status, body) = progress::timeout(timeout, exchange)
            .await
            .unwrap_or_else(|_| Err("context deadline exceeded".into()))
            .map_err(|cause| ExtenderError::Transport { url: url.clone(), cause })?;
        if status != StatusCode::OK {
            return Err(ExtenderError::Status {
                verb: verb.to_owned(),
                url,
                code: status.as_u16(),
            });
        }
        let result: Value = serde_json::from_slice(&body)
            .map_err(|cause| ExtenderError::InvalidResponse { url, cause })?;
        match field(&result, "Error").as_str().unwrap_or_default() {
            "" => Ok(result),
            message => Err(ExtenderError::Reported(message.to_owned())),
        }
    }

    async fn connect(&self) -> Result<Client, controller_runtime::connect::ConnectError> {
        let tls = &self.tls_config;
        // Compat: `enableHTTPS` without a CA does not verify the server.
        let lacks_ca = self.enable_https && tls.ca_file.is_none() && tls.ca_data.is_none();
        let kubeconfig = json!({
            "current-context": "extender",
            "contexts": [{ "name": "extender", "context": { "cluster": "peer", "user": "self" } }],
            "clusters": [{ "name": "peer", "cluster": {
                "server": self.url_prefix,
                "insecure-skip-tls-verify": tls.insecure || lacks_ca,
                "tls-server-name": tls.server_name,
                "certificate-authority": tls.ca_file,
                "certificate-authority-data": tls.ca_data,
            } }],
            "users": [{ "name": "self", "user": {
                "client-certificate": tls.cert_file,
                "client-certificate-data": tls.cert_data,
                "client-key": tls.key_file,
                "client-key-data": tls.key_data,
            } }],
        });
        controller_runtime::connect::connect(&kubeconfig.to_string(), None).await
    }
}

/// Looks up a field, ignoring case. Compat: Go matches JSON field names case-insensitively, and
/// extenders rely on that.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
