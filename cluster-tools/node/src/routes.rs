//! Chooses the pod ranges of other nodes to which this machine adds routes, and the path to each.
//!
//! A node can write its own `spec.podCIDRs`. Invariant: by doing so it cannot attract the traffic
//! for an address outside the cluster's pod range, for a Service, or for the pods of an older node.
//! Invariant: two nodes choose the same kind of path to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use controllers::joining::NodeSummary;
use controllers::network::ip_range::IpRange;
use serde_json::{Value, json};

/// The prefix lengths of the pod ranges that are assumed around the node's own ranges if the
/// cluster does not publish any.
const ASSUMED_PREFIX_V4: u32 = 8;
const ASSUMED_PREFIX_V6: u32 = 48;

/// The cluster's address ranges, of both families.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClusterRanges {
    /// The cluster's pod ranges, which are empty if the cluster does not publish them.
    pub(super) pods: Vec<IpRange>,
    pub(super) services: Vec<IpRange>,
}

/// How a node is attached to its network. Each node publishes this in an annotation.
#[derive(Debug, Clone)]
pub(super) struct Attachment {
    /// The subnets of the node's addresses.
    pub(super) subnets: Vec<IpRange>,
    /// Whether the nodes on those subnets must use the tunnel too.
    pub(super) needs_tunnel: bool,
    /// The MTU of the interface that has the node's address.
    pub(super) mtu: u64,
}

impl Attachment {
    pub(super) fn encode(&self) -> String {
        let subnets: Vec<String> = self.subnets.iter().map(IpRange::to_string).collect();
        json!({"version": 1, "subnets": subnets, "forceVxlan": self.needs_tunnel, "mtu": self.mtu})
            .to_string()
    }

    fn published_by(node: &NodeSummary) -> Option<Self> {
        let fields: Value = node.network.as_ref()?.parse().ok()?;
        let subnets = fields.get("subnets")?.as_array()?.iter();
        Some(Self {
            subnets: subnets.filter_map(|it| it.as_str()?.parse().ok()).collect(),
            needs_tunnel: fields.get("forceVxlan").is_some_and(|it| it == true),
            mtu: fields.get("mtu").and_then(Value::as_u64).unwrap_or(u64::MAX),
        })
    }

    /// Returns whether an address is on one of the subnets.
    pub(super) fn reaches(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(address.into()))
    }
}

/// The path to another node, with that node's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextHop {
    Direct(IpAddr),
    /// The tunnel carries both families over IPv4.
    Tunnel(Ipv4Addr),
}

impl NextHop {
    fn choose(own: &NodeSummary, near: &Attachment, peer: &NodeSummary, v6: bool) -> Option<Self> {
        let address = peer.address.filter(|it| Some(*it) != own.address)?;
        let Some(far) = Attachment::published_by(peer) else {
            // The peer is still starting, or runs a release that has only direct IPv4 routes.
            let is_routed = !v6 && (near.reaches(address.into()) || peer.ready_at.is_some());
            return is_routed.then_some(Self::Direct(address.into()));
        };
        let is_forced = near.needs_tunnel || far.needs_tunnel;
        Some(match address_of(own, v6).zip(address_of(peer, v6)) {
            Some((from, to)) if !is_forced && near.reaches(to) && far.reaches(from) => {
                Self::Direct(to)
            }
            _ => Self::Tunnel(address),
        })
    }
}

/// The routes to the pods of other nodes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Routes {
    /// The path to the node that owns each range. No two ranges overlap.
    pub(super) via: BTreeMap<IpRange, NextHop>,
    /// The MTU of the node that owns a range, if it is smaller than this machine's.
    pub(super) smaller_mtus: BTreeMap<IpRange, u64>,
    /// A message for each range that is not routed.
    pub(super) rejected: Vec<String>,
}

impl Routes {
    /// Chooses the routes for the machine `own`. It gets IPv6 routes only if it has IPv6 pods.
    pub(super) fn choose(
        own: &NodeSummary,
        attachment: &Attachment,
        nodes: &[NodeSummary],
        cluster: &ClusterRanges,
    ) -> Self {
        let mut others: Vec<&NodeSummary> = nodes.iter().filter(|it| it.name != own.name).collect();
        others.sort_by_key(|node| (node.created_at, &node.name));
        let mut routes = Self::default();
        for v6 in std::iter::once(false).chain(own.pod_range_v6.map(IpRange::is_v6)) {
            let prefix = if v6 { ASSUMED_PREFIX_V6 } else { ASSUMED_PREFIX_V4 };
            let assumed = range_of(own, v6).map(|range| range.with_prefix(prefix));
            let published = cluster.pods.iter().copied().find(|range| range.is_v6() == v6);
            let Some(pods) = published.or(assumed) else { continue };
            let mut reserved = Vec::from_iter(range_of(own, v6));
            reserved.extend(&cluster.services);
            reserved.extend(address_of(own, v6).map(IpRange::from));
            // A node's range counts as taken even while the node reports no address.
            let mut taken = BTreeSet::new();
            for node in &others {
                let Some(range) = range_of(node, v6) else { continue };
                // The taken ranges are disjoint, so only the two neighbours in sort order can
                // overlap a new range.
                let neighbours = taken.range(..range).next_back().into_iter();
                let mut used = reserved.iter().chain(neighbours).chain(taken.range(range..).next());
                let fault = match used.find(|it| it.contains(range) || range.contains(**it)) {
                    _ if !pods.contains(range) => format!("is outside the pod range {pods}"),
                    Some(other) => format!("overlaps {other}"),
                    None => {
                        taken.insert(range);
                        let hop = NextHop::choose(own, attachment, node, v6);
                        routes.via.extend(hop.map(|hop| (range, hop)));
                        let far =
                            Attachment::published_by(node).filter(|it| it.mtu < attachment.mtu);
                        routes.smaller_mtus.extend(far.map(|far| (range, far.mtu)));
                        continue;
                    }
                };
                let name = &node.name;
                routes.rejected.push(format!("the range {range} of the node {name} {fault}"));
            }
        }
        routes
    }

