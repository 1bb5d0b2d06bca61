//! Determines which pods back a Service, and at which addresses and ports.
//!
//! Must not know: the API. The functions map Services and pods to endpoints.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::Labels;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use crate::network::slices::EndpointGroup;

const HEADLESS: &str = "service.kubernetes.io/headless";

/// Returns whether the Service selects its pods by label.
pub(super) fn has_selector(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    let is_external = spec.and_then(|s| s.type_.as_deref()) == Some("ExternalName");
    !is_external && spec.and_then(|s| s.selector.as_ref()).is_some_and(|s| !s.is_empty())
}

/// Returns whether the Service selects this pod.
pub(super) fn selects(service: &Service, pod: &Pod) -> bool {
    let selector = service.spec.as_ref().and_then(|s| s.selector.as_ref());
    let labels = pod.labels();
    has_selector(service)
        && selector.into_iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
}

/// Returns the Service's labels, plus the headless label if the Service has no cluster IP.
pub(super) fn labels(service: &Service) -> Labels {
    let mut labels = service.labels().clone();
    match service.spec.as_ref().and_then(|s| s.cluster_ip.as_deref()) {
        None | Some("None" | "") => labels.insert(HEADLESS.into(), String::new()),
        Some(_) => labels.remove(HEADLESS),
    };
    labels
}

/// Returns whether a pod update leaves the pod's endpoints unchanged.
pub(super) fn has_same_endpoints(old: &Pod, new: &Pod) -> bool {
    let ips = |pod: &Pod| pod.status.as_ref().and_then(|s| s.pod_ips.clone());
    old.metadata.uid == new.metadata.uid
        && old.labels() == new.labels()
        && pods::is_ready(old) == pods::is_ready(new)
        && pods::is_finished(old) == pods::is_finished(new)
        && is_being_deleted(&old.metadata) == is_being_deleted(&new.metadata)
        && pods::node_name(old) == pods::node_name(new)
        && ips(old) == ips(new)
}

/// Returns the Service's IP families, with the primary family first.
pub(super) fn families(service: &Service) -> Vec<String> {
    let families = service.spec.as_ref().and_then(|s| s.ip_families.clone());
    families.unwrap_or_else(|| vec!["IPv4".to_owned()])
}

/// Returns the endpoints of one IP family, grouped by their ports. Returns one empty group if there
/// are no endpoints.
pub(super) fn groups(
    service: &Service,
    pods: &[Arc<Pod>],
    family: &str,
    zone: &dyn Fn(&str) -> Option<String>,
) -> Vec<EndpointGroup> {
    let group = |ports, endpoints| EndpointGroup { family: family.to_owned(), ports, endpoints };
    let mut groups: Vec<EndpointGroup> = Vec::new();
    for pod in pods {
        let Some(address) = address(pod, family) else { continue };
        let (ports, endpoint) = (ports(service, pod), endpoint(service, pod, address, zone));
        match groups.iter_mut().find(|known| known.ports == ports) {
            Some(known) => known.endpoints.push(endpoint),
            None => groups.push(group(ports, vec![endpoint])),
        }
    }
    if groups.is_empty() {
        groups.push(group(Vec::new(), Vec::new()));
    }
    groups
}

/// Returns the pod's IP address in the given family, in the canonical form that an EndpointSlice
/// needs.
pub(super) fn address(pod: &Pod, family: &str) -> Option<String> {
    let ips = pod.status.as_ref()?.pod_ips.as_deref()?;
    let is_six = family == "IPv6";
    let mut texts = ips.iter().map(|it| match it.ip.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => it.ip.clone(),
    });
    texts.find(|ip| ip.contains(':') == is_six)
}

