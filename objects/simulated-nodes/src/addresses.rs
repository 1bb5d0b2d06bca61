//! Allocates the IP addresses of simulated pods and nodes.
//!
//! Invariants: two objects that exist at the same time never get the same address. An address that
//! is stored in the API server survives a restart. An address is released when its owner is
//! deleted.

use std::collections::{HashMap, HashSet};
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Node;

/// The base of `10.128.0.0/16`, in which `node-N` has the Nth address.
pub(super) const NUMBERED_NODES: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 0);
/// The base address for nodes that are not named `node-N`.
pub(super) const ADDED_NODES: Ipv4Addr = Ipv4Addr::new(10, 128, 130, 0);
/// The base of the pod range `10.200.0.0/14`, which is large enough for 1,024 nodes.
const PODS: Ipv4Addr = Ipv4Addr::new(10, 200, 0, 0);
const RANGES: u32 = 1024;
const PER_RANGE: u32 = 254;

/// The addresses that are in use.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    by_uid: HashMap<String, Ipv4Addr>,
    taken: HashSet<Ipv4Addr>,
    /// The most recently allocated offset in each range.
    last: HashMap<Ipv4Addr, u32>,
}

impl Addresses {
    /// Records the address that the API server has stored for an object.
    pub(super) fn record(&mut self, uid: &str, address: Ipv4Addr) {
        self.release(uid);
        self.by_uid.insert(uid.to_owned(), address);
        self.taken.insert(address);
    }

    pub(super) fn release(&mut self, uid: &str) {
        if let Some(address) = self.by_uid.remove(uid) {
            self.taken.remove(&address);
        }
    }

    /// Returns the object's address. If it has none, allocates a free address in `range`, or beyond
    /// the range if the range is full.
    pub(super) fn get_or_allocate(&mut self, uid: &str, range: Ipv4Addr) -> Ipv4Addr {
        if let Some(address) = self.by_uid.get(uid) {
            return *address;
        }
        let at = |number| Ipv4Addr::from(range.to_bits().wrapping_add(number));
        // Continue after the last allocation, so that a released address is not reused immediately.
        let last = self.last.get(&range).copied().unwrap_or(0);
        let mut numbers =
            (0..PER_RANGE).map(|step| 1 + (last + step) % PER_RANGE).chain(PER_RANGE..);
        let number = numbers.find(|it| !self.taken.contains(&at(*it))).unwrap_or_default();
        self.last.insert(range, number);
        self.record(uid, at(number));
        at(number)
    }
}

/// Returns the pod range of a node: its `podCIDR` if that is a /24, or else a range derived from
/// the node's address.
pub(super) fn range_of(node: &Node, address: &str) -> Ipv4Addr {
    let given =
        node.spec.as_ref().and_then(|it| it.pod_cidr.as_ref()?.strip_suffix("/24")?.parse().ok());
    let number = address.parse().map_or(0, Ipv4Addr::to_bits) % RANGES;
    given.unwrap_or(Ipv4Addr::from(PODS.to_bits() + number * 256))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unique_and_reused_after_release() {
        let range = range_of(&Node::default(), "10.128.0.2");
        let (mut addresses, known) = (Addresses::default(), Ipv4Addr::new(10, 200, 2, 1));
        addresses.record("old", known);
        let given: HashSet<_> =
            (0..600).map(|pod| addresses.get_or_allocate(&pod.to_string(), range)).collect();
        assert!(given.len() == 600 && !given.contains(&known));
        assert_eq!(addresses.get_or_allocate("old", range), known);
        addresses.release("old");
        assert_eq!(addresses.get_or_allocate("new", range), known);
    }
}