    /// Returns the ranges behind the tunnel, each with the address of its node.
    pub(super) fn tunnels(&self) -> impl Iterator<Item = (IpRange, Ipv4Addr)> {
        self.via.iter().filter_map(|(range, hop)| match hop {
            NextHop::Tunnel(peer) => Some((*range, *peer)),
            NextHop::Direct(_) => None,
        })
    }
}

fn address_of(node: &NodeSummary, v6: bool) -> Option<IpAddr> {
    if v6 { node.address_v6.map(IpAddr::V6) } else { node.address.map(IpAddr::V4) }
}

fn range_of(node: &NodeSummary, v6: bool) -> Option<IpRange> {
    if v6 { node.pod_range_v6 } else { node.pod_range }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> IpRange {
        text.parse().unwrap()
    }

    /// Returns the routes for a cluster with an old node, and a new node that claims the range
    /// `claimed`.
    fn routes(pods: Option<&str>, claimed: &str) -> Routes {
        let node = |name: &str, created_at: i64, last_byte: u8, pods: &str| NodeSummary {
            name: name.to_owned(),
            created_at,
            address: Some([10, 0, 0, last_byte].into()),
            pod_range: Some(range(pods)),
            ..NodeSummary::default()
        };
        let nodes = [
            node("new", 3, 3, claimed),
            node("old", 2, 2, "10.244.4.0/24"),
            node("own", 1, 1, "10.244.0.0/24"),
        ];
        let pods = Vec::from_iter(pods.map(range));
        let cluster = ClusterRanges { pods, services: vec![range("10.96.0.0/16")] };
        let attachment =
            Attachment { subnets: vec![range("10.0.0.0/24")], needs_tunnel: false, mtu: 1500 };
        Routes::choose(&nodes[2], &attachment, &nodes, &cluster)
    }

    #[test]
    fn node_range_is_routed_only_if_it_is_an_unused_part_of_the_pod_range() {
        let via = |last_byte: u8| NextHop::Direct([10, 0, 0, last_byte].into());
        let published = Some("10.244.0.0/16");
        for (pods, claimed, fault) in [
            (published, "10.244.5.0/24", None),
            (published, "10.245.0.0/24", Some("is outside the pod range 10.244.0.0/16")),
            (published, "0.0.0.0/1", Some("is outside")),
            (published, "10.244.0.128/25", Some("overlaps 10.244.0.0/24")),
            (published, "10.244.4.0/24", Some("overlaps 10.244.4.0/24")),
            (published, "10.244.4.7/32", Some("overlaps 10.244.4.0/24")),
            (published, "10.244.4.0/22", Some("overlaps 10.244.4.0/24")),
            (None, "10.245.0.0/24", None),
            (None, "198.51.100.0/24", Some("is outside the pod range 10.0.0.0/8")),
            (None, "10.96.0.1/32", Some("overlaps 10.96.0.0/16")),
            (None, "10.0.0.0/24", Some("overlaps 10.0.0.1/32")),
        ] {
            let found = routes(pods, claimed);
            let mut expected = BTreeMap::from([(range("10.244.4.0/24"), via(2))]);
            match fault {
                None => drop(expected.insert(range(claimed), via(3))),
                Some(fault) => assert!(found.rejected[0].contains(fault), "{claimed}: {found:?}"),
            }
            assert_eq!(found.via, expected, "{claimed}");
        }
    }

    #[test]
    fn both_ends_choose_the_same_path() {
        let end = |text: &str, needs_tunnel: bool| {
            let attachment = Attachment { subnets: vec![range(text)], needs_tunnel, mtu: 1500 };
            let address = text.split('/').next().unwrap().parse().ok();
            let network = Some(attachment.encode());
            (NodeSummary { address, network, ..NodeSummary::default() }, attachment)
        };
        for (other, needs_tunnel, is_direct) in [
            ("10.0.0.2/16", false, true),
            ("10.0.0.2/24", false, true),
            ("10.0.0.2/16", true, false),
            ("10.0.1.2/24", false, false),
            ("10.0.0.2/32", false, false),
            ("10.1.0.2/16", false, false),
        ] {
            let (first, second) = (end("10.0.0.1/16", false), end(other, needs_tunnel));
            for (from, to) in [(&first, &second), (&second, &first)] {
                let hop = NextHop::choose(&from.0, &from.1, &to.0, false).unwrap();
                assert_eq!(matches!(hop, NextHop::Direct(_)), is_direct, "{other}");
            }
        }
    }
}
