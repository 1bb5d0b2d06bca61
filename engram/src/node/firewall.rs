//! The node's iptables rules, which forward pod traffic and masquerade it behind the node's address
//! outside the cluster.
//!
//! Invariant: the rules of other programs are left unchanged.

use anyhow::Result;
use controllers::network::ip_range::IpRange;

use super::network::BRIDGE;
use super::programs::{run, run_line};

pub(super) async fn install(own: IpRange, others: &[IpRange]) -> Result<()> {
    let mut rules = format!(
        "*filter\n:ENGRAM-FORWARD - [0:0]\n-A ENGRAM-FORWARD -i {BRIDGE} -j ACCEPT\n\
         -A ENGRAM-FORWARD -o {BRIDGE} -j ACCEPT\nCOMMIT\n*nat\n:ENGRAM-POSTROUTING - [0:0]\n"
    );
    for range in others.iter().chain([&own]) {
        rules += &format!("-A ENGRAM-POSTROUTING -d {range} -j RETURN\n");
    }
    rules += &format!("-A ENGRAM-POSTROUTING -s {own} ! -d 224.0.0.0/4 -j MASQUERADE\nCOMMIT\n");
    run(&["iptables-restore", "--wait", "--noflush"], &rules).await?;
    // Order: the jumps are appended last in their chains, after the rules of kube-proxy and network
    // policies.
    for (table, chain) in [("filter", "FORWARD"), ("nat", "POSTROUTING")] {
        let jump = |verb: &str| format!("iptables -w -t {table} {verb} {chain} -j ENGRAM-{chain}");
        if run_line(&jump("-C")).await.is_err() {
            run_line(&jump("-A")).await?;
        }
    }
    Ok(())
}

/// Returns whether kube-proxy has written its first rules.
pub(super) async fn has_services() -> bool {
    run_line("iptables -w -t nat -S KUBE-SERVICES").await.is_ok_and(|rules| rules.contains("-A "))
}

/// Removes Engram's chains, and the chains of the kubelet, kube-proxy and host ports.
pub(super) async fn remove() -> Result<()> {
    let v4 = run_line("iptables-save").await?;
    run(&["iptables-restore", "--wait", "--noflush"], &removal_script(&v4)).await?;
    // The kernel may not support IPv6, so a failure to list its rules is ignored.
    if let Ok(v6) = run_line("ip6tables-save").await {
        run(&["ip6tables-restore", "--wait", "--noflush"], &removal_script(&v6)).await?;
    }
    Ok(())
}

/// Converts the output of `iptables-save` into an `iptables-restore` script that removes the node's
/// chains.
fn removal_script(saved: &str) -> String {
    let (own_ports, other_ports): (Vec<&str>, Vec<&str>) = saved
        .lines()
        .filter(|line| line.contains("dnat name: "))
        .partition(|line| line.contains(r#"dnat name: \"engram\""#));
    let is_node_chain = |chain: &str| {
        chain.starts_with("ENGRAM-")
            || chain.starts_with("KUBE-")
            || own_ports.iter().any(|rule| target(rule) == chain)
            // Podman uses the same portmap plugin and chains, so they are kept while other rules
            // use them.
            || (chain.starts_with("CNI-HOSTPORT-") && other_ports.is_empty())
    };
    let (mut script, mut deletions) = (String::new(), String::new());
    for line in saved.lines() {
        let rest = line.trim_start_matches("-A ").trim_start_matches(':');
        let chain = rest.split(' ').next().unwrap_or_default();
        if line.starts_with('*') || line == "COMMIT" {
            script += &format!("{}{line}\n", std::mem::take(&mut deletions));
        } else if line.starts_with(':') && is_node_chain(chain) {
            script += &format!("{line}\n");
            deletions += &format!("-X {chain}\n");
        } else if line.starts_with("-A ") && !is_node_chain(chain) && is_node_chain(target(line)) {
            script += &format!("-D {rest}\n");
        }
    }
    script
}

fn target(rule: &str) -> &str {
    rule.rsplit_once(" -j ").map_or("", |(_, target)| target)
}
