//! `NodePorts`: two pods on a node cannot have the same host port.

use k8s_openapi::api::core::v1::ContainerPort;

use super::{Cycle, PreFilter, occupied_if, per_node};
use crate::scheduler::snapshot::{PodInfo, is_sidecar};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let wanted: Vec<_> = host_ports(cycle.pod).collect();
    if wanted.is_empty() {
        return Ok(None);
    }
    per_node(move |view| {
        let mut taken = view.pods().flat_map(|pod| host_ports(pod));
        occupied_if(
            taken.any(|taken| wanted.iter().any(|port| collide(port, taken))),
            "node(s) didn't have free ports for the requested pod ports",
        )
    })
}

/// The ports of init containers count only if these keep running.
fn host_ports(pod: &PodInfo) -> impl Iterator<Item = &ContainerPort> {
    let sidecars = pod.spec().init_containers.iter().flatten().filter(|it| is_sidecar(it));
    let ports = sidecars.chain(&pod.spec().containers).flat_map(|it| it.ports.iter().flatten());
    ports.filter(|port| port.host_port > Some(0))
}

fn collide(one: &ContainerPort, other: &ContainerPort) -> bool {
    let is_wildcard =
        |port: &ContainerPort| matches!(port.host_ip.as_deref(), None | Some("" | "0.0.0.0"));
    one.host_port == other.host_port
        && one.protocol == other.protocol
        && (one.host_ip == other.host_ip || is_wildcard(one) || is_wildcard(other))
}
