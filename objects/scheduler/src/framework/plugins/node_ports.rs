//! `NodePorts`: two pods on a node cannot have the same host port.

use std::collections::{HashMap, HashSet};

use k8s_openapi::api::core::v1::ContainerPort;

use super::{Cycle, PreFilter, RejectionReason, occupied_if, per_node};
use crate::snapshot::{PodInfo, is_sidecar};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    // The addresses that the pod wants, by port and protocol.
    let mut wanted: HashMap<_, HashSet<_>> = HashMap::new();
    for port in host_ports(cycle.pod) {
        wanted.entry((port.host_port, &port.protocol)).or_default().insert(address(port));
    }
    if wanted.is_empty() {
        return Ok(None);
    }
    per_node(move |view| {
        let collides = |taken: &ContainerPort| {
            wanted.get(&(taken.host_port, &taken.protocol)).is_some_and(|addresses| {
                address(taken).is_none()
                    || addresses.contains(&None)
                    || addresses.contains(&address(taken))
            })
        };
        let mut taken = view.pods().flat_map(|pod| host_ports(pod));
        occupied_if(taken.any(collides), RejectionReason::PortConflict)
    })
}

/// Returns the pod's host ports. The ports of an init container count only if it is a sidecar.
fn host_ports(pod: &PodInfo) -> impl Iterator<Item = &ContainerPort> {
    let sidecars = pod.spec().init_containers.iter().flatten().filter(|it| is_sidecar(it));
    let ports = sidecars.chain(&pod.spec().containers).flat_map(|it| it.ports.iter().flatten());
    ports.filter(|port| port.host_port > Some(0))
}

/// Returns the host IP of a port, or `None` if the port listens on all addresses.
fn address(port: &ContainerPort) -> Option<&str> {
    port.host_ip.as_deref().filter(|ip| !matches!(*ip, "" | "0.0.0.0"))
}
