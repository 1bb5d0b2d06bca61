//! The pod network: a bridge with the node's pod ranges, and a route to the ranges of each other
//! node, which is direct or leads through a VXLAN tunnel.

mod keeper;
mod links;
mod server;
mod tables;

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use controllers::network::ip_range::IpRange;
use serde_json::{Value, json};
use system::RUN_FOLDER;

use super::firewall::{self, PodTraffic};
use super::host::{NodeHost, write_private};
use super::interfaces::{BRIDGE, TUNNEL, TUNNEL_PORT};
use super::parts::BuiltInPart;
use super::programs::run_line;
use super::ranges::RangeList;
use super::routes::{ClusterRanges, Routes};

pub(super) use keeper::NetworkKeeper;
pub use server::route_to_pods;

pub(super) const CNI_FOLDER: &str = "/run/engram/cni";
/// The file with the ranges from which the running pods have their addresses.
const RANGES_FILE: &str = "/run/engram/pod-ranges";
/// The routing protocol number that marks a node's routes. No routing daemon uses this number.
const PROTOCOL: &str = "proto 101";
/// The sysctl that passes bridged traffic through iptables. Without it, Service responses between
/// two pods on one bridge are not translated back.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
/// The size of the Ethernet, VXLAN, UDP and IPv4 headers around a packet in the tunnel.
const TUNNEL_HEADER_BYTES: u64 = 50;
const IPV6_MTU_MIN: u64 = 1280;

/// Enables forwarding, and creates the bridge unless an add-on connects the pods.
pub(super) async fn prepare(host: &NodeHost) -> Result<()> {
    if !Path::new(BRIDGE_FILTER).exists() {
        run_line("modprobe br_netfilter").await.context("the kernel lacks br_netfilter")?;
    }
    for setting in [BRIDGE_FILTER, "/proc/sys/net/ipv4/ip_forward"] {
        fs::write(setting, "1").with_context(|| format!("cannot set {setting}"))?;
    }
    if host.runs(BuiltInPart::PodNetwork) { links::ensure_bridge().await } else { Ok(()) }
}

/// Removes the bridge, the tunnel, the routes and the rules. IP forwarding stays enabled, because
/// other programs may have come to depend on it.
pub(super) async fn remove(host: &NodeHost) -> Result<()> {
    if host.flags.uses_ipvs() {
        run_line("kube-proxy --cleanup").await?;
    }
    links::delete(BRIDGE).await?;
    links::delete(TUNNEL).await?;
    tables::set_routes(PROTOCOL, [].into()).await?;
    firewall::remove().await
}

/// The desired network configuration of this node.
#[derive(Debug, PartialEq, Eq)]
struct PodNetwork {
    /// The node's pod ranges, with IPv4 first.
    own: Vec<IpRange>,
    routes: Routes,
    cluster: ClusterRanges,
    /// The MTU of the interface that has the node's address.
    uplink_mtu: u64,
}

impl PodNetwork {
    /// Applies the configuration to the machine, and returns the faults that affect only a part of
    /// the traffic, each with the reason for its event. *Errors*: pods cannot run.
    async fn apply(&self, host: &NodeHost) -> Result<Vec<(&'static str, anyhow::Error)>> {
        if self.is_dual_stack() {
            links::enable_ipv6_forwarding()?;
        }
        let traffic = self.traffic(host);
        // Order: the tunnel exists only while the rules that guard its port do.
        if traffic.peers.is_empty() {
            links::delete(TUNNEL).await?;
        }
        firewall::install(&traffic, host.flags.uses_nftables()).await?;
        let opened = firewall::open_host_firewalls(&traffic).await;
        let tunnel = self.connect_tunnel(&traffic).await;
        let mut routes = tables::routes_to_pods(&self.routes);
        // A request to an unused Service address must not leave through the default route.
        routes.extend(self.cluster.services.iter().filter_map(|range| match range.is_v6() {
            true => self.is_dual_stack().then(|| format!("{range} dev {BRIDGE}")),
            false => Some(format!("{range} dev {BRIDGE} src {}", host.address)),
        }));
        let routed = tables::set_routes(PROTOCOL, routes).await.context(
            "cannot add a route; its range must be unused, and a node of an earlier release must \
             be on this node's subnet",
        );
        // Order: writing the CNI configuration makes the node ready, so it comes last.
        self.configure_plugins().await?;
        let outcomes = [("FirewallBlocksPods", opened), ("PodNetworkFailed", tunnel.and(routed))];
        Ok(outcomes.into_iter().filter_map(|(reason, it)| Some((reason, it.err()?))).collect())
    }

    async fn configure_plugins(&self) -> Result<()> {
        write_private(&format!("{CNI_FOLDER}/engram.conflist"), &self.plugins().to_string())?;
        let ranges = RangeList(self.own.clone()).to_string();
        // A Node that was deleted and registered again has new ranges.
        if fs::read_to_string(RANGES_FILE).is_ok_and(|earlier| earlier != ranges) {
            tracing::warn!("restarting all pods, because the node has a new pod range");
            super::containers::restart_all().await?;
        }
        write_private(RANGES_FILE, &ranges)
    }

    async fn connect_tunnel(&self, traffic: &PodTraffic) -> Result<()> {
        if traffic.peers.is_empty() {
            return Ok(());
        }
        links::ensure_tunnel(traffic.address, &self.own, self.mtu()).await.with_context(|| {
            format!("VXLAN needs the kernel module vxlan and the UDP port {TUNNEL_PORT}")
        })?;
        tables::set_tunnel_peers(&self.routes).await
    }

    fn is_dual_stack(&self) -> bool {
        self.own.iter().any(|range| range.is_v6())
    }

    fn traffic(&self, host: &NodeHost) -> PodTraffic {
        let mut pods = self.cluster.pods.clone();
        let is_unlisted =
            |range: &&IpRange| !self.cluster.pods.iter().any(|it| it.contains(**range));
        pods.extend(self.own.iter().chain(self.routes.via.keys()).filter(is_unlisted));
        let peers = self.routes.tunnels().map(|(_, peer)| peer).collect();
        PodTraffic {
            address: host.address,
            own: self.own.clone(),
            pods,
            services: self.cluster.services.clone(),
            peers,
        }
    }

    fn mtu(&self) -> u64 {
        pod_mtu(self.uplink_mtu, self.is_dual_stack())
    }

    fn plugins(&self) -> Value {
        let ranges: Value = self.own.iter().map(|it| json!([{"subnet": it.to_string()}])).collect();
        let addresses = json!({
            "type": "host-local", "ranges": ranges, "dataDir": format!("{RUN_FOLDER}/addresses"),
        });
        json!({"cniVersion": "1.0.0", "name": "engram", "plugins": [
            {"type": "bridge", "bridge": BRIDGE, "isDefaultGateway": true, "forceAddress": true,
             "hairpinMode": true, "mtu": self.mtu(), "ipam": addresses},
            {"type": "portmap", "capabilities": {"portMappings": true}},
        ]})
    }
}

/// Returns the MTU of a node's pods. It always leaves space for the tunnel's headers, because a
/// running pod keeps its MTU when the first node of another subnet joins.
fn pod_mtu(uplink_mtu: u64, has_ipv6: bool) -> u64 {
    // The loopback interface's MTU is higher than a bridge accepts.
    let mtu = uplink_mtu.clamp(576, 9000) - TUNNEL_HEADER_BYTES;
    if has_ipv6 { mtu.max(IPV6_MTU_MIN) } else { mtu }
}
