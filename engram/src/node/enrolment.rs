//! From a token or a kubeconfig to the files with which the kubelet requests its certificates.
//!
//! Invariant: the node's keys are made by its kubelet and never leave the machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use controllers::joining::{
    self, ClusterAdmin, ClusterApi, ClusterEndpoint, CredentialFiles, JoinError, JoinToken,
};
use controllers::network::ip_range::IpRange;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::host::NodeHost;
use crate::help;

/// The kubelet writes and renews these two.
pub(super) const CLIENT_CERTIFICATE: &str = "pki/kubelet-client-current.pem";
pub(super) const SERVING_CERTIFICATE: &str = "pki/kubelet-server-current.pem";
/// For kube-proxy, CoreDNS and this process. The kubelet has its own, which it rewrites.
pub(super) const KUBECONFIG: &str = "node.kubeconfig";
/// The two parts of `CLIENT_CERTIFICATE`, which `KUBECONFIG` names. Compat: Java's fabric8 client
/// cannot read a file that holds both.
const CERTIFICATE_COPY: &str = "pki/node-client.crt";
const KEY_COPY: &str = "pki/node-client.key";
const OWN_TOKEN_LIFE: Duration = Duration::from_secs(900);

/// By which right a machine becomes a node.
pub(crate) enum Enrolment {
    /// The path of an administrator's kubeconfig, and the cluster's pod range if it is known.
    Administrator(PathBuf, Option<IpRange>),
    /// A token, and the cluster that knows it.
    Token(ClusterEndpoint, JoinToken),
    /// The certificate of an earlier start, perhaps with a new address of the API server.
    Member(Option<String>),
}

pub(super) fn has_joined(data_dir: &Path) -> bool {
    data_dir.join("node").join(CLIENT_CERTIFICATE).exists()
}

impl Enrolment {
    pub(super) async fn discover(server: &str, token: JoinToken) -> Result<Self> {
        let endpoint = joining::discover(server, &token).await;
        Ok(Self::Token(endpoint.with_context(|| format!("cannot join {server}"))?, token))
    }

    /// Checks that the node may have its name, and writes its kubeconfigs. An administrator also
    /// approves the certificates of all nodes until `shutdown`.
    pub(super) async fn complete(self, host: &NodeHost, shutdown: CancellationToken) -> Result<()> {
        let pem = host.path(CLIENT_CERTIFICATE);
        let as_node = json!({"client-certificate": pem, "client-key": pem});
        let needs_approval = matches!(self, Self::Token(..));
        let (endpoint, token) = match self {
            Self::Token(endpoint, token) => (endpoint, Some(token)),
            Self::Administrator(path, pod_range) => {
                let admin = ClusterAdmin::open(&path).await?;
                if stored_endpoint(host).is_ok_and(|it| it.ca_data != admin.endpoint.ca_data)
                    && Path::new(&pem).exists()
                {
                    bail!("the node belongs to another cluster: remove {}", host.path("pki"));
                }
                admin.prepare().await.context("cannot prepare the cluster for nodes")?;
                if let Some(range) = pod_range {
                    admin.publish_pod_range(range).await?;
                }
                let token = admin.create_token(OWN_TOKEN_LIFE).await?;
                admin.start_approvers((&host.name, host.address), &token, shutdown).await?;
                (admin.endpoint, Some(token))
            }
            Self::Member(server) => {
                let mut endpoint = stored_endpoint(host)?;
                endpoint.server = server.unwrap_or(endpoint.server);
                check_member(host, &endpoint.kubeconfig(&as_node)).await?;
                (endpoint, None)
            }
        };
        if let Some(token) = token {
            let bootstrap = endpoint.kubeconfig(&json!({"token": token.bearer()}));
            if !Path::new(&pem).exists() {
                check_newcomer(host, &bootstrap, needs_approval).await?;
            }
            host.write("bootstrap.kubeconfig", &bootstrap)?;
        }
        let ca = endpoint.ca_pem().context("the cluster's CA is invalid")?;
        host.write("ca.crt", &String::from_utf8_lossy(&ca))?;
        host.write("name", &host.name)?;
        let (certificate, key) = (host.path(CERTIFICATE_COPY), host.path(KEY_COPY));
        let with_copies = json!({"client-certificate": certificate, "client-key": key});
        host.write(KUBECONFIG, &endpoint.kubeconfig(&with_copies))?;
        host.write("kubelet.kubeconfig", &endpoint.kubeconfig(&as_node)).map(drop)
    }
}

