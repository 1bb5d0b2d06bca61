//! Maintains a running node: its pod network, the pause image and the directories for volume
//! claims. Reports problems with the machine as events.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use controllers::joining::{ClusterApi, NodeSummary, NodeWatch};
use controllers::storage::folders;
use tokio::sync::mpsc;

use super::containers;
use super::enrolment::KUBECONFIG;
use super::host::NodeHost;
use super::network::PodNetwork;
use super::routes::ClusterRanges;

/// The interval at which the machine is checked for changes made by other programs.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const CLOCK_DIFFERENCE_SECONDS_MAX: i64 = 10;

/// The agent that maintains this node, as a client of the cluster's API server.
pub(super) struct NodeAgent<'a> {
    host: &'a NodeHost,
    api: ClusterApi,
    watch: NodeWatch,
    ranges: ClusterRanges,
    network: Option<PodNetwork>,
    /// The error from applying `network`, if that failed.
    pub(super) network_fault: Option<String>,
}

impl<'a> NodeAgent<'a> {
    /// Connects to the API server as the node. *Errors*: the API server does not respond.
    pub(super) async fn connect(host: &'a NodeHost) -> Result<Self> {
        let api = node_api(host).await?;
        let services = api.service_ranges().await?.into_iter().find(|it| !it.is_v6());
        let services = services.context("the cluster has no IPv4 range for Services")?;
        let pods = api.pod_ranges().await?.into_iter().find(|it| !it.is_v6());
        let ranges = ClusterRanges { pods, services };
        let watch = NodeWatch::start(&api);
        let volumes = Path::new(&host.data_dir).join("volumes");
        tokio::spawn(folders::serve_node(
            api.0.clone(),
            host.name.clone(),
            volumes,
            watch.shutdown(),
        ));
        Ok(Self { host, api, watch, ranges, network: None, network_fault: None })
    }

    pub(super) fn own_node(&self) -> Option<NodeSummary> {
        self.watch.nodes().into_iter().find(|node| node.name == self.host.name)
    }

    /// Updates the pod network if the cluster's nodes have changed.
    pub(super) async fn follow_nodes(&mut self) {
        let network = PodNetwork::from_nodes(self.host, &self.watch.nodes(), self.ranges);
        let Some(network) = network.filter(|it| self.network.as_ref() != Some(it)) else { return };
        self.network_fault = network.apply(self.host).await.err().map(|it| format!("{it:#}"));
        self.network_fault.iter().for_each(|fault| self.warn("PodNetworkFailed", fault.clone()));
        if let [first, others @ ..] = &network.routes.rejected[..] {
            let more = match others.len() {
                0 => String::new(),
                count => format!(", nor are {count} more"),
            };
            self.warn("PodRangeRejected", format!("{first}, so it is not routed{more}"));
        }
        self.network = Some(network);
    }

    /// Maintains the node until the future is dropped.
    pub(super) async fn run(mut self, exits: &mut mpsc::Receiver<String>) {
        let mut next_check = Instant::now();
        loop {
            tokio::select! {
                () = self.watch.changed() => {}
                Some(exit) = exits.recv() => {
                    self.warn("ProgramEnded", format!("{exit}; it will be restarted"));
                }
                () = tokio::time::sleep_until(next_check.into()) => {
                    self.check().await;
                    next_check = Instant::now() + CHECK_INTERVAL;
                }
            }
            self.follow_nodes().await;
        }
    }

    async fn check(&mut self) {
        self.network = None;
        if let Some(pods) = self.api.pod_ranges().await.into_iter().flatten().find(|it| !it.is_v6())
        {
            self.ranges.pods = Some(pods);
        }
        if let Ok(Some(fault)) = self.api.check_clock_skew(CLOCK_DIFFERENCE_SECONDS_MAX).await {
            self.warn("ClockDiffers", fault);
        }
        if let Err(error) = containers::ensure_pause_image(self.host).await {
            self.warn("PauseImageMissing", format!("{error:#}"));
        }
        let own = self.host.address;
        if let Some(other) = self.own_node().and_then(|it| it.address).filter(|it| *it != own) {
            let text = format!("the machines at {own} and {other} both use this name: stop one");
            self.warn("NodeNameTaken", text);
        }
    }

    fn warn(&self, reason: &str, message: String) {
        tracing::warn!(reason, detail = message, "the node has a fault");
        self.watch.warn(&self.host.name, reason, message);
    }
}

/// Returns the time at which the node was last reported as ready, or `None` if the cluster cannot
/// be queried.
pub(super) async fn last_ready_time(host: &NodeHost) -> Option<i64> {
    let api = node_api(host).await.ok()?;
    api.node(&host.name).await.ok()??.ready_at
}

async fn node_api(host: &NodeHost) -> Result<ClusterApi> {
    Ok(ClusterApi::open(Path::new(&host.path(KUBECONFIG)), None).await?)
}
