//! The administrator's part of joining nodes: creating RBAC rules, publishing the CA, and issuing
//! tokens.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use controller_runtime::clock::Clock;
use controller_runtime::connect::ConnectError;
use controller_runtime::context::{Context, ContextOptions};
use credentials::digest::sha256_hex;
use jiff::Timestamp;
use kube::config::Kubeconfig;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::api::{ClusterApi, ClusterEndpoint, JoinError, POD_RANGE, PUBLIC_CONFIG_MAPS};
use super::cluster_info::CLUSTER_INFO;
use super::control_plane::{ControlPlaneSource, ControlPlaneState};
use super::discovery::{joining_disabled_error, verified_ca};
use super::join_approver::{self, TOKEN_GROUP};
use super::serving_approver;
use super::token::JoinToken;
use crate::network::ip_range::IpRange;

const SIGNING_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The binding with which the controllers approve every renewal, even that of a deleted Node.
const RENEWAL_BINDING: &str = "engram:node-renewal";
/// The binding with which the servers of `engram cluster` call kubelets.
const KUBELET_CLIENT_BINDING: &str = "engram:kubelet-client";
/// The keys of `rbac.json`. Order: each role comes before its binding.
const RBAC_COLLECTIONS: [&str; 6] = [
    "clusterroles",
    "clusterrolebindings",
    "namespaces/kube-public/roles",
    "namespaces/kube-public/rolebindings",
    "namespaces/kube-system/roles",
    "namespaces/kube-system/rolebindings",
];

/// The node on the administrator's machine. It may share the names and addresses of an API server,
/// and no join token can claim its name.
#[derive(Debug, Clone)]
pub struct OwnNode {
    /// The node's name.
    pub name: String,
    /// The only address for which the node is trusted, regardless of what its Node reports.
    pub address: IpAddr,
}

/// The facts from which the approvers decide.
#[derive(Clone)]
pub(super) struct ApproverSettings {
    pub(super) own_node: Option<OwnNode>,
    /// The host in the administrator's kubeconfig.
    host: String,
    source: Option<ControlPlaneSource>,
}

impl ApproverSettings {
    /// Returns whether the approvers run on every server, so that renewals can depend on them.
    pub(super) fn decides_renewals(&self) -> bool {
        self.source.is_some()
    }

    pub(super) async fn read_control_plane(&self) -> Result<ControlPlaneState, JoinError> {
        let mut state = match &self.source {
            Some(source) => source().await?,
            None => ControlPlaneState::default(),
        };
        state.other_names.push(self.host.clone());
        Ok(state)
    }
}

/// A connection to a cluster with administrator permissions.
pub struct ClusterAdmin {
    /// The API client, authenticated as the administrator.
    pub api: ClusterApi,
    /// The address and CA of the kubeconfig's current cluster.
    pub endpoint: ClusterEndpoint,
}

impl ClusterAdmin {
    /// Reads a kubeconfig file, and follows the renewal of its certificates. No connection is
    /// opened yet.
    pub async fn open(path: &Path) -> Result<Self, JoinError> {
        let kubeconfig = Kubeconfig::read_from(path).map_err(ConnectError::from)?;
        let endpoint = current_endpoint(&kubeconfig).ok_or_else(|| {
            let path = path.display();
            JoinError::Input(format!("{path} has no current cluster with a readable CA"))
        })?;
        Ok(Self { api: ClusterApi::open(path, None).await?, endpoint })
    }

    /// Creates the RBAC objects for nodes and the `cluster-info` ConfigMap, if they are missing.
    pub async fn prepare(&self) -> Result<(), JoinError> {
        ClusterApi::retry(|| self.create_objects_except(KUBELET_CLIENT_BINDING)).await
    }

    /// Does the same as [`Self::prepare`], for a control plane whose servers approve renewals.
    pub async fn prepare_for_servers(&self) -> Result<(), JoinError> {
        ClusterApi::retry(|| self.create_objects_except(RENEWAL_BINDING)).await
    }

    /// Restores the servers' binding for kubelets, and deletes the binding for renewals, which
    /// 0.3.0 and an administrator's node create. Only a server that approves renewals may do this.
    pub(super) async fn reconcile_bindings(&self) -> Result<(), JoinError> {
        let path = |name| format!("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{name}");
        if !self.api.exists(&path(KUBELET_CLIENT_BINDING)).await? {
            self.prepare_for_servers().await?;
        }
        self.api.delete(&path(RENEWAL_BINDING)).await
    }

    async fn create_objects_except(&self, skipped: &str) -> Result<(), JoinError> {
        let rbac: Value = include_str!("rbac.json").parse().expect("the file is JSON");
        for collection in RBAC_COLLECTIONS {
            let path = format!("/apis/rbac.authorization.k8s.io/v1/{collection}");
            for object in rbac[collection].as_array().expect("the file has this list") {
                if object["metadata"]["name"] != skipped {
                    self.api.create(&path, object).await?;
                }
            }
        }
        self.revoke_any_name().await?;
        let kubeconfig = self.endpoint.kubeconfig(&json!({}));
        let info =
            json!({"metadata": {"name": "cluster-info"}, "data": {"kubeconfig": kubeconfig}});
        self.api.create(PUBLIC_CONFIG_MAPS, &info).await
    }

