//! The canonical form of the subsets of an Endpoints object.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset};

/// The maximum number of extra address copies in the canonical form. An address is copied into each
/// subset that has one of its ports.
const COPIES_MAX: usize = 100_000;

/// The addresses of a port and their readiness, keyed by IP and pod UID.
type PortMembers<'a> = BTreeMap<(&'a str, Option<&'a str>), (&'a EndpointAddress, bool)>;

/// Returns the same addresses and ports in sorted order, with each port in exactly one subset.
/// Ports share a subset if they have the same addresses. An address that is listed as both ready
/// and not ready counts as not ready.
///
/// Subsets whose canonical form would be vastly larger are returned unchanged.
pub(super) fn canonical(subsets: &[EndpointSubset]) -> Vec<EndpointSubset> {
    // Map each port to the positions of the subsets that list it.
    let mut by_port = BTreeMap::<_, (Option<&EndpointPort>, Vec<usize>)>::new();
    for (at, subset) in subsets.iter().enumerate().filter(|(_, it)| addresses(it).next().is_some())
    {
        let ports = subset.ports.as_deref().unwrap_or_default();
        for port in ports.iter().map(Some).chain(ports.is_empty().then_some(None)) {
            let key = port.map(|it| (&it.name, it.port, &it.protocol, &it.app_protocol));
            by_port.entry(key).or_insert((port, Vec::new())).1.push(at);
        }
    }
    let mut groups: Vec<(Vec<EndpointPort>, PortMembers<'_>)> = Vec::new();
    let (mut by_sources, mut by_members) = (HashMap::new(), HashMap::new());
    let mut copies_left = subsets.iter().flat_map(addresses).count() + COPIES_MAX;
    for (port, sources) in by_port.values() {
        let entry = match by_sources.entry(sources) {
            Entry::Occupied(known) => known,
            Entry::Vacant(new) => {
                let listed = sources.iter().flat_map(|at| addresses(&subsets[*at]));
                let listed: Vec<_> = listed.take(copies_left + 1).collect();
                let Some(left) = copies_left.checked_sub(listed.len()) else {
                    return subsets.to_vec();
                };
                copies_left = left;
                let members = merge(listed);
                let at = *by_members.entry(identity(&members)).or_insert(groups.len());
                groups.extend((at == groups.len()).then_some((Vec::new(), members)));
                new.insert_entry(at)
            }
        };
        groups[*entry.get()].0.extend(port.cloned());
    }
    groups.into_iter().map(|(ports, members)| subset(ports, members.into_values())).collect()
}

fn merge(listed: Vec<(&EndpointAddress, bool)>) -> PortMembers<'_> {
    let mut members = PortMembers::new();
    for (address, is_ready) in listed {
        let pod = address.target_ref.as_ref().and_then(|target| target.uid.as_deref());
        members.entry((&address.ip, pod)).or_insert((address, true)).1 &= is_ready;
    }
    members
}

/// Returns a key that is equal for two ports if they have the same addresses.
fn identity<'a>(members: &PortMembers<'a>) -> Vec<impl Eq + Hash + use<'a>> {
    let parts = members.iter().map(|(key, &(address, is_ready))| {
        let target = address.target_ref.as_ref().map(|it| (&it.kind, &it.namespace, &it.name));
        (*key, &address.hostname, &address.node_name, target, is_ready)
    });
    parts.collect()
}

/// Returns the addresses of a subset with their readiness, ready addresses first.
pub(super) fn addresses(subset: &EndpointSubset) -> impl Iterator<Item = (&EndpointAddress, bool)> {
    let ready = subset.addresses.iter().flatten().map(|address| (address, true));
    ready.chain(subset.not_ready_addresses.iter().flatten().map(|address| (address, false)))
}

/// Builds a subset in the form that the server returns, which omits empty lists.
pub(super) fn subset<'a>(
    ports: Vec<EndpointPort>,
    addresses: impl IntoIterator<Item = (&'a EndpointAddress, bool)>,
) -> EndpointSubset {
    let ports = Some(ports).filter(|ports| !ports.is_empty());
    let mut subset = EndpointSubset { ports, ..EndpointSubset::default() };
    for (address, is_ready) in addresses {
        let list = if is_ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        list.get_or_insert_default().push(address.clone());
    }
    subset
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn listing(ports: Range<i32>, hosts: Range<u32>) -> EndpointSubset {
        let ports = ports.map(|port| EndpointPort { port, ..EndpointPort::default() });
        let hosts =
            hosts.map(|it| EndpointAddress { ip: format!("{it:05}"), ..Default::default() });
        subset(ports.collect(), Vec::from_iter(hosts).iter().map(|address| (address, true)))
    }

    #[test]
    fn ports_share_a_subset_if_they_have_the_same_addresses() {
        let split = [listing(1..2, 0..2), listing(2..4, 0..1), listing(2..3, 1..2)];
        assert_eq!(canonical(&split), [listing(1..3, 0..2), listing(3..4, 0..1)]);
    }

    #[test]
    fn canonical_form_stays_bounded_with_many_ports_and_addresses() {
        let mut subsets = vec![listing(0..10_000, 0..10_000)];
        assert!(canonical(&subsets) == subsets);
        subsets.extend((0..10_000).map(|port| listing(port..port + 1, 10_000..10_001)));
        assert!(canonical(&subsets) == subsets);
    }
}
