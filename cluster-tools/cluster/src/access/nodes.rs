//! Checks that nodes follow a rotation of the CAs, and passes the CAs to extension API servers.
//! Also lists and removes the access of workers.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use controllers::joining::{
    CA_BUNDLE_ANNOTATION, ClusterAdmin, ClusterApi, JoinError, bundle_digest,
};
use hyper::{Request, header};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::deny_list;
use crate::folder::LocalServer;
use crate::keys::{CaName, Keyring};
use crate::revocation::HolderKind;
use crate::token::NODE_TOKENS;

const FLAGS_TIMEOUT: Duration = Duration::from_secs(5);
const NODE_KEYS: &str = "/registry/minions/";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const TOKEN_TYPE: &str = "bootstrap.kubernetes.io/token";
const EXTENSION_CAS: &str =
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

/// Rejects a rotation that would lock out a node that is down.
pub(super) async fn check_nodes_ready(local: &LocalServer) -> Result<()> {
    let is_down = |node: &Value| {
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        !conditions.any(|it| it["type"] == "Ready" && it["status"] != "Unknown")
    };
    let down = find_nodes(local, is_down).await?.join(", ");
    ensure!(down.is_empty(), "a rotation needs all nodes: start or delete {down}");
    Ok(())
}

/// Checks that all nodes trust exactly the keyring's CAs, and have certificates of its signer.
pub(super) async fn check_nodes_current(local: &LocalServer, keyring: &Keyring) -> Result<()> {
    let digest = json!(bundle_digest(keyring.ca_bundle(CaName::Kubernetes).as_bytes()));
    let is_behind = |node: &Value| node["metadata"]["annotations"][CA_BUNDLE_ANNOTATION] != digest;
    let behind = find_nodes(local, is_behind).await?.join(", ");
    ensure!(
        behind.is_empty(),
        "these nodes have not confirmed the current CAs: {behind}; `engram cluster revoke worker` \
         expels a node"
    );
    Ok(())
}

/// Sets the CAs that extension API servers trust. API servers add theirs, but never remove one.
pub(super) async fn publish_extension_cas(local: &LocalServer, keyring: &Keyring) -> Result<()> {
    let patch = json!({"data": {
        "client-ca-file": keyring.ca_bundle(CaName::Kubernetes),
        "requestheader-client-ca-file": keyring.ca_bundle(CaName::FrontProxy),
    }});
    merge_patch(&connect(local).await?, EXTENSION_CAS, &patch).await
}

async fn merge_patch(api: &ClusterApi, path: &str, patch: &Value) -> Result<()> {
    let request = Request::patch(path).header(header::CONTENT_TYPE, "application/merge-patch+json");
    api.0.request_text(request.body(patch.to_string().into_bytes())?).await?;
    Ok(())
}

enum Purpose {
    Listing,
    Deletion,
}

/// Returns whether `--etcd-servers-overrides` may keep a core resource in a separate store. The
/// configuration may have changed since the start, so it counts only if the API server is down, and
/// never for a deletion.
async fn may_be_elsewhere(local: &LocalServer, resource: &str, purpose: Purpose) -> bool {
    let configured =
        local.state.given.resolve().and_then(|it| it.parse_for(&local.state.server, None));
    let flags = match (read_running_flags(local).await, configured, purpose) {
        (Ok(running), ..) => running,
        (Err(_), Ok(configured), Purpose::Listing) => configured.apiserver_arg.join("\n"),
        _ => return true,
    };
    // A core resource has no group in front of its slash.
    ["/*#".to_owned(), format!("/{resource}#")].iter().any(|entry| {
        flags.match_indices(entry).any(|(at, _)| !flags[..at].ends_with(char::is_alphanumeric))
    })
}

async fn read_running_flags(local: &LocalServer) -> Result<String> {
    let (api, request) = (connect(local).await?, Request::get("/flagz").body(Vec::new())?);
    Ok(tokio::time::timeout(FLAGS_TIMEOUT, api.0.request_text(request)).await??)
}

/// Returns the names of all Nodes. It needs no quorum if they are in the cluster's store.
pub(super) async fn list_names(local: &LocalServer) -> Result<Vec<String>> {
    if may_be_elsewhere(local, "nodes", Purpose::Listing).await {
        return list_matching(local, |_| true).await;
    }
    local.store().await?.list_names(NODE_KEYS, true).await
}

