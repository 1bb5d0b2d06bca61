//! Decides which fields of a Service are kept on update, depending on its old and new type.
//!
//! Invariants: an allocated value is kept while the type needs it and the client does not request
//! another. A value that the new type does not need is dropped, unless the client changes it, in
//! which case validation rejects the update.
//!
//! *Source*: the service strategy and storage of kube-apiserver 1.37.0.

use std::collections::{HashMap, HashSet};

use api_base::tables::read::{items, text};
use schema::Value;
use serde_json::json;

fn spec<'a>(service: &'a Value, field: &str) -> &'a Value {
    &service["spec"][field]
}

pub(crate) fn kind_of(service: &Value) -> &str {
    spec(service, "type").as_str().unwrap_or("ClusterIP")
}

/// Returns whether the Service's type has a cluster IP, which may be `None`.
fn in_cluster(service: &Value) -> bool {
    kind_of(service) != "ExternalName"
}

/// Returns whether node ports must be allocated for the Service.
pub(crate) fn wants_ports(service: &Value) -> bool {
    match kind_of(service) {
        "NodePort" => true,
        "LoadBalancer" => *spec(service, "allocateLoadBalancerNodePorts") != false,
        _ => false,
    }
}

/// Returns whether the Service's type allows node ports.
pub(crate) fn may_have_ports(service: &Value) -> bool {
    matches!(kind_of(service), "NodePort" | "LoadBalancer")
}

/// Returns whether the Service needs a health check node port, on which nodes report to the load
/// balancer whether they have endpoints.
pub(crate) fn wants_health_port(service: &Value) -> bool {
    kind_of(service) == "LoadBalancer" && *spec(service, "externalTrafficPolicy") == "Local"
}

fn is_external(service: &Value) -> bool {
    may_have_ports(service)
        || (kind_of(service) == "ClusterIP"
            && spec(service, "externalIPs").as_array().is_some_and(|list| !list.is_empty()))
}

fn has_class(service: &Value) -> bool {
    kind_of(service) == "LoadBalancer"
}

/// A predicate that returns whether a Service uses a given field.
type Uses = fn(&Value) -> bool;

/// The spec fields that depend on the Service's type, each with a predicate for the Services that
/// use it.
static BY_TYPE: &[(&str, Uses)] = &[
    ("ipFamilies", in_cluster),
    ("ipFamilyPolicy", in_cluster),
    ("internalTrafficPolicy", in_cluster),
    ("healthCheckNodePort", wants_health_port),
    ("allocateLoadBalancerNodePorts", has_class),
    ("loadBalancerClass", has_class),
    ("externalTrafficPolicy", is_external),
];

/// Prepares an updated Service: carries over allocated addresses and ports, and drops fields that
/// the new type does not use.
pub(crate) fn prepare_for_update(new: &mut Value, old: &Value) {
    keep_cluster_ips(new, old);
    if wants_ports(new) && wants_ports(old) {
        keep_ports(new, old);
    }
    if wants_health_port(new) && wants_health_port(old) && is_zero(spec(new, "healthCheckNodePort"))
    {
        new["spec"]["healthCheckNodePort"] = spec(old, "healthCheckNodePort").clone();
    }
    drop_unused_fields(new, old);
}

/// Keeps `clusterIP` and `clusterIPs` in sync, for clients that set only one of the two fields or
/// neither.
fn keep_cluster_ips(new: &mut Value, old: &Value) {
    let keeps_addresses = in_cluster(new) && in_cluster(old);
    if keeps_addresses && is_empty(spec(new, "clusterIP")) {
        set(new, "clusterIP", spec(old, "clusterIP").clone());
    }
    let is_same = text(new, "spec.clusterIP") == text(old, "spec.clusterIP");
    if (keeps_addresses || is_same) && items(new, "spec.clusterIPs").is_empty() {
        set(new, "clusterIPs", spec(old, "clusterIPs").clone());
    }
    if items(new, "spec.clusterIPs") != items(old, "spec.clusterIPs") {
        return;
    }
    if is_empty(spec(new, "clusterIP")) || (is_same && !in_cluster(new)) {
        set(new, "clusterIP", Value::Null);
        set(new, "clusterIPs", Value::Null);
    } else if !is_same {
        set(new, "clusterIPs", json!([spec(new, "clusterIP")]));
    }
}

fn drop_unused_fields(new: &mut Value, old: &Value) {
    // Ports may be added, removed or changed together with the type, as long as no new node port is
    // requested.
    let had = node_ports(old);
    let no_new_ports = node_ports(new).is_subset(&had);
    if may_have_ports(old) && !may_have_ports(new) && no_new_ports {
        for port in ports_mut(new) {
            if let Some(port) = port.as_object_mut() {
                port.remove("nodePort");
            }
        }
    }
    let useless: Vec<&str> = BY_TYPE
        .iter()
        .filter(|(field, used)| used(old) && !used(new) && spec(new, field) == spec(old, field))
        .map(|(field, _)| *field)
        .collect();
    for field in useless {
        set(new, field, Value::Null);
    }
}

fn ports_mut(service: &mut Value) -> impl Iterator<Item = &mut Value> {
    service.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten()
}

fn node_ports(service: &Value) -> HashSet<u64> {
    let ports = spec(service, "ports").as_array().into_iter().flatten();
    ports.filter_map(|port| port["nodePort"].as_u64()).filter(|number| *number != 0).collect()
}

/// Gives each port without a `nodePort` the node port that the old port of the same name had.
fn keep_ports(new: &mut Value, old: &Value) {
    let last_first = spec(old, "ports").as_array().into_iter().flatten().rev();
    let before: HashMap<&Value, Option<u64>> =
        last_first.map(|port| (&port["name"], port["nodePort"].as_u64())).collect();
    let taken = node_ports(new);
    for port in ports_mut(new) {
        if !is_zero(&port["nodePort"]) {
            continue;
        }
        let number = before.get(&port["name"]).copied().flatten();
        if let Some(number) = number.filter(|number| *number != 0 && !taken.contains(number)) {
            port["nodePort"] = Value::from(number);
        }
    }
}

fn is_empty(value: &Value) -> bool {
    value.as_str().unwrap_or_default().is_empty()
}

fn is_zero(value: &Value) -> bool {
    value.as_i64().unwrap_or(0) == 0
}

fn set(service: &mut Value, field: &str, value: Value) {
    let Some(spec) = service.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if value.is_null() {
        spec.remove(field);
    } else {
        spec.insert(field.to_owned(), value);
    }
}
