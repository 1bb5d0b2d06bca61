//! Allocates the IP addresses of simulated pods and nodes.
//!
//! Invariants: two objects that exist at the same time never get the same address. An address that
//! is stored in the API server survives a restart. An address is released when its owner is
//! deleted.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use k8s_openapi::api::core::v1::Node;

/// The base of `10.128.0.0/16`, in which `node-N` has the Nth address.
pub(super) const NUMBERED_NODES: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 0);
/// The range for nodes that are not named `node-N`.
pub(super) const ADDED_NODES: AddressRange =
    AddressRange { base: IpAddr::V4(Ipv4Addr::new(10, 128, 130, 0)), count: PER_RANGE };
/// The base of the pod range `10.200.0.0/14`, which is large enough for 1,024 nodes.
const PODS: Ipv4Addr = Ipv4Addr::new(10, 200, 0, 0);
const RANGES: u32 = 1024;
const PER_RANGE: u32 = 254;

/// The `count` addresses that follow `base`. *Shape*: never empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct AddressRange {
    base: IpAddr,
    count: u32,
}

impl AddressRange {
    fn parse(cidr: &str) -> Option<Self> {
        let (base, prefix) = cidr.split_once('/')?;
        let base: IpAddr = base.parse().ok()?;
        let bits: u32 = if base.is_ipv4() { 32 } else { 128 };
        let host_bits = bits.checked_sub(prefix.parse().ok()?)?;
        Some(Self { base, count: (1 << host_bits.clamp(2, 16)) - 2 })
    }

    fn address_at(self, offset: u32) -> IpAddr {
        match self.base {
            IpAddr::V4(base) => Ipv4Addr::from(base.to_bits().wrapping_add(offset)).into(),
            IpAddr::V6(base) => Ipv6Addr::from(base.to_bits().wrapping_add(offset.into())).into(),
        }
    }
}

/// The addresses that are in use.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// The address of each object in each family. The second part of a key is true for IPv6.
    by_owner: HashMap<(String, bool), IpAddr>,
    taken: HashSet<IpAddr>,
    /// The most recently allocated offset in each range.
    last: HashMap<IpAddr, u32>,
}

impl Addresses {
    /// Records an address that the API server has stored for an object.
    pub(super) fn record(&mut self, uid: &str, address: IpAddr) {
        if let Some(old) = self.by_owner.insert((uid.to_owned(), address.is_ipv6()), address) {
            self.taken.remove(&old);
        }
        self.taken.insert(address);
    }

    pub(super) fn release(&mut self, uid: &str) {
        for is_ipv6 in [false, true] {
            if let Some(address) = self.by_owner.remove(&(uid.to_owned(), is_ipv6)) {
                self.taken.remove(&address);
            }
        }
    }

    /// Returns the object's address in the family of `range`. If it has none, allocates a free
    /// address in the range, or beyond the range if the range is full.
    pub(super) fn get_or_allocate(&mut self, uid: &str, range: AddressRange) -> IpAddr {
        let AddressRange { base, count } = range;
        if let Some(address) = self.by_owner.get(&(uid.to_owned(), base.is_ipv6())) {
            return *address;
        }
        let at = |number| range.address_at(number);
        // Continue after the last allocation, so that a released address is not reused immediately.
        let last = self.last.get(&base).copied().unwrap_or(0);
        let mut numbers = (0..count).map(|step| 1 + (last + step) % count).chain(count..);
        let number = numbers.find(|it| !self.taken.contains(&at(*it))).unwrap_or_default();
        self.last.insert(base, number);
        self.record(uid, at(number));
        at(number)
    }
}

/// Returns the pod ranges of a node: its `podCIDRs`, or else an IPv4 range derived from the node's
/// address.
pub(super) fn ranges_of(node: &Node, address: &str) -> Vec<AddressRange> {
    let given = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let mut ranges: Vec<_> = given.filter_map(|cidr| AddressRange::parse(cidr)).collect();
    if ranges.is_empty() {
        let number = address.parse().map_or(0, Ipv4Addr::to_bits) % RANGES;
        let base = Ipv4Addr::from(PODS.to_bits() + number * 256).into();
        ranges.push(AddressRange { base, count: PER_RANGE });
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_unique_and_reused_after_release() {
        let range = ranges_of(&Node::default(), "10.128.0.2")[0];
        let (mut addresses, known) = (Addresses::default(), IpAddr::from([10, 200, 2, 1]));
        addresses.record("old", known);
        let given: HashSet<_> =
            (0..600).map(|pod| addresses.get_or_allocate(&pod.to_string(), range)).collect();
        assert!(given.len() == 600 && !given.contains(&known));
        assert_eq!(addresses.get_or_allocate("old", range), known);
        addresses.release("old");
        assert_eq!(addresses.get_or_allocate("new", range), known);
    }
}