/// Updates the files that `KUBECONFIG` names from the kubelet's current certificate. If client-go
/// reloads them between the two writes, it fails and tries again.
pub(super) fn copy_client_certificate(host: &NodeHost) -> Result<()> {
    let path = host.path(CLIENT_CERTIFICATE);
    let read = || anyhow::Ok(CredentialFiles::split(&std::fs::read(&path)?)?);
    let files = read().with_context(|| format!("cannot read {path}"))?;
    host.write(KEY_COPY, &files.key)?;
    host.write(CERTIFICATE_COPY, &files.certificate).map(drop)
}

fn stored_endpoint(host: &NodeHost) -> Result<ClusterEndpoint> {
    let text = std::fs::read_to_string(host.path(KUBECONFIG)).unwrap_or_default();
    ClusterEndpoint::from_kubeconfig(&text)
        .with_context(|| format!("{} is invalid; {}", host.path(KUBECONFIG), join_again(host)))
}

fn join_again(host: &NodeHost) -> String {
    format!("to join again, remove {} and give a new token", host.path("pki"))
}

/// `needs_approval`: whether an administrator must let this machine take over an existing Node.
async fn check_newcomer(host: &NodeHost, kubeconfig: &str, needs_approval: bool) -> Result<()> {
    let api = ClusterApi::new(kubeconfig).await?;
    // A real API server learns of a new token and of new rights a moment after they are stored.
    let mut node = api.node(&host.name).await;
    for _ in 0..20 {
        let Err(JoinError::Refusal(401 | 403, _)) = node else { break };
        tokio::time::sleep(Duration::from_millis(250)).await;
        node = api.node(&host.name).await;
    }
    match node {
        Ok(Some(node)) if node.address != Some(host.address) => refuse_name(host, &api).await,
        Ok(Some(_)) if needs_approval => {
            help::complain(&format!(
                "the node {0:?} exists already, so this machine waits: approve its request \
                 (`kubectl get csr`, `kubectl certificate approve`), or `kubectl delete node {0}`",
                host.name
            ));
            Ok(())
        }
        Err(JoinError::Refusal(401, _)) => {
            bail!("the token has expired, or the API server lacks --enable-bootstrap-token-auth")
        }
        other => Ok(other.map(drop)?),
    }
}

async fn check_member(host: &NodeHost, kubeconfig: &str) -> Result<()> {
    let api = ClusterApi::new(kubeconfig).await.with_context(|| join_again(host))?;
    match api.node(&host.name).await {
        // A node that is not ready may be this one, with its former address.
        Ok(Some(node)) if node.address != Some(host.address) && node.ready_at.is_some() => {
            refuse_name(host, &api).await
        }
        Err(JoinError::Refusal(401, _)) => {
            bail!("the cluster refuses the node's certificate; {}", join_again(host))
        }
        Err(JoinError::Unreachable(why)) if why.contains("certificate") => {
            bail!("the clock is wrong, or this is another cluster ({why}); {}", join_again(host))
        }
        // The API server may start later than its nodes.
        _ => Ok(()),
    }
}

async fn refuse_name(host: &NodeHost, api: &ClusterApi) -> Result<()> {
    let NodeHost { name, address, .. } = host;
    let event = format!("the machine at {address} tried to join with this node's name");
    if let Err(error) = api.warn(name, "NodeNameTaken", &event).await {
        tracing::warn!(%error, "cannot record an event");
    }
    bail!(
        "another machine is the node {name:?} already: choose another --node-name, or run \
         `kubectl delete node {name}` if that machine is gone"
    )
}
