//! Keeps a node connected to its cluster while servers fail, come and go, and while certificates
//! and CAs are replaced.

mod balancer;
mod pod_connections;
mod renewal;
mod servers;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use balancer::{Balancer, ProbeResult};
use controllers::joining::{ClusterApi, ClusterEndpoint, JoinError};
use servers::url_of;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::certificates::{self, copies_user, kubelet_user};
use super::files::{DIRECT_KUBECONFIG, KUBECONFIG};
use super::host::NodeHost;
use super::supervisor::ProgramControl;

pub(super) use balancer::host_and_port;
pub(super) use servers::KnownServers;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which the node reads the cluster's servers and CAs, and its own certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often the pods' connections to a dead server are closed. Once is not enough, because
/// kube-proxy may still send new connections there.
const CLOSING_ROUNDS: u32 = 3;

/// A node's connection to its cluster. The balancer stops when this value is dropped.
pub(super) struct ClusterLink {
    host: Arc<NodeHost>,
    /// The kubeconfig with which the node can replace its certificate without a token.
    admin: Option<PathBuf>,
    balancer: Balancer,
    /// The balancer's URL, and the CAs that the node's programs trust.
    local: watch::Sender<ClusterEndpoint>,
    server_name: String,
    /// An endpoint with the CAs that the cluster has published last.
    published: watch::Sender<Option<ClusterEndpoint>>,
    /// The highest epoch that the cluster has published.
    epoch: watch::Sender<Option<i64>>,
    servers_at_start: KnownServers,
    forwarding: JoinSet<()>,
}

impl ClusterLink {
    /// Starts the balancer, and writes the kubeconfigs of the node's programs.
    pub(super) async fn open(
        host: Arc<NodeHost>,
        known: KnownServers,
        (ca_data, server_name): (String, String),
        admin: Option<PathBuf>,
    ) -> Result<Self> {
        let balancer = Balancer::default();
        balancer.set_servers(&known.urls());
        // The CoreDNS of the previous run still uses that run's port.
        let previous = std::fs::read_to_string(host.path(KUBECONFIG)).unwrap_or_default();
        let port =
            ClusterEndpoint::from_kubeconfig(&previous).map(|it| host_and_port(&it.server).1);
        let listening = balancer.clone().listen(port.unwrap_or(0)).await;
        let (address, forward) = listening.context("cannot listen on the loopback interface")?;
        known.save(&host)?;
        certificates::copy_client_certificate(&host)?;
        let local = ClusterEndpoint { server: url_of(&address), ca_data };
        let mut link = Self {
            host,
            admin,
            balancer,
            local: watch::Sender::new(local.clone()),
            server_name,
            published: watch::Sender::new(None),
            epoch: watch::Sender::new(None),
            servers_at_start: known,
            forwarding: JoinSet::new(),
        };
        link.forwarding.spawn(forward);
        link.write_kubeconfigs(local)?;
        Ok(link)
    }

    /// Follows the cluster's servers, CAs and certificates until the future is dropped.
    pub(super) async fn maintain(&self, programs: ProgramControl) -> Result<!> {
        let api = self.connect(None).await?;
        let renewal = renewal::Renewal { link: self, api: &api, programs };
        tokio::select! {
            never = self.follow_servers(&api) => never,
            never = renewal.follow_client_certificate() => never,
            never = renewal.follow_restores() => never,
            never = renewal.follow_cas() => never,
        }
    }

    /// Returns a client for one server, or else for the balancer.
    pub(super) async fn connect(&self, server: Option<&str>) -> Result<ClusterApi, JoinError> {
        ClusterApi::open(Path::new(&self.host.path(KUBECONFIG)), server).await
    }

    fn write_kubeconfigs(&self, local: ClusterEndpoint) -> Result<()> {
        let (host, name) = (&*self.host, &self.server_name);
        let ca = local.ca_pem().context("the cluster's CA is invalid")?;
        host.write("ca.crt", &String::from_utf8_lossy(&ca))?;
        host.write(KUBECONFIG, &local.kubeconfig_for_name(name, &copies_user(host)))?;
        host.write("kubelet.kubeconfig", &local.kubeconfig_for_name(name, &kubelet_user(host)))?;
        self.write_direct_kubeconfig(&local)?;
        self.local.send_replace(local);
        Ok(())
    }

    fn write_direct_kubeconfig(&self, local: &ClusterEndpoint) -> Result<()> {
        let joined = || self.servers_at_start.joined.clone();
        let server = self.balancer.preferred().unwrap_or_else(joined);
        let direct = ClusterEndpoint { server, ..local.clone() };
        self.host.write(DIRECT_KUBECONFIG, &direct.kubeconfig(&copies_user(&self.host))).map(drop)
    }

    async fn follow_servers(&self, api: &ClusterApi) -> ! {
        let mut known = self.servers_at_start.clone();
        let (mut probed, mut _probes, mut rounds) = (None, JoinSet::new(), HashMap::new());
        loop {
            let round = async {
                if probed.as_ref() != Some(&known) {
                    _probes = self.start_probes(&known.urls()).await?;
                    probed = Some(known.clone());
                }
                let (live, info) = tokio::try_join!(api.live_servers(), api.cluster_info())?;
                let (list, cas) = info.unzip();
                self.published.send_replace(cas);
                let epoch = list.as_ref().map(|it| it.epoch);
                self.epoch.send_modify(|highest| *highest = epoch.max(*highest));
                let addresses = list.map(|it| it.servers.iter().map(|it| it.address).collect());
                known.learn(addresses, &live);
                self.close_pod_connections(&live, &mut rounds).await;
                known.save(&self.host)?;
                self.write_direct_kubeconfig(&self.local.borrow())
            };
            if let Err(error) = round.await {
                tracing::info!(error = format!("{error:#}"), "cannot update the API servers");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn start_probes(&self, urls: &[String]) -> Result<JoinSet<()>> {
        let mut probes = JoinSet::new();
        self.balancer.set_servers(urls);
        for url in urls {
            let api = self.connect(Some(url)).await?;
            let (balancer, url) = (self.balancer.clone(), url.clone());
            probes.spawn(async move {
                loop {
                    let pause = sleep(PROBE_INTERVAL);
                    let result = timeout(PROBE_TIMEOUT, probe(&api)).await;
                    balancer.record(&url, result.unwrap_or(ProbeResult::Failed));
                    pause.await;
                }
            });
        }
        Ok(probes)
    }

    /// Closes the pods' connections to servers that are down and have left the Service. `rounds`
    /// has the remaining rounds for each server that has been in the Service.
    async fn close_pod_connections(
        &self,
        live: &[SocketAddr],
        rounds: &mut HashMap<SocketAddr, u32>,
    ) {
        rounds.extend(live.iter().map(|server| (*server, CLOSING_ROUNDS)));
        for (server, remaining) in &mut *rounds {
            if !live.contains(server) && self.balancer.is_down(&url_of(server)) {
                pod_connections::close(*server).await;
                *remaining -= 1;
            }
        }
        rounds.retain(|_, remaining| *remaining > 0);
    }
}

async fn probe(api: &ClusterApi) -> ProbeResult {
    match api.get("/readyz").await {
        // A cluster may hide its readiness from nodes.
        Ok(_) | Err(JoinError::Rejected(403 | 429, _)) => ProbeResult::Ready,
        Err(JoinError::Rejected(500, _)) => {
            let rest = api.get("/readyz?exclude=shutdown").await;
            rest.map_or(ProbeResult::Failed, |_| ProbeResult::Draining)
        }
        Err(_) => ProbeResult::Failed,
    }
}
