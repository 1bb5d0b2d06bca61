//! Addresses of simulated pods and nodes.
//!
//! Invariants: two that are there at the same time never get the same address; what the server
//! already knows is kept over a restart; an address is free again when its owner is gone.

use std::collections::{HashMap, HashSet};
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Node;

/// `node-N` has the Nth address of `10.128.0.0/16`.
pub(super) const NUMBERED_NODES: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 0);
/// Where the addresses of all other nodes begin.
pub(super) const ADDED_NODES: Ipv4Addr = Ipv4Addr::new(10, 128, 130, 0);
/// `10.200.0.0/14` has room for the pods of 1,024 nodes.
const PODS: Ipv4Addr = Ipv4Addr::new(10, 200, 0, 0);
const RANGES: u32 = 1024;
const PER_RANGE: u32 = 254;

/// The addresses that are in use.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    by_uid: HashMap<String, Ipv4Addr>,
    taken: HashSet<Ipv4Addr>,
    /// The number that was given last, by range.
    last: HashMap<Ipv4Addr, u32>,
}

impl Addresses {
    /// Notes the address that the server has for an object.
    pub(super) fn keep(&mut self, uid: &str, address: Ipv4Addr) {
        self.release(uid);
        self.by_uid.insert(uid.to_owned(), address);
        self.taken.insert(address);
    }

    pub(super) fn release(&mut self, uid: &str) {
        if let Some(address) = self.by_uid.remove(uid) {
            self.taken.remove(&address);
        }
    }

    /// The object's address: the one it has, or a free one of a range, or behind it if it is full.
    pub(super) fn of(&mut self, uid: &str, range: Ipv4Addr) -> Ipv4Addr {
        if let Some(address) = self.by_uid.get(uid) {
            return *address;
        }
        let at = |number| Ipv4Addr::from(range.to_bits().wrapping_add(number));
        // After the last one given, so that an address rests before it is given again.
        let last = self.last.get(&range).copied().unwrap_or(0);
        let mut numbers =
            (0..PER_RANGE).map(|step| 1 + (last + step) % PER_RANGE).chain(PER_RANGE..);
        let number = numbers.find(|it| !self.taken.contains(&at(*it))).unwrap_or_default();
        self.last.insert(range, number);
        self.keep(uid, at(number));
        at(number)
    }
}

/// The range of a node's pods: its `podCIDR` if that is a /24, else one by its address.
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
    fn no_address_is_given_twice_and_a_free_one_is_given_again() {
        let range = range_of(&Node::default(), "10.128.0.2");
        let (mut addresses, known) = (Addresses::default(), Ipv4Addr::new(10, 200, 2, 1));
        addresses.keep("old", known);
        let given: HashSet<_> = (0..600).map(|pod| addresses.of(&pod.to_string(), range)).collect();
        assert!(given.len() == 600 && !given.contains(&known));
        assert_eq!(addresses.of("old", range), known);
        addresses.release("old");
        assert_eq!(addresses.of("new", range), known);
    }
}
