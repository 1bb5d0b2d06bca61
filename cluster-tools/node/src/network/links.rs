//! The network interfaces of a node: its uplink, the bridge and the VXLAN tunnel.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, ensure};
use controllers::network::ip_range::IpRange;

use super::tables::{list, tunnel_mac};
use crate::interfaces::{BRIDGE, TUNNEL, TUNNEL_PORT};
use crate::programs::run_line;

const IPV6_SETTINGS: &str = "/proc/sys/net/ipv6/conf";

/// The interface that has one of this machine's addresses.
pub(super) struct Uplink {
    pub(super) mtu: u64,
    /// The addresses that can be the gateway of a route. `None` on a link without link-layer
    /// addresses, such as WireGuard, which ignores gateways.
    pub(super) subnet: Option<IpRange>,
}

impl Uplink {
    pub(super) async fn find(address: IpAddr) -> Result<Self> {
        let host = IpRange::from(address);
        let links = list(&format!("ip -json address show to {host}")).await?;
        let found = links.iter().find_map(|link| {
            let addresses = link.get("addr_info")?.as_array()?;
            let prefix = addresses.iter().find_map(|it| it.get("prefixlen")?.as_u64())?;
            let subnet = host.with_prefix(prefix.try_into().ok()?);
            let has_gateways = !link.get("flags")?.as_array()?.iter().any(|it| it == "NOARP");
            Some(Self { mtu: link.get("mtu")?.as_u64()?, subnet: has_gateways.then_some(subnet) })
        });
        found.with_context(|| format!("the machine does not have the address {address}"))
    }
}

pub(super) async fn ensure_bridge() -> Result<()> {
    if describe(BRIDGE).await.is_none() {
        // Without a fixed MAC address, a bridge changes its address as pods come and go.
        run_line(&format!("ip link add {BRIDGE} address 02:65:6e:67:72:00 up type bridge")).await?;
    }
    ignore_router_advertisements(BRIDGE);
    Ok(())
}

/// Creates the tunnel of the node with this address and these pod ranges.
pub(super) async fn ensure_tunnel(address: Ipv4Addr, own: &[IpRange], mtu: u64) -> Result<()> {
    let mac = tunnel_mac(address);
    // The machine sends from the gateway addresses of its pods. Responses then return through the
    // tunnel too, as strict reverse-path filters require.
    let sources: Vec<IpRange> =
        own.iter().filter_map(|range| range.hosts().next().map(IpRange::from)).collect();
    let is_current = |link: String| {
        link.contains(&mac) && sources.iter().all(|source| link.contains(&format!(" {source} ")))
    };
    if !describe(TUNNEL).await.is_some_and(is_current) {
        delete(TUNNEL).await?;
        let kind = format!("vxlan id 1 local {address} dstport {TUNNEL_PORT} nolearning");
        run_line(&format!("ip link add {TUNNEL} address {mac} type {kind}")).await?;
        ignore_router_advertisements(TUNNEL);
        // Some drivers, such as vmxnet3, compute wrong checksums for encapsulated packets. Other
        // machines work without this step, so ethtool is optional.
        drop(run_line(&format!("ethtool --offload {TUNNEL} tx-checksum-ip-generic off")).await);
        for source in sources {
            let options = if source.is_v6() { " nodad" } else { "" };
            run_line(&format!("ip address add {source} dev {TUNNEL}{options}")).await?;
        }
    }
    run_line(&format!("ip link set {TUNNEL} mtu {mtu} up")).await.map(drop)
}

/// Deletes an interface if it exists.
pub(super) async fn delete(name: &str) -> Result<()> {
    if describe(name).await.is_some() {
        run_line(&format!("ip link delete {name}")).await?;
    }
    Ok(())
}

async fn describe(name: &str) -> Option<String> {
    run_line(&format!("ip address show dev {name}")).await.ok()
}

/// Keeps pods from becoming the machine's router. A kernel without IPv6 lacks the setting.
fn ignore_router_advertisements(name: &str) {
    drop(fs::write(format!("{IPV6_SETTINGS}/{name}/accept_ra"), "0"));
}

pub(super) fn enable_ipv6_forwarding() -> Result<()> {
    let is = |setting: &str, value: &str| {
        fs::read_to_string(format!("{IPV6_SETTINGS}/{setting}")).is_ok_and(|it| it.trim() == value)
    };
    let set = |path: &str, value: &str| {
        fs::write(path, value).with_context(|| format!("cannot set {path}"))
    };
    ensure!(
        is(&format!("{BRIDGE}/disable_ipv6"), "0"),
        "the cluster is dual-stack, but IPv6 is disabled on this machine: run `sysctl -w \
         net.ipv6.conf.all.disable_ipv6=0`, and boot without ipv6.disable=1"
    );
    set("/proc/sys/net/bridge/bridge-nf-call-ip6tables", "1")?;
    if is("all/forwarding", "1") {
        return Ok(());
    }
    // Order: when forwarding is enabled, the kernel drops the default routes that it learned from
    // router advertisements, except on interfaces whose `accept_ra` is 2.
    for entry in fs::read_dir(IPV6_SETTINGS)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let accepts =
            is(&format!("{name}/accept_ra"), "1") && is(&format!("{name}/forwarding"), "0");
        if accepts && name != "all" && name != "default" {
            set(&format!("{IPV6_SETTINGS}/{name}/accept_ra"), "2")?;
        }
    }
    set(&format!("{IPV6_SETTINGS}/all/forwarding"), "1")
}
