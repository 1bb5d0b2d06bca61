//! Tests the paths through Kubernetes: to each API server, and from each of them to the kubelets.

use std::time::Duration;

use anyhow::Result;
use controllers::joining::{ClusterApi, JoinError};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use rand::seq::SliceRandom as _;
use serde::Serialize;
use serde_json::Value;
use tokio::time::timeout;

use super::findings::Findings;
use super::survey::{Survey, open_api};
use crate::folder::LocalServer;
use crate::management::CONNECT_TIMEOUT;
use crate::settings::ServerRecord;

const LEASE: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";
const COREFILE_EVENTS: &str =
    "/api/v1/namespaces/default/events?fieldSelector=reason%3DCorefileRejected&limit=50";
const API_TIMEOUT: Duration = Duration::from_secs(10);
const PROBES_AT_ONCE: usize = 50;
const PROBED_NODES_MAX: usize = 100;
const NODES_NAMED_MAX: usize = 10;

#[derive(Serialize)]
pub(super) struct NodeStatus {
    pub(super) name: String,
    pub(super) ready: bool,
    version: String,
}

#[derive(Default)]
pub(super) struct KubernetesStatus {
    pub(super) controllers_leader: Option<String>,
    pub(super) nodes: Option<Vec<NodeStatus>>,
    pub(super) findings: Findings,
}

impl KubernetesStatus {
    pub(super) async fn collect(local: &LocalServer, survey: &Survey) -> Self {
        let mut status = Self::default();
        let servers = survey.serving();
        let Some(first) = servers.first().filter(|_| !local.state.cluster.store_only) else {
            return status;
        };
        let reading = timeout(API_TIMEOUT, async {
            let api = open_api(local, first).await?;
            // Order: the leader comes first, because one unreadable Node fails the list.
            status.controllers_leader = find_controllers_leader(&api, survey).await?;
            status.nodes = Some(api.list("/api/v1/nodes", summarize_node).await?);
            anyhow::Ok(api)
        });
        let read = async { reading.await? }.await;
        let findings = &mut status.findings;
        let api = match read {
            Ok(api) => api,
            Err(error) => {
                findings.fail("api", [describe_api_error(first, &error)]);
                return status;
            }
        };
        let text = "The controllers have no leader. An election takes up to 10 s.";
        findings.fail("controllers", status.controllers_leader.is_none().then(|| text.to_owned()));
        check_nodes(local, &servers, status.nodes.as_deref().unwrap_or_default(), findings).await;
        match async { timeout(API_TIMEOUT, has_unenforced_policies(&api)).await? }.await {
            Ok(found) => findings.warn("policies", found.then(|| node::POLICY_WARNING.to_owned())),
            Err(error) => findings.warn("api", [describe_api_error(first, &error)]),
        }
        let nodes = status.nodes.as_deref().unwrap_or_default();
        match async { timeout(API_TIMEOUT, find_rejected_corefile(&api, nodes)).await? }.await {
            Ok(found) => findings.warn("dns", found),
            Err(error) => findings.warn("api", [describe_api_error(first, &error)]),
        }
        findings.pass("api", format!("{} API servers are ready", servers.len()));
        status
    }
}

fn describe_api_error(server: &ServerRecord, error: &anyhow::Error) -> String {
    format!("The API server of {} fails: {error:#}.", server.name)
}

async fn check_nodes(
    local: &LocalServer,
    servers: &[&ServerRecord],
    nodes: &[NodeStatus],
    findings: &mut Findings,
) {
    let (mut ready, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|it| it.ready);
    let warnings = others.iter().take(NODES_NAMED_MAX).map(|NodeStatus { name, .. }| {
        format!(
            "The node {name} is not ready: see `kubectl describe node {name}`. If it is silent, \
             start it, or repair the network to it. If it is gone for good, \
             run `kubectl delete node {name}`."
        )
    });
    findings.warn("nodes", warnings);
    ready.shuffle(&mut rand::rng());
    ready.truncate(PROBED_NODES_MAX);
    let probes = join_all(servers.iter().map(|server| probe_kubelets(local, server, &ready))).await;
    for (server, failures) in servers.iter().zip(probes) {
        match failures {
            Ok(failures) => findings.warn("kubelets", failures.into_iter().take(NODES_NAMED_MAX)),
            Err(error) => findings.warn("api", [describe_api_error(server, &error)]),
        }
    }
    if !ready.is_empty() && !findings.has("api") {
        findings.pass("kubelets", format!("each server reaches {} tested kubelets", ready.len()));
    }
}

/// Describes the kubelets that a server does not reach, on the path that `kubectl logs` takes.
async fn probe_kubelets(
    local: &LocalServer,
    server: &ServerRecord,
    nodes: &[&NodeStatus],
) -> Result<Vec<String>> {
    let api = &open_api(local, server).await?;
    timeout(CONNECT_TIMEOUT, api.get("/readyz")).await??;
    let probes = stream::iter(nodes).map(async |NodeStatus { name, .. }| {
        let path = format!("/api/v1/nodes/{name}/proxy/healthz");
        let cause = match timeout(CONNECT_TIMEOUT, api.get(&path)).await {
            Ok(response) => response.err()?.to_string(),
            Err(_) => "no response".to_owned(),
        };
        Some(format!(
            "{} cannot reach the kubelet of {name}, so logs and exec fail ({cause}): check the \
             node's --node-ip, and its firewall for port 10250.",
            server.name
        ))
    });
    let results: Vec<_> = probes.buffer_unordered(PROBES_AT_ONCE).collect().await;
    let mut failures = Vec::from_iter(results.into_iter().flatten());
    failures.sort();
    Ok(failures)
}

async fn has_unenforced_policies(api: &ClusterApi) -> Result<bool> {
    let policies = api.get("/apis/networking.k8s.io/v1/networkpolicies?limit=1").await?;
    Ok(policies["items"][0].is_object() && node::lacks_policy_enforcer(api).await?)
}

/// Describes a node that has rejected a Corefile, for as long as its event exists.
async fn find_rejected_corefile(api: &ClusterApi, nodes: &[NodeStatus]) -> Result<Option<String>> {
    let events = api.get(COREFILE_EVENTS).await?;
    let mut all = events["items"].as_array().into_iter().flatten();
    // Others can create events too, so the advice takes no text from them.
    let node =
        all.find_map(|it| nodes.iter().find(|node| it["involvedObject"]["name"] == node.name));
    Ok(node.map(|NodeStatus { name, .. }| {
        format!(
            "The node {name} has recently rejected the Corefile in the ConfigMap coredns, and kept \
             an earlier one: see `kubectl describe node {name}`."
        )
    }))
}

fn summarize_node(node: &Value) -> NodeStatus {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    NodeStatus {
        name: text(&node["metadata"]["name"]),
        ready: conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
        version: text(&node["status"]["nodeInfo"]["kubeletVersion"]),
    }
}

/// Returns the name of the server that holds the controllers' lease, if that server is serving.
async fn find_controllers_leader(api: &ClusterApi, survey: &Survey) -> Result<Option<String>> {
    let lease = match api.get(LEASE).await {
        Err(JoinError::Rejected(404, _)) => return Ok(None),
        lease => lease?,
    };
    let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
    Ok(survey.serving().into_iter().find(|it| holder.ends_with(&it.id)).map(|it| it.name.clone()))
}
