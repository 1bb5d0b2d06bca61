//! Opens firewalld for pods through `firewall-cmd`, because firewalld may lock its nftables table.
//!
//! Invariant: only the runtime configuration is changed, and an interface that the administrator
//! has put into a zone stays there.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::rules::PodTraffic;
use crate::interfaces::{BRIDGE, TUNNEL, TUNNEL_PORT};
use crate::programs::{find, run, run_line};

/// Returns whether firewalld runs in this network namespace. `firewall-cmd --state` would take
/// too long for a frequent check.
pub(crate) fn is_running() -> bool {
    let namespace = |process: &Path| fs::read_link(process.join("ns/net")).ok();
    let is_firewalld = |process: &Path| {
        fs::read(process.join("comm")).is_ok_and(|name| name == b"firewalld\n")
            && namespace(process) == namespace(Path::new("/proc/self"))
    };
    find("firewall-cmd").is_some()
        && fs::read_dir("/proc").into_iter().flatten().flatten().any(|it| is_firewalld(&it.path()))
}

pub(super) async fn open(traffic: &PodTraffic) -> Result<()> {
    if !is_running() {
        return Ok(());
    }
    let zones = list_zones().await?;
    for link in [BRIDGE, TUNNEL] {
        if !zones.iter().any(|zone| zone.has_interface(link)) {
            run_line(&format!("firewall-cmd --zone=trusted --add-interface={link}")).await?;
        }
    }
    // Other nodes can be in any zone. The tunnel's guards check the sender.
    for zone in &zones {
        zone.set_tunnel_rule(zone.is_used && !traffic.peers.is_empty()).await?;
    }
    Ok(())
}

/// Returns firewalld's rules for pods.
pub(super) async fn outline() -> String {
    if find("firewall-cmd").is_none() {
        return String::new();
    }
    let rules = run_line("nft --terse list table inet firewalld").await.unwrap_or_default();
    let port = TUNNEL_PORT.to_string();
    rules.lines().filter(|rule| rule.contains(BRIDGE) || rule.contains(&port)).collect()
}

pub(super) async fn remove() -> Result<()> {
    if !is_running() {
        return Ok(());
    }
    for zone in list_zones().await? {
        zone.set_tunnel_rule(false).await?;
        for link in [BRIDGE, TUNNEL] {
            if zone.name == "trusted" && zone.has_interface(link) {
                run_line(&format!("firewall-cmd --zone=trusted --remove-interface={link}")).await?;
            }
        }
    }
    Ok(())
}

struct Zone {
    name: String,
    /// Whether the zone filters packets: it is active or the default zone, and is not `trusted`.
    is_used: bool,
    listing: String,
}

impl Zone {
    fn has_interface(&self, link: &str) -> bool {
        self.listing.split_whitespace().any(|word| word == link)
    }

    async fn set_tunnel_rule(&self, is_wanted: bool) -> Result<()> {
        // The priority distinguishes this rule from a rule of the administrator.
        let rule = format!(
            "rule priority=\"{TUNNEL_PORT}\" family=\"ipv4\" port port=\"{TUNNEL_PORT}\" \
             protocol=\"udp\" accept"
        );
        if self.listing.contains(&rule) != is_wanted {
            let flag = if is_wanted { "--add-rich-rule" } else { "--remove-rich-rule" };
            run(&["firewall-cmd", "--zone", &self.name, flag, &rule], "").await?;
        }
        Ok(())
    }
}

async fn list_zones() -> Result<Vec<Zone>> {
    let default = run_line("firewall-cmd --get-default-zone").await?;
    let mut zones = Vec::<Zone>::new();
    for line in run_line("firewall-cmd --list-all-zones").await?.lines() {
        let name = line.split(char::is_whitespace).next().unwrap_or_default();
        if !name.is_empty() {
            let is_used = name != "trusted" && (line.contains("active)") || name == default.trim());
            zones.push(Zone { name: name.to_owned(), is_used, listing: String::new() });
        } else if let Some(zone) = zones.last_mut() {
            zone.listing += line;
        }
    }
    Ok(zones)
}