/// Returns the IDs of possible join tokens.
async fn list_token_ids(
    local: &LocalServer,
    api: &ClusterApi,
    purpose: Purpose,
) -> Result<Vec<String>> {
    let mut ids = match api.get(&format!("{SECRETS}?fieldSelector=type%3D{TOKEN_TYPE}")).await {
        Ok(list) => {
            let secrets = list["items"].as_array().into_iter().flatten();
            let names = secrets.filter_map(|secret| secret["metadata"]["name"].as_str());
            names.filter_map(|it| it.strip_prefix("bootstrap-token-")).map(str::to_owned).collect()
        }
        // One unreadable Secret fails the list. The store still has all names.
        Err(error) => {
            ensure!(!may_be_elsewhere(local, "secrets", purpose).await, error);
            local.store().await?.list_names(NODE_TOKENS, false).await?
        }
    };
    ids.retain(|id| id.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    Ok(ids)
}

async fn find_join_token(api: &ClusterApi, id: &str) -> Result<Option<Value>> {
    let secret = match api.get(&format!("{SECRETS}/bootstrap-token-{id}")).await {
        Err(JoinError::Rejected(404, _)) => return Ok(None),
        found => found.with_context(|| {
            let deletion = format!("kubectl -n kube-system delete secret bootstrap-token-{id}");
            format!("cannot read a join token; if it is damaged, run `{deletion}`")
        })?,
    };
    Ok((secret["type"] == TOKEN_TYPE).then_some(secret))
}

/// Deletes the join tokens of workers. A failure for one token does not spare the others.
pub(super) async fn delete_join_tokens(local: &LocalServer) -> Result<()> {
    let api = connect(local).await?;
    let mut outcome = Ok(());
    for id in list_token_ids(local, &api, Purpose::Deletion).await? {
        let deleted = match find_join_token(&api, &id).await {
            Ok(Some(_)) => {
                api.delete(&format!("{SECRETS}/bootstrap-token-{id}")).await.map_err(Into::into)
            }
            other => other.map(drop),
        };
        outcome = outcome.and(deleted);
    }
    outcome
}

/// Returns the ID and the expiry of each join token that has not expired.
pub(super) async fn list_join_tokens(
    local: &LocalServer,
) -> Result<Vec<(String, Option<Timestamp>)>> {
    let api = connect(local).await?;
    let mut tokens = Vec::new();
    for id in list_token_ids(local, &api, Purpose::Listing).await? {
        let Some(secret) = find_join_token(&api, &id).await? else { continue };
        let end = secret.pointer("/data/expiration").and_then(|encoded| {
            String::from_utf8(go_text::base64::decode(encoded.as_str()?).ok()?)
                .ok()?
                .parse::<Timestamp>()
                .ok()
        });
        if end.is_none_or(|end| end > Timestamp::now()) {
            tokens.push((id, end));
        }
    }
    Ok(tokens)
}

/// Deletes a worker's Node, and the tokens with which it could join under another name.
pub(super) async fn remove_worker(local: &LocalServer, name: &str) -> Result<()> {
    delete_join_tokens(local).await?;
    let (api, path) = (connect(local).await?, format!("/api/v1/nodes/{name}"));
    // Order: the deletion comes first, because the API server then rejects new finalizers.
    api.delete(&path).await?;
    let cleared = merge_patch(&api, &path, &json!({"metadata": {"finalizers": null}})).await;
    if let Err(JoinError::Rejected(404, _)) = api.get(&path).await {
        return Ok(());
    }
    cleared?;
    bail!("the Node {name} may still exist")
}

/// Returns the names of the nodes that match, except for revoked workers.
async fn find_nodes(local: &LocalServer, matches: impl Fn(&Value) -> bool) -> Result<Vec<String>> {
    let mut names = list_matching(local, matches).await?;
    let revoked = deny_list::read(local, &local.store().await?).await?;
    names.retain(|name| revoked.find(HolderKind::Worker, name).is_none());
    Ok(names)
}

async fn list_matching(
    local: &LocalServer,
    matches: impl Fn(&Value) -> bool,
) -> Result<Vec<String>> {
    let (api, mut names, mut token) = (connect(local).await?, Vec::new(), String::new());
    loop {
        let page = api.get(&format!("/api/v1/nodes?limit=50&continue={token}")).await?;
        let nodes = page["items"].as_array().into_iter().flatten().filter(|node| matches(node));
        names.extend(nodes.filter_map(|node| node["metadata"]["name"].as_str().map(str::to_owned)));
        token = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        if token.is_empty() {
            return Ok(names);
        }
    }
}

async fn connect(local: &LocalServer) -> Result<ClusterApi> {
    Ok(ClusterAdmin::open(&local.folder.pki().admin_kubeconfig()).await?.api)
}
