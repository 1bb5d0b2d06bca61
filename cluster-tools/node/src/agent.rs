//! Maintains a running node: its pod network, the pause image and the directories for volume
//! claims. Reports problems with the machine as events.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use controllers::joining::{ClusterApi, NodeSummary, NodeWatch};
use controllers::storage::folders;
use tokio::sync::mpsc;

use super::containers;
use super::files::KUBECONFIG;
use super::host::NodeHost;
use super::network::NetworkKeeper;
use super::parts::BuiltInPart;
use super::routes::ClusterRanges;
use super::supervisor::ProgramControl;

/// The interval at which the machine is checked for changes made by other programs.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const FIREWALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long changes of nodes are collected, so that a burst of them costs few passes.
const CHANGE_DELAY: Duration = Duration::from_millis(250);
const CLOCK_DIFFERENCE_SECONDS_MAX: i64 = 10;

/// The agent that maintains this node, as a client of the cluster's API server.
pub(super) struct NodeAgent<'a> {
    host: &'a NodeHost,
    api: ClusterApi,
    watch: NodeWatch,
    ranges: ClusterRanges,
    pub(super) network: NetworkKeeper,
}

impl<'a> NodeAgent<'a> {
    /// Connects to the API server as the node. *Errors*: the API server does not respond.
    pub(super) async fn connect(host: &'a NodeHost) -> Result<Self> {
        let api = node_api(host).await?;
        let services = api.service_ranges().await?;
        ensure!(
            services.iter().any(|it| !it.is_v6()),
            "the cluster has no IPv4 range for Services"
        );
        let ranges = ClusterRanges { pods: api.pod_ranges().await?, services };
        let watch = NodeWatch::start(&api);
        let volumes = Path::new(&host.data_dir).join("volumes");
        if host.runs(BuiltInPart::LocalVolumes) {
            tokio::spawn(folders::serve_node(
                api.0.clone(),
                host.name.clone(),
                volumes,
                watch.shutdown(),
            ));
        }
        Ok(Self { host, api, watch, ranges, network: NetworkKeeper::default() })
    }

    pub(super) fn own_node(&self) -> Option<NodeSummary> {
        self.watch.nodes().into_iter().find(|node| node.name == self.host.name)
    }

    /// Updates the pod network if the cluster's nodes have changed.
    pub(super) async fn follow_nodes(&mut self) {
        for (reason, message) in self.network.follow(self.host, &self.watch, &self.ranges).await {
            self.warn(reason, message);
        }
    }

    /// Maintains the node until the future is dropped.
    pub(super) async fn run(
        mut self,
        exits: &mut mpsc::Receiver<String>,
        programs: &ProgramControl,
    ) {
        let (mut next_check, mut next_firewall_check) = (Instant::now(), Instant::now());
        loop {
            tokio::select! {
                () = self.watch.changed() => tokio::time::sleep(CHANGE_DELAY).await,
                () = tokio::time::sleep_until(next_firewall_check.into()) => {
                    if self.network.check_firewall(self.host).await {
                        tracing::warn!("restarting kube-proxy, because its rules were removed");
                        programs.restart("kube-proxy").await;
                    }
                    next_firewall_check = Instant::now() + FIREWALL_CHECK_INTERVAL;
                }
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
        self.network.invalidate();
        if let Some(pods) = self.api.pod_ranges().await.ok().filter(|it| !it.is_empty()) {
            self.ranges.pods = pods;
        }
        if let Ok(Some(fault)) = self.api.check_clock_skew(CLOCK_DIFFERENCE_SECONDS_MAX).await {
            self.warn("ClockDiffers", fault);
        }
        if let Err(error) = containers::ensure_pause_image(self.host).await {
            self.warn("PauseImageMissing", format!("{error:#}"));
        }
        if let Err(error) = containers::pin_loaded_images(&[]).await {
            tracing::warn!(error = format!("{error:#}"), "cannot pin the loaded images yet");
        }
        if let Ok(Some((list, _))) = self.api.cluster_info().await
            && list.disabled != self.host.cluster().disabled
        {
            let text = "the cluster's setting `disable` has changed: stop and start this node";
            self.warn("PartsChanged", text.to_owned());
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

pub(super) async fn node_api(host: &NodeHost) -> Result<ClusterApi> {
    Ok(ClusterApi::open(Path::new(&host.path(KUBECONFIG)), None).await?)
}
