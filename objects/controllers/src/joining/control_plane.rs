//! Lets nodes join through any server of a control plane.
//!
//! Invariants: all servers do this work at once, without a leader, and every write is conditional;
//! a server with older keys never replaces the CAs that another server has published.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::clock::Clock;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::admin::{ClusterAdmin, OwnNode};
use super::api::{ClusterApi, ClusterEndpoint, JoinError};
use super::cluster_info::{
    CLUSTER_INFO, ListedServer, SERVERS_KEY, ServerList, published_endpoint,
};
use crate::access::bootstrap_tokens::{SIGNATURE_PREFIX, signature};
use crate::network::ip_range::IpRange;

const BOOTSTRAP_TOKENS: &str =
    "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken";
const BINDINGS_INTERVAL: Duration = Duration::from_secs(10);
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// The current state of a control plane.
#[derive(Debug, Clone, Default)]
pub struct ControlPlaneState {
    /// All servers, including those that are down or still joining.
    pub servers: Vec<ListedServer>,
    /// The further names and addresses in the certificate of any server.
    pub other_names: Vec<String>,
    /// The names of the workers that get no certificate.
    pub revoked_workers: Vec<String>,
    /// The trusted CAs as PEM, signer first.
    pub ca_bundle: String,
    /// A number that increases whenever `ca_bundle` changes.
    pub generation: u64,
    /// A number that increases with each restore or recovery.
    pub epoch: i64,
    /// The names of the built-in parts that are turned off, or `None` to keep the published names.
    pub disabled: Option<Vec<String>>,
}

/// Reads the state of the control plane. It is called before each approval, so its servers must
/// not come from a cache.
pub type ControlPlaneSource =
    Arc<dyn Fn() -> BoxFuture<'static, Result<ControlPlaneState, JoinError>> + Send + Sync>;

/// Prepares the cluster for nodes, keeps `cluster-info` current, and approves the certificate
/// requests of nodes. Retries after every error, until `shutdown`.
pub async fn admit_nodes(
    kubeconfig: PathBuf,
    pod_ranges: Vec<IpRange>,
    own_node: Option<OwnNode>,
    source: ControlPlaneSource,
    shutdown: CancellationToken,
) {
    let attempt = async |approvers: CancellationToken| -> Result<(), JoinError> {
        let admin = ClusterAdmin::open(&kubeconfig).await?;
        admin.prepare_for_servers().await?;
        admin.publish_pod_ranges(&pod_ranges).await?;
        admin.start_approvers(own_node.clone(), Some(Arc::clone(&source)), approvers);
        let mut reconcile_at = Instant::now();
        loop {
            if Instant::now() >= reconcile_at {
                reconcile_at = Instant::now() + BINDINGS_INTERVAL;
                if let Err(error) = admin.reconcile_bindings().await {
                    tracing::info!(%error, "cannot check the role bindings of nodes");
                }
            }
            match publish(&admin, &source).await {
                Ok(()) => {}
                Err(deleted @ JoinError::Rejected(404, _)) => return Err(deleted),
                Err(error) => tracing::debug!(%error, "cannot update cluster-info"),
            }
            tokio::time::sleep(PUBLISH_INTERVAL).await;
        }
    };
    loop {
        let approvers = shutdown.child_token();
        let outcome = shutdown.run_until_cancelled(attempt(approvers.clone())).await;
        let Some(Err(error)) = outcome else { return };
        approvers.cancel();
        tracing::info!(%error, "nodes cannot join through this server yet");
        shutdown.run_until_cancelled(tokio::time::sleep(PUBLISH_INTERVAL)).await;
    }
}

async fn publish(admin: &ClusterAdmin, source: &ControlPlaneSource) -> Result<(), JoinError> {
    // Order: the ConfigMap is read first, so that writing an outdated state causes a conflict.
    let mut info = admin.api.get(CLUSTER_INFO).await?;
    let ControlPlaneState { mut servers, ca_bundle, generation, epoch, disabled, .. } =
        source().await?;
    let published = ServerList::from_config_map(&info);
    if published.as_ref().is_some_and(|list| list.generation > generation) {
        return Ok(());
    }
    servers.sort();
    let urls: Vec<_> = servers.iter().map(|it| format!("https://{}", it.address)).collect();
    // The URL is kept if possible, because every token must sign a changed kubeconfig again.
    let url = published_endpoint(&info).map(|it| it.server).filter(|url| urls.contains(url));
    let Some(url) = url.or_else(|| urls.into_iter().next()) else { return Ok(()) };
    let kubeconfig = ClusterEndpoint::new(url, ca_bundle.into_bytes()).kubeconfig(&json!({}));
    let disabled = disabled.or(published.clone().map(|it| it.disabled)).unwrap_or_default();
    let list = ServerList { version: 1, generation, servers, epoch, disabled };
    if info["data"]["kubeconfig"] == kubeconfig && published.as_ref() == Some(&list) {
        return Ok(());
    }
    if info["data"]["kubeconfig"] != kubeconfig
        && let Err(error) = sign_again(admin, &mut info, &kubeconfig).await
    {
        // Nodes need the new CAs and servers even if the tokens are unreadable.
        tracing::info!(%error, "cannot read the join tokens, so the controllers must sign again");
    }
    info["data"]["kubeconfig"] = json!(kubeconfig);
    info["data"][SERVERS_KEY] = json!(json!(list).to_string());
    admin.api.replace(CLUSTER_INFO, &info).await
}

/// Replaces the signatures in `info` with those of a new kubeconfig. A joining machine would take
/// an outdated signature for a wrong token, and the signer may be waiting for an election.
async fn sign_again(
    admin: &ClusterAdmin,
    info: &mut Value,
    kubeconfig: &str,
) -> Result<(), JoinError> {
    let list = ClusterApi::retry(|| admin.api.get(BOOTSTRAP_TOKENS)).await?;
    let Some(data) = info["data"].as_object_mut() else { return Ok(()) };
    let signatures: Vec<_> = (list["items"].as_array().into_iter().flatten())
        .filter_map(|token| serde_json::from_str::<Secret>(&token.to_string()).ok())
        .filter_map(|token| signature(&token, kubeconfig, Clock::SYSTEM.now()))
        .filter(|(key, _)| data.contains_key(key))
        .collect();
    data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    data.extend(signatures.into_iter().map(|(key, value)| (key, json!(value))));
    Ok(())
}
