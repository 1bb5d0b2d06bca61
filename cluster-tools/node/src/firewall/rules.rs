//! The rules that a node needs. Must not know: the syntax of iptables or nftables.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use Condition::{Destination, IcmpV6, In, OtherSource, Out, Port, Response, Source, ViaService};
use Verdict::{Accept, AcceptPeers, Discard, Masquerade, Return};
use controllers::network::ip_range::IpRange;

use crate::interfaces::{BRIDGE, DNS_ADDRESS, TUNNEL, TUNNEL_PORT};

const TO_TUNNEL_PORT: Condition = Port("udp", TUNNEL_PORT);
const KUBELET_PORT: u16 = 10250;

/// The addresses from which the rules are derived.
pub(crate) struct PodTraffic {
    pub(crate) address: Ipv4Addr,
    /// The node's pod ranges, one for each family.
    pub(crate) own: Vec<IpRange>,
    /// Ranges that cover all pods of the cluster.
    pub(crate) pods: Vec<IpRange>,
    /// The ranges of Services, of which the node has the address of `kube-dns`.
    pub(crate) services: Vec<IpRange>,
    /// The nodes at the other ends of the tunnel.
    pub(crate) peers: BTreeSet<Ipv4Addr>,
}

impl PodTraffic {
    /// Returns, for each address family of the node, whether it is IPv6.
    pub(super) fn families(&self) -> Vec<bool> {
        self.own.iter().map(|range| range.is_v6()).collect()
    }

    pub(super) fn masquerading(&self, v6: bool) -> Vec<Rule> {
        let Some(own) = of_family(&self.own, v6).next() else { return Vec::new() };
        let multicast = if v6 { "ff00::/8" } else { "224.0.0.0/4" };
        let multicast = multicast.parse().expect("a valid range");
        // Only responses to the node's pod range return through the tunnel.
        let mut rules = vec![(vec![Out(TUNNEL), OtherSource(own)], Masquerade)];
        let unchanged = of_family(&self.pods, v6).chain([multicast]);
        rules.extend(unchanged.map(|range| (vec![Destination(range)], Return)));
        rules.push((vec![Source(own)], Masquerade));
        rules
    }

    /// Returns the IPv4 rules that let only nodes send to the tunnel's port. VXLAN has no
    /// authentication, so any other sender could pose as a pod.
    pub(super) fn tunnel_guards(&self, hook: Hook) -> Vec<Rule> {
        if self.peers.is_empty() {
            return Vec::new();
        }
        let from_pods = (vec![In(BRIDGE), TO_TUNNEL_PORT], Discard);
        if hook == Hook::Input {
            let to_node = vec![TO_TUNNEL_PORT, Destination(IpAddr::V4(self.address).into())];
            return vec![from_pods, (to_node, AcceptPeers), (vec![TO_TUNNEL_PORT], Discard)];
        }
        // After masquerading, a pod's packet would look like a packet of its node.
        let harmless = of_family(&self.pods, false).map(Destination).chain([Response]);
        harmless.map(|it| (vec![TO_TUNNEL_PORT, it], Return)).chain([from_pods]).collect()
    }

    /// Returns the rules that a firewall of the machine needs before its default verdict.
    pub(super) fn openings(&self, hook: Hook, v6: bool) -> Vec<Rule> {
        let mut accepted = Vec::new();
        if hook == Hook::Forward {
            accepted.extend([vec![In(BRIDGE)], vec![Out(BRIDGE)]]);
            // A NodePort may lead to a pod of another node.
            for range in of_family(&self.pods, v6) {
                accepted.extend([Source(range), Destination(range)].map(|it| vec![it, ViaService]));
            }
        } else {
            let from_pods = [ViaService, Response, Port("tcp", KUBELET_PORT)];
            accepted.extend(from_pods.map(|it| vec![In(BRIDGE), it]));
            if v6 {
                accepted.push(vec![In(BRIDGE), IcmpV6]);
            } else {
                let dns = Destination(DNS_ADDRESS.parse::<IpAddr>().expect("an address").into());
                for dns in of_family(&self.services, false).map(Destination).chain([dns]) {
                    accepted.extend(["udp", "tcp"].map(|it| vec![In(BRIDGE), dns, Port(it, 53)]));
                }
                // The tunnel's guards have already checked the sender.
                accepted.extend(self.peers.first().map(|_| vec![TO_TUNNEL_PORT]));
            }
        }
        accepted.into_iter().map(|conditions| (conditions, Accept)).collect()
    }
}

/// A verdict for the packets that meet all of the conditions.
pub(super) type Rule = (Vec<Condition>, Verdict);

#[derive(Clone, Copy)]
pub(super) enum Condition {
    In(&'static str),
    Out(&'static str),
    Source(IpRange),
    OtherSource(IpRange),
    Destination(IpRange),
    /// The protocol and the destination port.
    Port(&'static str, u16),
    IcmpV6,
    /// The packet travels towards the side that opened the connection.
    Response,
    /// The destination of the connection has been translated.
    ViaService,
}

#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Accept,
    /// Accepts the packet if it comes from one of [`PodTraffic::peers`], and continues otherwise.
    AcceptPeers,
    Discard,
    Return,
    Masquerade,
}

/// A point at which the kernel evaluates rules.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Hook {
    Input,
    Forward,
    Postrouting,
}

impl Hook {
    pub(super) const FILTERS: [Self; 2] = [Self::Input, Self::Forward];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Input => "input",
            Self::Forward => "forward",
            Self::Postrouting => "postrouting",
        }
    }
}

fn of_family(ranges: &[IpRange], v6: bool) -> impl Iterator<Item = IpRange> {
    ranges.iter().copied().filter(move |range| range.is_v6() == v6)
}