fn endpoint(
    service: &Service,
    pod: &Pod,
    address: String,
    zone: &dyn Fn(&str) -> Option<String>,
) -> Endpoint {
    let (serving, terminating) = (pods::is_ready(pod), is_being_deleted(&pod.metadata));
    let node = pods::node_name(pod);
    Endpoint {
        addresses: vec![address],
        conditions: Some(EndpointConditions {
            ready: Some(publishes_not_ready(service) || (serving && !terminating)),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        node_name: node.map(ToOwned::to_owned),
        zone: node.and_then(zone),
        hostname: hostname(service, pod),
        target_ref: Some(target(pod)),
        ..Endpoint::default()
    }
}

/// Returns whether the Service also publishes the addresses of pods that are not ready.
pub(super) fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().and_then(|s| s.publish_not_ready_addresses).unwrap_or_default()
}

/// Returns the pod's hostname if the pod's subdomain is this Service.
pub(super) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let is_subdomain = spec.subdomain.as_deref() == Some(service.name_any().as_str());
    spec.hostname.clone().filter(|name| is_subdomain && !name.is_empty())
}

pub(super) fn target(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".into()),
        namespace: pod.namespace(),
        name: pod.metadata.name.clone(),
        uid: pod.uid(),
        ..ObjectReference::default()
    }
}

/// Resolves the Service's target ports for this pod. Named ports that the pod does not have are
/// omitted.
pub(super) fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let of_service = service.spec.as_ref().and_then(|s| s.ports.as_deref()).unwrap_or_default();
    let named = LazyCell::new(|| named_ports(pod));
    let resolved = of_service.iter().filter_map(|port| {
        let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
        let number = match &port.target_port {
            Some(IntOrString::String(name)) => *named.get(&(name.as_str(), protocol.as_str()))?,
            Some(IntOrString::Int(number)) if *number != 0 => *number,
            _ => port.port,
        };
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(number),
            protocol: Some(protocol),
            app_protocol: port.app_protocol.clone(),
        })
    });
    resolved.collect()
}

/// Returns the pod's port numbers, keyed by name and protocol. If a key occurs twice, the first
/// port wins.
fn named_ports(pod: &Pod) -> HashMap<(&str, &str), i32> {
    let Some(spec) = &pod.spec else { return HashMap::new() };
    let first = spec.init_containers.iter().flatten();
    let sidecars = first.filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|it| it.ports.iter().flatten());
    let entries = ports.rev().filter_map(|port| {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        Some(((port.name.as_deref()?, protocol), port.container_port))
    });
    entries.collect()
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(spec: Value) -> Service {
        let service = json!({"metadata": {"name": "web", "namespace": "n"}, "spec": spec});
        serde_json::from_value(service).expect("a Service")
    }

    pub(crate) fn pod(ip: &str, ready: bool, port: i32) -> Arc<Pod> {
        let pod = json!({
            "metadata": {"name": ip, "labels": {"app": "web"}},
            "spec": {"nodeName": "n1", "containers": [
                {"name": "c", "ports": [{"name": "http", "containerPort": port}]}]},
            "status": {"podIPs": [{"ip": ip}], "conditions": [
                {"type": "Ready", "status": if ready { "True" } else { "False" }}]},
        });
        Arc::new(serde_json::from_value(pod).expect("a Pod"))
    }

    pub(crate) fn by_name() -> Service {
        service(json!({"selector": {"app": "web"}, "clusterIP": "10.0.0.1",
            "ports": [{"port": 80, "targetPort": "http"}]}))
    }

    #[test]
    fn endpoints_are_grouped_by_resolved_target_port() {
        let pods =
            [pod("10.1.0.1", true, 80), pod("10.1.0.2", false, 80), pod("10.1.0.3", true, 8080)];
        let slices = groups(&by_name(), &pods, "IPv4", &|_| Some("z".into()));
        let shape: Vec<_> = slices.iter().map(|s| (s.ports[0].port, s.endpoints.len())).collect();
        assert_eq!(shape, [(Some(80), 2), (Some(8080), 1)]);
        let ready: Vec<_> = slices[0]
            .endpoints
            .iter()
            .map(|e| e.conditions.clone().and_then(|c| c.ready))
            .collect();
        assert_eq!(ready, [Some(true), Some(false)]);
        assert_eq!(slices[0].endpoints[0].zone.as_deref(), Some("z"));
    }

    #[test]
    fn service_without_pods_gets_one_empty_slice() {
        let slices = groups(&by_name(), &[], "IPv4", &|_| None);
        assert_eq!((slices.len(), slices[0].endpoints.len()), (1, 0));
        assert!(!has_selector(&service(json!({"ports": []}))));
    }
}
