//! The node's packet filter rules. They masquerade pod traffic that leaves the cluster, guard the
//! tunnel's port, and let pod traffic pass the machine's own firewall.
//!
//! Invariant: no rule of another program is changed or removed. Engram only adds jumps to its own
//! chains, and removes them when the node stops.

mod firewalld;
mod iptables;
mod nftables;
mod placement;
mod rules;

use anyhow::{Context as _, Result};

use super::interfaces::{BRIDGE, TUNNEL, TUNNEL_PORT};

pub(super) use firewalld::is_running as is_firewalld_running;
pub(super) use rules::PodTraffic;

/// Writes the rules for masquerading and for the tunnel, with the program that kube-proxy uses.
pub(super) async fn install(traffic: &PodTraffic, uses_nftables: bool) -> Result<()> {
    if uses_nftables {
        nftables::install(traffic).await?;
        iptables::disable_guards().await;
    } else {
        iptables::install(traffic).await?;
        nftables::disable_guards().await;
    }
    Ok(())
}

/// Opens each firewall of the machine for pods, because a packet must pass all of them.
pub(super) async fn open_host_firewalls(traffic: &PodTraffic) -> Result<()> {
    // Order: `nftables::open` skips the tables that iptables has opened.
    let opened = iptables::open(traffic).await.and(nftables::open(traffic).await);
    opened.and(firewalld::open(traffic).await).with_context(|| {
        format!(
            "a firewall may block pods; make it accept input from {BRIDGE} and to the UDP port \
             {TUNNEL_PORT}, and forwarding from and to {BRIDGE} and {TUNNEL}"
        )
    })
}

/// Returns a text that changes when a firewall is started, flushed or reloaded.
pub(super) async fn outline(is_dual_stack: bool) -> String {
    let mut outline = iptables::outline(false).await + &nftables::outline().await;
    if is_dual_stack {
        outline += &iptables::outline(true).await;
    }
    outline + &firewalld::outline().await
}

/// Returns whether kube-proxy's rules exist.
pub(super) async fn has_services(uses_nftables: bool) -> bool {
    if uses_nftables { nftables::has_services().await } else { iptables::has_services().await }
}

/// Removes the rules of Engram, the kubelet, kube-proxy and host ports.
pub(super) async fn remove() -> Result<()> {
    iptables::remove().await.and(nftables::remove().await).and(firewalld::remove().await)
}
