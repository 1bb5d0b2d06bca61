//! Updates the kernel's tables of routes, neighbours and tunnel destinations. An entry is the text
//! with which `ip` or `bridge` adds and deletes it.
//!
//! Invariant: an entry that is already correct is not touched, so its traffic is not interrupted.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context as _, Result, anyhow};
use controllers::network::ip_range::IpRange;
use serde_json::Value;

use super::pod_mtu;
use crate::interfaces::TUNNEL;
use crate::programs::{run, run_line};
use crate::routes::{NextHop, Routes};

/// The number of commands for one process. They fit into a pipe, so writing them cannot block.
const BATCH_COMMANDS_MAX: usize = 400;

type Entries = BTreeSet<String>;

pub(super) fn routes_to_pods(routes: &Routes) -> Entries {
    let entry = |(range, hop): (&IpRange, &NextHop)| {
        let path = match *hop {
            NextHop::Direct(gateway) => format!("{range} via {gateway}"),
            NextHop::Tunnel(peer) => {
                format!("{range} via {} dev {TUNNEL} onlink", tunnel_gateway(*range, peer))
            }
        };
        // Path MTU discovery by the pod is not enough: this machine reassembles the pod's IPv6
        // fragments, and cuts them again at the route's MTU.
        append_mtu(path, routes.smaller_mtus.get(range).map(|mtu| pod_mtu(*mtu, range.is_v6())))
    };
    routes.via.iter().map(entry).collect()
}

/// Makes `wanted` the only routes that have the attributes in `mark`.
pub(super) async fn set_routes(mark: &str, wanted: Entries) -> Result<()> {
    let mut present = list(&format!("ip -4 -json route show {mark}")).await?;
    // The kernel may lack IPv6.
    present.extend(list(&format!("ip -6 -json route show {mark}")).await.unwrap_or_default());
    let present = present.iter().filter_map(route_entry).collect();
    update(["ip", "route", "add"], mark, &present, &wanted).await
}

fn route_entry(route: &Value) -> Option<String> {
    let (target, device) = (text(route, "dst")?, text(route, "dev")?);
    let range = target.parse::<IpAddr>().map(IpRange::from).or_else(|_| target.parse()).ok()?;
    let path = match (text(route, "gateway"), text(route, "prefsrc")) {
        (Some(gateway), _) if device == TUNNEL => {
            format!("{range} via {gateway} dev {TUNNEL} onlink")
        }
        (Some(gateway), _) => format!("{range} via {gateway}"),
        (None, Some(source)) => format!("{range} dev {device} src {source}"),
        (None, None) => format!("{range} dev {device}"),
    };
    Some(append_mtu(path, route.pointer("/metrics/0/mtu").and_then(Value::as_u64)))
}

fn append_mtu(route: String, mtu: Option<u64>) -> String {
    mtu.map(|mtu| format!("{route} mtu {mtu}")).unwrap_or(route)
}

/// Maps each gateway in the tunnel to a MAC address, and that to the address of its node.
pub(super) async fn set_tunnel_peers(routes: &Routes) -> Result<()> {
    let (mut destinations, mut neighbours) = (Entries::new(), Entries::new());
    for (range, peer) in routes.tunnels() {
        destinations.insert(format!("{} dst {peer}", tunnel_mac(peer)));
        neighbours.insert(format!("{} lladdr {}", tunnel_gateway(range, peer), tunnel_mac(peer)));
    }
    let entries = |rows: Vec<Value>, key: &str, value: &str| -> Entries {
        let entry = |row| Some(format!("{} {value} {}", text(row, key)?, text(row, value)?));
        rows.iter().filter_map(entry).collect()
    };
    let device = format!("dev {TUNNEL}");
    let present = entries(list(&format!("bridge -json fdb show {device}")).await?, "mac", "dst");
    let outcome = update(["bridge", "fdb", "replace"], &device, &present, &destinations).await;
    let rows = list(&format!("ip -json neighbour show {device} nud permanent")).await?;
    let present = entries(rows, "dst", "lladdr");
    outcome.and(update(["ip", "neighbour", "replace"], &device, &present, &neighbours).await)
}

/// Returns the address that stands for a node in the tunnel's routes. It appears in no packet.
fn tunnel_gateway(range: IpRange, peer: Ipv4Addr) -> IpAddr {
    match range.is_v6() {
        true => Ipv6Addr::from_bits((0xfe80 << 112) | u128::from(peer.to_bits())).into(),
        false => peer.into(),
    }
}

/// Deletes and adds entries. *Errors*: the first command that failed; the others still ran.
async fn update(
    [program, table, add]: [&str; 3],
    suffix: &str,
    present: &Entries,
    wanted: &Entries,
) -> Result<()> {
    let deletions = present.difference(wanted).map(|it| format!("{table} delete {it} {suffix}\n"));
    let additions = wanted.difference(present).map(|it| format!("{table} {add} {it} {suffix}\n"));
    let commands: Vec<String> = deletions.chain(additions).collect();
    let mut outcome = Ok(());
    for batch in commands.chunks(BATCH_COMMANDS_MAX) {
        if let Err(error) = run(&[program, "-force", "-batch", "-"], &batch.concat()).await {
            outcome = outcome.and(Err(first_failure(&error.to_string(), batch).unwrap_or(error)));
        }
    }
    outcome
}

/// Finds the first command that the error output of a batch names by its line number.
fn first_failure(output: &str, batch: &[String]) -> Option<anyhow::Error> {
    let (cause, rest) = output.split_once(" Command failed -:")?;
    let line: usize = rest.split(' ').next()?.parse().ok()?;
    Some(anyhow!("`{}`: {cause}", batch.get(line.checked_sub(1)?)?.trim_end()))
}

/// Runs a command that prints a JSON array.
pub(super) async fn list(command: &str) -> Result<Vec<Value>> {
    serde_json::from_str(&run_line(command).await?)
        .with_context(|| format!("cannot parse the output of `{command}`"))
}

pub(super) fn text<'a>(row: &'a Value, field: &str) -> Option<&'a str> {
    row.get(field)?.as_str()
}

/// Returns the MAC address of a node's tunnel. Compat: all nodes derive it in this way.
pub(super) fn tunnel_mac(node: Ipv4Addr) -> String {
    format!("02:65:{}", node.octets().map(|byte| format!("{byte:02x}")).join(":"))
}
