//! What a service keeps when it is replaced, by its old and new type.
//!
//! Invariants: an allocated value is kept while the type needs it and the client does not ask for
//! another; a value that the new type does not need is dropped, unless the client changes it, which
//! validation then refuses.
//!
//! *Source*: the service strategy and storage of kube-apiserver 1.37.0.

use std::collections::{HashMap, HashSet};

use schema::Value;
use serde_json::json;

fn spec<'a>(service: &'a Value, field: &str) -> &'a Value {
    &service["spec"][field]
}

pub(crate) fn kind_of(service: &Value) -> &str {
    spec(service, "type").as_str().unwrap_or("ClusterIP")
}

/// Whether the service has an address of the cluster, if only `None`.
fn in_cluster(service: &Value) -> bool {
    kind_of(service) != "ExternalName"
}

/// Whether it has one that is given.
pub(crate) fn wants_address(service: &Value) -> bool {
    in_cluster(service) && *spec(service, "clusterIP") != "None"
}

/// Whether its ports are to be open on every node.
pub(crate) fn wants_ports(service: &Value) -> bool {
    match kind_of(service) {
        "NodePort" => true,
        "LoadBalancer" => *spec(service, "allocateLoadBalancerNodePorts") != false,
        _ => false,
    }
}

/// Whether its ports may be open on every node.
fn may_have_ports(service: &Value) -> bool {
    matches!(kind_of(service), "NodePort" | "LoadBalancer")
}

/// Whether nodes report to the load balancer, on a separate port, that they have endpoints.
pub(crate) fn wants_health_port(service: &Value) -> bool {
    kind_of(service) == "LoadBalancer" && *spec(service, "externalTrafficPolicy") == "Local"
}

fn is_external(service: &Value) -> bool {
    may_have_ports(service)
        || spec(service, "externalIPs").as_array().is_some_and(|list| !list.is_empty())
}

fn has_class(service: &Value) -> bool {
    kind_of(service) == "LoadBalancer"
}

/// Whether a service has a use for a field.
type Uses = fn(&Value) -> bool;

/// Fields of the spec, and the services that use them.
static BY_TYPE: &[(&str, Uses)] = &[
    ("clusterIP", in_cluster),
    ("clusterIPs", in_cluster),
    ("ipFamilies", in_cluster),
    ("ipFamilyPolicy", in_cluster),
    ("internalTrafficPolicy", in_cluster),
    ("healthCheckNodePort", wants_health_port),
    ("allocateLoadBalancerNodePorts", has_class),
    ("loadBalancerClass", has_class),
    ("externalTrafficPolicy", is_external),
];

/// Brings a service that replaces another into shape.
pub(crate) fn follow(new: &mut Value, old: &Value) {
    primary_leads(new, old);
    if wants_address(new) && wants_address(old) && is_empty(spec(new, "clusterIP")) {
        for field in ["clusterIP", "clusterIPs"] {
            new["spec"][field] = spec(old, field).clone();
        }
    }
    if wants_ports(new) && wants_ports(old) {
        keep_ports(new, old);
    }
    if wants_health_port(new) && wants_health_port(old) && is_zero(spec(new, "healthCheckNodePort"))
    {
        new["spec"]["healthCheckNodePort"] = spec(old, "healthCheckNodePort").clone();
    }
    drop_useless(new, old);
}

/// Says which families of addresses a service has: one is what the range has, but one without an
/// address and without pods of its own may have any.
pub(crate) fn describe_families(service: &mut Value) {
    if !in_cluster(service) || !spec(service, "ipFamilies").is_null() {
        return;
    }
    let given = spec(service, "clusterIP").as_str().unwrap_or_default();
    if given.contains(':') {
        // The check of the addresses says that there is no such family.
        return;
    }
    let headless = given == "None";
    let selects = spec(service, "selector").as_object().is_some_and(|map| !map.is_empty());
    let policy = spec(service, "ipFamilyPolicy").clone();
    let (families, default) = match headless && !selects && policy.is_null() {
        true => (json!(["IPv4", "IPv6"]), json!("RequireDualStack")),
        false => (json!(["IPv4"]), json!("SingleStack")),
    };
    set(service, "ipFamilies", families);
    if policy.is_null() {
        set(service, "ipFamilyPolicy", default);
    }
}

/// A service that is new: the first of its addresses is the one that is asked for by name.
pub(crate) fn begin(new: &mut Value) {
    if !is_empty(spec(new, "clusterIP")) && spec(new, "clusterIPs").is_null() {
        new["spec"]["clusterIPs"] = json!([spec(new, "clusterIP")]);
    }
}

/// A change of the first address alone means the list too.
fn primary_leads(new: &mut Value, old: &Value) {
    let same_list = spec(new, "clusterIPs") == spec(old, "clusterIPs");
    if spec(new, "clusterIP") == spec(old, "clusterIP") || !same_list {
        return begin(new);
    }
    let list = match spec(new, "clusterIP") {
        one if is_empty(one) => Value::Null,
        one => json!([one]),
    };
    set(new, "clusterIPs", list);
}

fn drop_useless(new: &mut Value, old: &Value) {
    // Ports may come, go and change along with the type, as long as no new number is asked for.
    let had = node_ports(old);
    let asks_for_none = node_ports(new).is_subset(&had);
    if may_have_ports(old) && !may_have_ports(new) && asks_for_none {
        for port in new["spec"]["ports"].as_array_mut().into_iter().flatten() {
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

fn node_ports(service: &Value) -> HashSet<u64> {
    let ports = spec(service, "ports").as_array().into_iter().flatten();
    ports.filter_map(|port| port["nodePort"].as_u64()).filter(|number| *number != 0).collect()
}

/// Ports that ask for no number keep the one that the port of their name had.
fn keep_ports(new: &mut Value, old: &Value) {
    let last_first = spec(old, "ports").as_array().into_iter().flatten().rev();
    let before: HashMap<&Value, Option<u64>> =
        last_first.map(|port| (&port["name"], port["nodePort"].as_u64())).collect();
    let taken = node_ports(new);
    for port in new["spec"]["ports"].as_array_mut().into_iter().flatten() {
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
    value.as_u64().unwrap_or(0) == 0
}

fn set(service: &mut Value, field: &str, value: Value) {
    let Some(spec) = service["spec"].as_object_mut() else { return };
    if value.is_null() {
        spec.remove(field);
    } else {
        spec.insert(field.to_owned(), value);
    }
}