    /// Removes the rule by which earlier releases let a token request any node's name.
    async fn revoke_any_name(&self) -> Result<(), JoinError> {
        let path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/engram:node-joining";
        let revoke = |role: &mut Value| {
            let Some(rules) = role["rules"].as_array_mut() else { return false };
            let count = rules.len();
            rules.retain(|it| it["resources"] != json!(["certificatesigningrequests/nodeclient"]));
            rules.len() < count
        };
        self.api.update(path, "", revoke).await
    }

    /// Publishes the cluster's pod address ranges. Nodes add no routes outside these ranges.
    pub async fn publish_pod_ranges(&self, ranges: &[IpRange]) -> Result<(), JoinError> {
        let Some(first) = ranges.iter().min_by_key(|range| range.is_v6()) else { return Ok(()) };
        let all: Vec<String> = ranges.iter().map(IpRange::to_string).collect();
        // Nodes of earlier releases read only the IPv4 range.
        let data = json!({"range": first.to_string(), "ranges": all.join(",")});
        let object = json!({"metadata": {"name": POD_RANGE}, "data": data});
        let path = format!("{PUBLIC_CONFIG_MAPS}/{POD_RANGE}");
        ClusterApi::retry(|| self.api.create(PUBLIC_CONFIG_MAPS, &object)).await?;
        ClusterApi::retry(|| self.api.replace(&path, &object)).await
    }

    /// Creates a bootstrap token for a machine that already has the cluster's CA.
    pub async fn create_token(&self, ttl: Duration) -> Result<JoinToken, JoinError> {
        let token = JoinToken::random();
        self.accept_token(&token, ttl).await.map(|()| token)
    }

    /// Lets machines join with this token.
    pub async fn accept_token(&self, token: &JoinToken, ttl: Duration) -> Result<(), JoinError> {
        let end = Clock::SYSTEM.now().checked_add(ttl).unwrap_or(Timestamp::MAX);
        let secret = json!({
            "metadata": {"name": format!("bootstrap-token-{}", token.id)},
            "type": "bootstrap.kubernetes.io/token",
            "stringData": {
                "token-id": token.id, "token-secret": token.secret,
                "expiration": format!("{end:.0}"),
                "usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true",
                "auth-extra-groups": TOKEN_GROUP,
            },
        });
        self.api.create("/api/v1/namespaces/kube-system/secrets", &secret).await
    }

    /// Creates a bootstrap token that includes the CA's digest, and waits until a new machine can
    /// use it.
    pub async fn invite(&self, ttl: Duration) -> Result<JoinToken, JoinError> {
        if let Err(JoinError::Rejected(404, _)) = self.api.get(CLUSTER_INFO).await {
            return Err(joining_disabled_error());
        }
        let token = self.create_token(ttl).await?;
        let deadline = Instant::now() + SIGNING_TIMEOUT.min(ttl);
        while Instant::now() < deadline {
            let info = ClusterApi::retry(|| self.api.get(CLUSTER_INFO)).await?;
            if let Ok(ca_data) = verified_ca(&info, &token) {
                return Ok(JoinToken { ca_digest: Some(sha256_hex(ca_data.as_bytes())), ..token });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let text = "cluster-info was not signed with the token in time: the controllers need \
                    --controllers=*,bootstrapsigner,tokencleaner";
        Err(JoinError::Input(text.to_owned()))
    }

    /// Starts background tasks that approve kubelet certificates until shutdown. Without a
    /// `source`, only the kubeconfig and the `kubernetes` Service identify the API servers.
    pub fn start_approvers(
        &self,
        own_node: Option<OwnNode>,
        source: Option<ControlPlaneSource>,
        shutdown: CancellationToken,
    ) {
        let server: http::Uri = self.endpoint.server.parse().unwrap_or_default();
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let settings = ApproverSettings { own_node, host, source };
        let context = Context::new(self.api.0.clone(), ContextOptions::default(), shutdown);
        tokio::spawn(join_approver::run(context.clone(), settings.clone()));
        tokio::spawn(serving_approver::run(context, settings));
    }
}

fn current_endpoint(kubeconfig: &Kubeconfig) -> Option<ClusterEndpoint> {
    let current = kubeconfig.current_context.as_ref()?;
    let context = kubeconfig.contexts.iter().find(|it| it.name == *current)?.context.as_ref()?;
    let entry = kubeconfig.clusters.iter().find(|it| it.name == context.cluster)?;
    let cluster = entry.cluster.as_ref()?;
    let server = cluster.server.clone()?;
    if let Some(ca_data) = cluster.certificate_authority_data.clone() {
        return Some(ClusterEndpoint { server, ca_data });
    }
    Some(ClusterEndpoint::new(server, std::fs::read(cluster.certificate_authority.as_ref()?).ok()?))
}
