//! The canonical form of the subsets of an Endpoints object.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset};

/// Addresses by IP and pod, with whether they are ready.
type PortMembers<'a> = BTreeMap<(&'a str, Option<&'a str>), (&'a EndpointAddress, bool)>;

/// The same addresses and ports, sorted, with each port in one subset. Ports share a subset if they
/// have the same addresses. An address that is listed as both ready and not ready is not ready.
pub(super) fn canonical(subsets: &[EndpointSubset]) -> Vec<EndpointSubset> {
    let mut by_port = BTreeMap::<_, (Option<&EndpointPort>, PortMembers<'_>)>::new();
    for subset in subsets {
        let ports = subset.ports.as_deref().unwrap_or_default();
        for port in ports.iter().map(Some).chain(ports.is_empty().then_some(None)) {
            let key = port.map(|it| (&it.name, it.port, &it.protocol, &it.app_protocol));
            for (address, is_ready) in addresses(subset) {
                let members = &mut by_port.entry(key).or_insert((port, BTreeMap::new())).1;
                let pod = address.target_ref.as_ref().and_then(|target| target.uid.as_deref());
                members.entry((&address.ip, pod)).or_insert((address, true)).1 &= is_ready;
            }
        }
    }
    let mut groups: Vec<(Vec<EndpointPort>, PortMembers<'_>)> = Vec::new();
    for (port, members) in by_port.into_values() {
        match groups.iter_mut().find(|(_, known)| *known == members) {
            Some((ports, _)) => ports.extend(port.cloned()),
            None => groups.push((Vec::from_iter(port.cloned()), members)),
        }
    }
    groups.into_iter().map(|(ports, members)| subset(ports, members.into_values())).collect()
}

/// The addresses of a subset, the ready ones first, with whether they are ready.
pub(super) fn addresses(subset: &EndpointSubset) -> impl Iterator<Item = (&EndpointAddress, bool)> {
    let ready = subset.addresses.iter().flatten().map(|address| (address, true));
    ready.chain(subset.not_ready_addresses.iter().flatten().map(|address| (address, false)))
}

/// A subset as the server returns it: without empty lists.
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
