//! The pod network: a bridge with the node's pod range, and a route to the range of each other
//! node.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, Result};
use controllers::joining::NodeSummary;
use controllers::network::ip_range::IpRange;
use serde_json::{Value, json};

use super::firewall;
use super::host::{NodeHost, RUN_FOLDER, write_private};
use super::programs::run_line;
use super::routes::{ClusterRanges, Routes};

pub(super) const BRIDGE: &str = "engram0";
pub(super) const CNI_FOLDER: &str = "/run/engram/cni";
/// The address on which each node's CoreDNS listens. Compat: this is the usual address of
/// Kubernetes' node-local DNS.
pub(super) const DNS_ADDRESS: &str = "169.254.20.10";
/// The routing protocol number that marks Engram's routes. No routing daemon uses this number.
const PROTOCOL: &str = "proto 101";
/// The sysctl that passes bridged traffic through iptables. Without it, Service responses between
/// two pods on one bridge are not translated back.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// Creates the bridge and adds the DNS address.
pub(super) async fn prepare() -> Result<()> {
    if !Path::new(BRIDGE_FILTER).exists() {
        run_line("modprobe br_netfilter").await.context("the kernel lacks br_netfilter")?;
    }
    for setting in [BRIDGE_FILTER, "/proc/sys/net/ipv4/ip_forward"] {
        fs::write(setting, "1").with_context(|| format!("cannot set {setting}"))?;
    }
    if !has_bridge().await {
        // Without a fixed MAC address, a bridge changes its address as pods come and go.
        run_line(&format!("ip link add {BRIDGE} address 02:65:6e:67:72:00 up type bridge")).await?;
    }
    run_line(&format!("ip address replace {DNS_ADDRESS}/32 dev lo scope host")).await.map(drop)
}

/// Removes the bridge, the routes and the rules. IP forwarding stays enabled, because other
/// programs may have come to depend on it.
pub(super) async fn remove(host: &NodeHost) -> Result<()> {
    if host.flags.uses_ipvs() {
        run_line("kube-proxy --cleanup").await?;
    }
    if has_bridge().await {
        run_line(&format!("ip link delete {BRIDGE}")).await?;
    }
    run_line(&format!("ip route flush {PROTOCOL}")).await?;
    run_line(&format!("ip address flush dev lo to {DNS_ADDRESS}/32")).await?;
    firewall::remove().await
}

async fn has_bridge() -> bool {
    run_line(&format!("ip link show {BRIDGE}")).await.is_ok()
}

/// The desired network configuration of this node: its pod range, the routes to other nodes and the
/// Service range.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PodNetwork {
    own: IpRange,
    pub(super) routes: Routes,
    services: IpRange,
}

impl PodNetwork {
    /// Computes the network configuration from the cluster's nodes. Returns `None` until this node
    /// has a pod range.
    pub(super) fn from_nodes(
        host: &NodeHost,
        nodes: &[NodeSummary],
        cluster: ClusterRanges,
    ) -> Option<Self> {
        let own = nodes.iter().find(|node| node.name == host.name)?.pod_range?;
        let routes = Routes::choose((&host.name, host.address, own), nodes, cluster);
        Some(Self { own, routes, services: cluster.services })
    }

    /// Applies the configuration to the machine. *Errors*: if one route cannot be added, the other
    /// routes are still added.
    pub(super) async fn apply(&self, host: &NodeHost) -> Result<()> {
        firewall::install(self.own, &self.routes.via.keys().copied().collect::<Vec<_>>()).await?;
        // Order: writing the CNI configuration makes the node ready, so the firewall rules come
        // first.
        let plugins = self.plugins(mtu(host.address).await?);
        write_private(&format!("{CNI_FOLDER}/engram.conflist"), &plugins.to_string())?;
        // A request to an unused Service address must not leave through the default route.
        let mut wanted =
            vec![format!("{} dev {BRIDGE} scope link src {}", self.services, host.address)];
        wanted.extend(
            self.routes.via.iter().map(|(range, address)| format!("{range} via {address}")),
        );
        for line in run_line(&format!("ip route show {PROTOCOL}")).await?.lines() {
            match wanted.iter().position(|route| line.starts_with(&format!("{route} "))) {
                Some(at) => drop(wanted.swap_remove(at)),
                None => {
                    let range = line.split(' ').next().unwrap_or_default();
                    run_line(&format!("ip route delete {range} {PROTOCOL}")).await?;
                }
            }
        }
        let mut outcome = Ok(());
        for route in wanted {
            let added = run_line(&format!("ip route add {route} {PROTOCOL}")).await;
            outcome = outcome.and(added.map(drop).with_context(|| {
                format!("cannot route {route}; nodes must share a network, and ranges be unused")
            }));
        }
        outcome
    }

    fn plugins(&self, mtu: u64) -> Value {
        let addresses = json!({
            "type": "host-local", "ranges": [[{"subnet": self.own.to_string()}]],
            "dataDir": format!("{RUN_FOLDER}/addresses"),
        });
        json!({"cniVersion": "1.0.0", "name": "engram", "plugins": [
            {"type": "bridge", "bridge": BRIDGE, "isDefaultGateway": true, "forceAddress": true,
             "hairpinMode": true, "mtu": mtu, "ipam": addresses},
            {"type": "portmap", "capabilities": {"portMappings": true}},
        ]})
    }
}

/// Returns the MTU of the interface that has this address.
async fn mtu(address: Ipv4Addr) -> Result<u64> {
    let text = run_line(&format!("ip address show to {address}/32")).await?;
    let mtu = text.split(' ').skip_while(|word| *word != "mtu").nth(1);
    let mtu: Option<u64> = mtu.and_then(|number| number.parse().ok());
    // Cap the MTU, because the loopback interface's MTU is higher than a bridge accepts.
    Ok(mtu.with_context(|| format!("the machine has lost its address {address}"))?.min(9000))
}
