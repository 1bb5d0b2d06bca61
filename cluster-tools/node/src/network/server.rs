//! Routes from a server that is not a node to the pods, so that its API server reaches webhooks and
//! extension servers. Such a server has no pod range, and therefore no address in the tunnel.
//!
//! Invariant: the machine is not changed unless a node is on its subnet.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use controller_runtime::Client;
use controllers::joining::{ClusterApi, NodeSummary, NodeWatch};
use controllers::network::ip_range::IpRange;
use tokio_util::sync::CancellationToken;

use super::links::Uplink;
use super::tables;
use crate::routes::{Attachment, ClusterRanges, NextHop, Routes};

/// The attributes of a server's routes. If `engram node` starts on the same machine, its routes
/// take precedence.
const MARK: &str = "proto 102 metric 2048";
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum time between two passes over all nodes.
const PASS_INTERVAL: Duration = Duration::from_millis(250);

/// Maintains the routes of the server at `address` until `shutdown`, and then removes them.
pub async fn route_to_pods(
    client: Client,
    address: Ipv4Addr,
    pods: Vec<IpRange>,
    shutdown: CancellationToken,
) {
    let cluster = ClusterRanges { pods, services: Vec::new() };
    let mut routes = ServerRoutes {
        watch: NodeWatch::start(&ClusterApi(client)),
        address,
        cluster,
        has_routes: false,
    };
    shutdown.run_until_cancelled(routes.follow_nodes()).await;
    if routes.has_routes
        && let Err(error) = tables::set_routes(MARK, [].into()).await
    {
        tracing::warn!(%error, "cannot remove the routes to pods");
    }
}

struct ServerRoutes {
    watch: NodeWatch,
    address: Ipv4Addr,
    cluster: ClusterRanges,
    has_routes: bool,
}

impl ServerRoutes {
    async fn follow_nodes(&mut self) {
        loop {
            let _ = tokio::time::timeout(REPAIR_INTERVAL, self.watch.changed()).await;
            tokio::time::sleep(PASS_INTERVAL).await;
            if let Err(error) = self.update().await {
                tracing::warn!(error = format!("{error:#}"), "this server cannot reach pods");
                if let Some(name) = self.watch.nodes().into_iter().map(|node| node.name).min() {
                    let message =
                        format!("the server at {} has no routes to pods: {error:#}", self.address);
                    self.watch.warn(&name, "ServerCannotReachPods", message);
                }
            }
        }
    }

    async fn update(&mut self) -> Result<()> {
        let (mut nodes, address) = (self.watch.nodes(), self.address);
        if nodes.iter().any(|node| node.address == Some(address) && node.ready_at.is_some()) {
            nodes.clear();
        }
        if nodes.is_empty() && !self.has_routes {
            return Ok(());
        }
        let Uplink { mtu, subnet } = Uplink::find(address.into()).await?;
        let attachment = Attachment { subnets: Vec::from_iter(subnet), needs_tunnel: false, mtu };
        let own = NodeSummary { address: Some(address), ..NodeSummary::default() };
        let mut routes = Routes::choose(&own, &attachment, &nodes, &self.cluster);
        if let Some((range, _)) = routes.tunnels().next()
            && let Some(node) = nodes.iter().find(|node| node.pod_range == Some(range))
        {
            let message = format!(
                "the server at {address} needs VXLAN to reach webhooks and extension API servers \
                 on this node: start that server with --node"
            );
            self.watch.warn(&node.name, "ServerCannotReachPods", message);
        }
        routes.via.retain(|_, hop| matches!(hop, NextHop::Direct(it) if attachment.reaches(*it)));
        self.has_routes |= !routes.via.is_empty();
        if !self.has_routes {
            return Ok(());
        }
        let routed = tables::set_routes(MARK, tables::routes_to_pods(&routes)).await;
        routed.context("cannot add routes, for which the server needs CAP_NET_ADMIN")
    }
}
