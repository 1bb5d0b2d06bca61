//! Converts old API versions whose fields were later renamed or moved.

use api_base::validation::edit::{each, fill, is_zero, remove, set, with};
use schema::Value;
use serde_json::{Map, json};

use super::{rename, take};

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) fn endpoint_slice(slice: &mut Value) {
    each(slice, "endpoints", |endpoint| {
        let Some(mut topology) = take(endpoint, "topology") else { return };
        if let Some(zone) = take(&mut topology, ZONE) {
            set(endpoint, "zone", zone);
        }
        if topology[HOSTNAME] == endpoint["nodeName"] {
            remove(&mut topology, HOSTNAME);
        }
        set(endpoint, "deprecatedTopology", topology);
    });
}

pub(super) fn ingress(ingress: &mut Value) {
    with(ingress, "spec", |spec| {
        with(spec, "backend", backend);
        rename(spec, "backend", "defaultBackend");
    });
    each(ingress, "spec.rules", |rule| {
        each(rule, "http.paths", |path| {
            fill(path, "pathType", "ImplementationSpecific");
            with(path, "backend", backend);
        });
    });
}

fn backend(backend: &mut Value) {
    let name = take(backend, "serviceName");
    let port = take(backend, "servicePort").filter(|port| *port != 0);
    if name.is_some() || port.is_some() {
        let field = if port.as_ref().is_some_and(Value::is_string) { "name" } else { "number" };
        set(backend, "service", json!({"name": name, "port": {field: port}}));
    }
}

pub(super) fn runtime_class(class: &mut Value) {
    lift(class, "spec");
    rename(class, "runtimeHandler", "handler");
}

pub(super) fn claim(claim: &mut Value) {
    each(claim, "spec.devices.requests", |request| {
        let Value::Object(fields) = request else { return };
        let (mut own, mut exactly) = (Map::new(), Map::new());
        for (name, value) in std::mem::take(fields) {
            if name == "name" || name == "firstAvailable" {
                own.insert(name, value);
            } else if value.is_boolean() || !is_zero(Some(&value)) {
                exactly.insert(name, value);
            }
        }
        if !exactly.is_empty() {
            own.insert("exactly".to_owned(), exactly.into());
        }
        *fields = own;
    });
}

pub(super) fn claim_template(template: &mut Value) {
    with(template, "spec", claim);
}

pub(super) fn resource_slice(slice: &mut Value) {
    each(slice, "spec.devices", |device| lift(device, "basic"));
}

/// Moves the members of a nested object up into its parent, and removes the nested object.
fn lift(object: &mut Value, field: &str) {
    if let Some(Value::Object(members)) = take(object, field) {
        members.into_iter().for_each(|(name, value)| set(object, &name, value));
    }
}
