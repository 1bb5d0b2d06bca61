//! Chooses the pod ranges of other nodes to which this node adds routes.
//!
//! A node can write its own `spec.podCIDRs`. Invariant: by doing so it cannot attract the traffic
//! for an address outside the cluster's pod range, for a Service, or for the pods of an older node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use controllers::joining::NodeSummary;
use controllers::network::ip_range::IpRange;

/// The prefix length of the pod range that is assumed around the node's own range if the cluster
/// does not publish one.
const ASSUMED_PREFIX: u32 = 8;

/// The cluster's address ranges.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClusterRanges {
    /// The cluster's pod range, or `None` if the cluster does not publish it.
    pub(super) pods: Option<IpRange>,
    pub(super) services: IpRange,
}

/// The routes to the pods of other nodes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Routes {
    /// The address of the node that owns each range. No two ranges overlap.
    pub(super) via: BTreeMap<IpRange, Ipv4Addr>,
    /// A message for each range that is not routed.
    pub(super) rejected: Vec<String>,
}

impl Routes {
    /// Chooses the routes for the node with this name, address and pod range.
    pub(super) fn choose(
        (name, address, own): (&str, Ipv4Addr, IpRange),
        nodes: &[NodeSummary],
        cluster: ClusterRanges,
    ) -> Self {
        let pods = cluster.pods.unwrap_or(own.with_prefix(ASSUMED_PREFIX));
        let reserved = [own, cluster.services, IpRange::from(IpAddr::V4(address))];
        let mut others: Vec<&NodeSummary> = nodes.iter().filter(|it| it.name != name).collect();
        others.sort_by_key(|node| (node.created_at, &node.name));
        let mut routes = Self::default();
        // A node's range counts as taken even while the node reports no address.
        let mut taken = BTreeSet::new();
        for node in others {
            let Some(range) = node.pod_range else { continue };
            // The taken ranges are disjoint, so only the two neighbours in sort order can overlap a
            // new range.
            let neighbours = taken.range(..range).next_back().into_iter();
            let mut used = reserved.iter().chain(neighbours).chain(taken.range(range..).next());
            let fault = match used.find(|it| it.contains(range) || range.contains(**it)) {
                _ if !pods.contains(range) => format!("is outside the pod range {pods}"),
                Some(other) => format!("overlaps {other}"),
                None => {
                    taken.insert(range);
                    routes
                        .via
                        .extend(node.address.filter(|it| *it != address).map(|it| (range, it)));
                    continue;
                }
            };
            routes.rejected.push(format!("the range {range} of the node {} {fault}", node.name));
        }
        routes
    }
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
        let cluster = ClusterRanges { pods: pods.map(range), services: range("10.96.0.0/16") };
        Routes::choose(("own", [10, 0, 0, 1].into(), range("10.244.0.0/24")), &nodes, cluster)
    }

    #[test]
    fn node_range_is_routed_only_if_it_is_an_unused_part_of_the_pod_range() {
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
            let mut expected = BTreeMap::from([(range("10.244.4.0/24"), [10, 0, 0, 2].into())]);
            match fault {
                None => drop(expected.insert(range(claimed), [10, 0, 0, 3].into())),
                Some(fault) => assert!(found.rejected[0].contains(fault), "{claimed}: {found:?}"),
            }
            assert_eq!(found.via, expected, "{claimed}");
        }
    }
}
