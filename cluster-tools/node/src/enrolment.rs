//! Turns a join token, a kubeconfig or the files of an earlier start into a working client
//! certificate and a connection to the cluster.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use controllers::joining::KubeletCertificate::Client;
use controllers::joining::{
    self, ClusterAdmin, ClusterApi, ClusterEndpoint, JOIN_KEY_ANNOTATION, JoinError, JoinToken,
    NodeSummary, OwnNode,
};
use controllers::network::ip_range::IpRange;
use serde_json::json;
use system::help;
use tokio_util::sync::CancellationToken;

use super::certificates::{self, CertificateFault};
use super::files::{DIRECT_KUBECONFIG, PROFILE_FILE, has_joined};
use super::flags::HostFlags;
use super::host::{self, ClusterProfile, NodeHost};
use super::link::{ClusterLink, KnownServers};
use super::parts::BuiltInPart;
use super::{cluster_objects, dns, versions, worker};

/// The time within which the controllers notice a dead node, even after their own failover.
const NODE_GRACE_PERIOD: Duration = Duration::from_secs(90);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which a starting node reports what it is waiting for.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

/// The credentials with which a machine joins a cluster as a node.
pub enum Enrolment {
    /// The path of an administrator's kubeconfig, and the cluster's pod ranges if they are known.
    /// This node prepares the cluster, and approves the certificates of all nodes.
    Administrator(PathBuf, Vec<IpRange>),
    /// The path of an administrator's kubeconfig for a server that admits nodes itself.
    Server(PathBuf),
    /// The values of `--join` and `--token`. The token is used only if the node has no working
    /// certificate.
    Worker(Option<String>, Option<JoinToken>),
}

/// A machine's name and address as a node.
type Identity<'a> = (&'a str, Ipv4Addr);

impl Enrolment {
    /// Checks the token, the clock and the name of a worker that has to join, before anything on
    /// the machine is changed. The cluster has the time `wait` to start and to accept the token.
    pub(super) async fn check(
        &self,
        data_dir: &Path,
        flags: &HostFlags,
        wait: Option<Duration>,
    ) -> Result<()> {
        let (Self::Worker(server, token), Some(fault)) = (self, CertificateFault::find(data_dir))
        else {
            return Ok(());
        };
        let fault = has_joined(data_dir).then_some(fault);
        let (server, token) = match (server, token, &fault) {
            (Some(server), Some(token), _) => (server, token),
            (.., Some(fault)) => bail!("{fault}"),
            _ => bail!(
                "{} holds no node yet: use `engram node join URL --token TOKEN`, or `engram node \
                 run --kubeconfig FILE`",
                data_dir.display()
            ),
        };
        let began = Instant::now();
        let mut reported = String::new();
        let api = loop {
            let error = match discover(server, token, fault.as_ref()).await {
                Err(error) if Some(began.elapsed()) < wait => format!("waiting: {error:#}"),
                found => break found?.1,
            };
            if error != reported {
                help::print_error(&error);
                reported = error;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        let mut flags = flags.clone();
        worker::choose_address(data_dir, Some(server), &mut flags).await;
        let (name, address) = host::identify(data_dir, &flags)?;
        check_joining_name(&api, (&name, address), fault.is_some()).await?;
        versions::check_skew(&api).await
    }

    /// Gets a certificate if the node needs one, and waits until an API server accepts it. An
    /// administrator's node also approves the certificate requests of all nodes until `shutdown`.
    pub(super) async fn complete(
        &self,
        host: &Arc<NodeHost>,
        shutdown: CancellationToken,
    ) -> Result<ClusterLink> {
        if let Self::Administrator(path, pod_ranges) = self {
            let admin = ClusterAdmin::open(path).await?;
            if !has_joined(Path::new(&host.data_dir)) {
                let node = ClusterApi::retry(|| admin.api.node(&host.name)).await?;
                check_name(&admin.api, (&host.name, host.address), node, false).await?;
                versions::check_skew(&admin.api).await?;
            } else if stored_endpoint(host).is_ok_and(|it| !shares_ca(&it, &admin.endpoint)) {
                bail!("the node belongs to another cluster: remove {}", host.path("pki"));
            }
            admin.prepare().await.context("cannot prepare the cluster for nodes")?;
            admin.publish_pod_ranges(pod_ranges).await?;
            let own = OwnNode { name: host.name.clone(), address: host.address.into() };
            cluster_objects::update_objects(&admin.api).await;
            let maintaining = cluster_objects::maintain_objects(admin.api.clone(), || true);
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(maintaining));
            admin.start_approvers(Some(own), None, shutdown);
        }
        let mut reported_at = Instant::now();
        loop {
            // The API servers may start later than their nodes.
            let error = match self.connect(host).await {
                Err(error) if error.downcast_ref().is_some_and(JoinError::is_temporary) => error,
                outcome => return outcome,
            };
            if reported_at.elapsed() > PROGRESS_INTERVAL {
                help::print_error(&format!("the node is waiting for the cluster: {error:#}"));
                reported_at = Instant::now();
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn connect(&self, host: &Arc<NodeHost>) -> Result<ClusterLink> {
        let fault = match CertificateFault::find(Path::new(&host.data_dir)) {
            Some(fault) => fault,
            None => match self.open_link(host).await {
                Ok(link) => return Ok(link),
                Err(error) => error.downcast::<CertificateFault>()?,
            },
        };
        let report = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                let part = "its client certificate: see `kubectl get csr`";
                help::print_error(&format!("the node is waiting for {part}"));
            }
        };
        tokio::select! {
            issued = self.issue_certificate(host, fault) => issued?,
            () = report => {}
        }
        self.open_link(host).await
    }

    async fn issue_certificate(&self, host: &NodeHost, fault: CertificateFault) -> Result<()> {
        host.write("name", &host.name)?;
        match self {
            Self::Administrator(path, _) | Self::Server(path) => {
                let admin = ClusterAdmin::open(path).await?;
                wait_for_name(host, &admin.api).await?;
                certificates::issue_as_admin(host, &admin).await
            }
            Self::Worker(Some(server), Some(token)) => {
                let fault = has_joined(Path::new(&host.data_dir)).then_some(&fault);
                let (endpoint, api) = discover(server, token, fault).await?;
                join(host, &endpoint, &api).await
            }
            Self::Worker(..) => bail!(fault),
        }
    }

    async fn open_link(&self, host: &Arc<NodeHost>) -> Result<ClusterLink> {
        let (join, endpoint, admin) = match self {
            Self::Administrator(path, _) | Self::Server(path) => {
                let endpoint = ClusterAdmin::open(path).await?.endpoint;
                (Some(endpoint.server.clone()), endpoint, Some(path.clone()))
            }
            Self::Worker(server, _) => (server.clone(), stored_endpoint(host)?, None),
        };
        let known = KnownServers::load(host, join.as_deref(), &endpoint.server);
        let (server_name, node) = match known.contact(host, &endpoint.ca_data).await {
            Err(JoinError::Rejected(401, _)) => bail!(CertificateFault::Rejected),
            Err(JoinError::Certificate(reason)) => bail!(
                "the clock is wrong, or this is another cluster ({reason}); {}",
                rejoin_advice(host)
            ),
            Err(JoinError::Input(reason)) => bail!("{reason}; {}", rejoin_advice(host)),
            found => found.with_context(|| format!("cannot connect to {}", known.joined))?,
        };
        let trust = (endpoint.ca_data, server_name);
        let link = ClusterLink::open(Arc::clone(host), known, trust, admin).await?;
        let api = link.connect(None).await?;
        if let Self::Worker(..) = self {
            check_name(&api, (&host.name, host.address), node, true).await?;
        }
        if let Err(skew) = versions::check_skew(&api).await {
            help::print_error(&skew.to_string());
            drop(api.warn(&host.name, "VersionSkew", &skew.to_string()).await);
        }
        let profile = read_profile(&api).await?;
        host.cluster.get_or_init(|| profile);
        Ok(link)
    }
}

async fn read_profile(api: &ClusterApi) -> Result<ClusterProfile, JoinError> {
    if let Ok(running) = serde_json::from_slice(&std::fs::read(PROFILE_FILE).unwrap_or_default()) {
        return Ok(running);
    }
    let Some((list, _)) = api.cluster_info().await? else { return Ok(ClusterProfile::default()) };
    let dns_address = match BuiltInPart::Dns.is_in(&list.disabled) {
        true => dns::usual_address(&api.service_ranges().await?),
        false => None,
    };
    Ok(ClusterProfile { has_servers: true, disabled: list.disabled, dns_address })
}

/// Verifies the cluster, and returns it with a client that uses the token. `fault` is the reason
/// why a node joins again.
async fn discover(
    server: &str,
    token: &JoinToken,
    fault: Option<&CertificateFault>,
) -> Result<(ClusterEndpoint, ClusterApi)> {
    let endpoint = joining::discover(server, token).await.with_context(|| match fault {
        Some(fault) => format!("{fault}; this attempt to join {server} failed"),
        None if server.parse::<hyper::Uri>().is_ok_and(|url| url.port().is_none()) => {
            format!("cannot join {server} on port 443 (servers use 6443 by default)")
        }
        None => format!("cannot join {server}"),
    })?;
    let api = ClusterApi::new(&endpoint.kubeconfig(&json!({"token": token.bearer()}))).await?;
    Ok((endpoint, api))
}

/// Requests the node's client certificate with a token.
async fn join(host: &NodeHost, endpoint: &ClusterEndpoint, api: &ClusterApi) -> Result<()> {
    let (name, key) = (&host.name, certificates::join_key(host)?);
    if let Ok(node) = api.get(&format!("/api/v1/nodes/{name}")).await
        && node["metadata"]["annotations"][JOIN_KEY_ANNOTATION] != certificates::key_digest(&key)
    {
        help::print_error(&format!(
            "the node {name:?} already exists, so this machine waits: approve its request \
             (`kubectl get csr`, `kubectl certificate approve`), or `kubectl delete node {name}`"
        ));
    }
    let file = certificates::request(host, api, Client, &key, false).await?;
    // Order: a node that has a certificate also knows its cluster.
    host.write(DIRECT_KUBECONFIG, &endpoint.kubeconfig(&certificates::copies_user(host)))?;
    certificates::install(host, Client, &file)
}

fn stored_endpoint(host: &NodeHost) -> Result<ClusterEndpoint> {
    let path = host.path(DIRECT_KUBECONFIG);
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    ClusterEndpoint::from_kubeconfig(&text)
        .with_context(|| format!("{path} is invalid; {}", rejoin_advice(host)))
}

/// Returns whether two endpoints trust a common CA. The CA file of a cluster gains and loses
/// certificates while its CA is replaced, so equal files cannot be required.
fn shares_ca(first: &ClusterEndpoint, second: &ClusterEndpoint) -> bool {
    let read_cas = |endpoint: &ClusterEndpoint| {
        let text = endpoint.ca_pem().unwrap_or_default();
        credentials::pem::certificates(&text).unwrap_or_default()
    };
    let others = read_cas(second);
    first.ca_data == second.ca_data || read_cas(first).iter().any(|ca| others.contains(ca))
}

fn rejoin_advice(host: &NodeHost) -> String {
    format!("to join again, remove {} and pass a new token", host.path("pki"))
}

/// Checks that a machine with a token may use its name and address.
async fn check_joining_name(api: &ClusterApi, own: Identity<'_>, has_joined: bool) -> Result<()> {
    // kube-apiserver sees a new token and new permissions only shortly after they are stored, so
    // authentication errors are retried like temporary ones.
    let mut node = api.node(own.0).await;
    for _ in 0..10 {
        let Err(JoinError::Rejected(401 | 403 | 429 | 500.., _)) = node else { break };
        tokio::time::sleep(RETRY_INTERVAL).await;
        node = api.node(own.0).await;
    }
    if let Err(JoinError::Rejected(401, _)) = node {
        bail!("the token has expired, or the API server lacks --enable-bootstrap-token-auth");
    }
    let node = node?;
    ensure!(
        !joining::is_reserved_name(own.0),
        "the API servers use the name {:?}: choose another --node-name",
        own.0
    );
    let info = ClusterApi::retry(|| api.cluster_info()).await?;
    for server in info.into_iter().flat_map(|it| it.0.servers) {
        if server.address.ip() == own.1 {
            bail!("this machine is the server {:?}: start that server with --node", server.name);
        } else if server.name.eq_ignore_ascii_case(own.0) {
            bail!("a server has the name {:?} already: choose another --node-name", server.name);
        }
    }
    check_name(api, own, node, has_joined).await
}

/// Like [`check_name`], but gives the Node of a replaced server the time to stop being ready.
async fn wait_for_name(host: &NodeHost, api: &ClusterApi) -> Result<()> {
    let began = Instant::now();
    let is_other = |it: &NodeSummary| it.ready_at.is_some() && it.address != Some(host.address);
    loop {
        let node = api.node(&host.name).await?;
        if !node.as_ref().is_some_and(is_other) || began.elapsed() > NODE_GRACE_PERIOD {
            return check_name(api, (&host.name, host.address), node, true).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Fails if the Node belongs to another machine. If this machine has joined before, a Node that is
/// not ready may have its former address.
async fn check_name(
    api: &ClusterApi,
    (name, address): Identity<'_>,
    node: Option<NodeSummary>,
    has_joined: bool,
) -> Result<()> {
    if node.is_none_or(|it| it.address == Some(address) || (has_joined && it.ready_at.is_none())) {
        return Ok(());
    }
    let event = format!("the machine at {address} tried to join with this node's name");
    if let Err(error) = api.warn(name, "NodeNameTaken", &event).await {
        tracing::warn!(%error, "cannot record an event");
    }
    let advice = match has_joined {
        true => "if this machine has only changed its address, wait until the Node is not ready",
        false => "choose another --node-name",
    };
    bail!(
        "another machine is the node {name:?} already: {advice}, or run \
         `kubectl delete node {name}` if that machine is gone"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an endpoint whose CA file has the given certificates.
    fn endpoint(certificates: &[&str]) -> ClusterEndpoint {
        let encode = |der: &&str| credentials::pem::encode("CERTIFICATE", der.as_bytes());
        let file: String = certificates.iter().map(encode).collect();
        let armored = credentials::pem::encode("FILE", file.as_bytes());
        let ca_data = armored.lines().filter(|line| !line.starts_with('-')).collect();
        ClusterEndpoint { server: String::new(), ca_data }
    }

    #[test]
    fn a_node_stays_in_its_cluster_while_the_ca_is_replaced() {
        assert!(shares_ca(&endpoint(&["old"]), &endpoint(&["old", "new"])));
        assert!(shares_ca(&endpoint(&["new", "old"]), &endpoint(&["new"])));
        assert!(!shares_ca(&endpoint(&["old"]), &endpoint(&["other"])));
    }
}
