//! EndpointSlice: a subset of the backend addresses of a Service.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{SHOWN_MAX, at, items, present_or, scalar_or, text, texts, with_more};
use api_base::validation::at::At;
use api_base::validation::edit::{self, each, fill};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::add_warnings;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats::{self, Format};

use crate::core::endpoints::PROTOCOLS;

/// The defaults, validation, storage rules and table columns of EndpointSlice.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: slice_default,
        prepare_create: |slice| drop_topology(slice, &Value::Null),
        prepare_update: drop_topology,
        warnings,
        create: |object, errors| validate_slice(object, None, errors),
        update: |new, old, errors| {
            validate_slice(new, Some(old), errors);
            checks::immutable_without_value(&new.at("addressType"), &old.at("addressType"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { generation: Generation::ContentOrLabels, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("discovery.k8s.io", "EndpointSlice")
};

const HINTS_MAX: usize = 8;

fn slice_default(slice: &mut Value) {
    each(slice, "ports", |port| {
        fill(port, "name", "");
        fill(port, "protocol", "TCP");
    });
}

/// Removes `deprecatedTopology` from changed endpoints, because only `v1beta1` could write that
/// field. A node that the old slice named there moves to `nodeName`.
fn drop_topology(new: &mut Value, old: &Value) {
    fn node_in_topology(endpoint: &Value) -> Option<&str> {
        endpoint["deprecatedTopology"]["kubernetes.io/hostname"].as_str()
    }
    if new.get("endpoints") == old.get("endpoints") {
        return;
    }
    let nodes: HashSet<&str> =
        items(old, "endpoints").iter().filter_map(node_in_topology).collect();
    each(new, "endpoints", |endpoint| {
        let node = node_in_topology(endpoint).and_then(|node| nodes.get(node));
        if let Some(node) = node.filter(|node| formats::dns_subdomain(node).is_empty()) {
            fill(endpoint, "nodeName", *node);
        }
        edit::remove(endpoint, "deprecatedTopology");
    });
}

fn warnings(slice: &Value, old: Option<&Value>) -> Vec<String> {
    const CONTROLLERS: [&str; 2] =
        ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
    let (slice, mut warnings) = (At::root(slice), Vec::new());
    if old.is_none() && slice.text_of("addressType") == "FQDN" {
        warnings.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
    }
    let manager = slice.at("metadata.labels").key("endpointslice.kubernetes.io/managed-by").text();
    if !CONTROLLERS.contains(&manager) {
        for endpoint in slice.at("endpoints").items() {
            let addresses = endpoint.at("addresses");
            add_warnings(&mut warnings, addresses.items().filter_map(|it| ip::warning(&it)));
        }
    }
    warnings
}

fn validate_slice(slice: &At, old: Option<&At>, errors: &mut FieldErrors) {
    const TYPES: [&str; 3] = ["FQDN", "IPv4", "IPv6"];
    let kind = slice.at("addressType");
    validate_slice_ports(&slice.at("ports"), errors);
    let endpoints = slice.at("endpoints");
    if old.is_none_or(|old| old.at("endpoints").value != endpoints.value) {
        validate_slice_endpoints(&endpoints, kind.text(), errors);
    }
    checks::required_one_of(&kind, errors, &TYPES);
}

fn validate_slice_ports(ports: &At, errors: &mut FieldErrors) {
    const PORTS_MAX: usize = 20_000;
    if ports.len() > PORTS_MAX {
        return ports.too_many(errors, PORTS_MAX);
    }
    let mut names = HashSet::new();
    for port in ports.items() {
        let name = port.at("name");
        checks::optional_format(&name, errors, formats::dns_label);
        if !names.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        checks::one_of(&port.at("protocol"), errors, &PROTOCOLS);
        if port.has("appProtocol") {
            checks::format(&port.at("appProtocol"), errors, formats::qualified_name);
        }
    }
}

fn validate_slice_endpoints(endpoints: &At, kind: &str, errors: &mut FieldErrors) {
    if endpoints.len() > 1000 {
        return endpoints.too_many(errors, 1000);
    }
    for endpoint in endpoints.items() {
        let addresses = endpoint.at("addresses");
        for address in addresses.items() {
            validate_slice_address(&addresses, &address, kind, errors);
        }
        if endpoint.has("nodeName") {
            checks::format(&endpoint.at("nodeName"), errors, formats::dns_subdomain);
        }
        checks::labels(&endpoint.at("deprecatedTopology"), errors);
        if endpoint.has("hostname") {
            checks::format(&endpoint.at("hostname"), errors, formats::dns_label);
        }
        validate_hints(&endpoint.at("hints.forZones"), formats::label_value, errors);
        // Compat: too many zones end the validation of all hints.
        if endpoint.at("hints.forZones").len() <= HINTS_MAX {
            validate_hints(&endpoint.at("hints.forNodes"), formats::dns_subdomain, errors);
        }
        if addresses.is_empty() {
            addresses.required(errors, "");
        } else if addresses.len() > 100 {
            addresses.too_many(errors, 100);
        }
    }
}

/// Validates an endpoint's hints.
fn validate_hints(list: &At, rule: Format, errors: &mut FieldErrors) {
    if list.len() > HINTS_MAX {
        return list.too_many(errors, HINTS_MAX);
    }
    let mut names = HashSet::new();
    for hint in list.items() {
        let name = hint.at("name");
        if !names.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        for fault in rule(name.text()) {
            name.invalid_as(errors, name.text(), fault);
        }
    }
}

fn validate_slice_address(list: &At, address: &At, kind: &str, errors: &mut FieldErrors) {
    let is_address = match kind {
        "FQDN" => return validate_domain_name(address, errors),
        "IPv4" => ip::unambiguous(address, errors),
        "IPv6" => ip::unambiguous_and_canonical(address, errors),
        _ => false,
    };
    if is_address {
        if address.text().contains(':') != (kind == "IPv6") {
            list.with(address.value).invalid(errors, format!("must be an {kind} address"));
        }
        ip::usable(address, errors);
    }
}

fn validate_domain_name(at: &At, errors: &mut FieldErrors) {
    if !checks::required(at, errors) {
        return;
    }
    let name = at.text().strip_suffix('.').unwrap_or(at.text());
    let faults = formats::dns_subdomain(name);
    if !faults.is_empty() {
        return at.invalid_as(errors, name, faults.join(","));
    }
    if !name.contains('.') {
        let message = "should be a domain with at least two segments separated by dots";
        return at.invalid_as(errors, name, message);
    }
    let mut labels = name.split('.').map(|label| (label, formats::dns_label(label)));
    if let Some((label, faults)) = labels.find(|(_, faults)| !faults.is_empty()) {
        at.invalid_as(errors, label, faults.join(","));
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("AddressType", "The type of the addresses.", |object, _| {
        json!(text(object, "addressType"))
    }),
    Column::string("Ports", "The ports of the endpoints.", |object, _| {
        let port = |port: &Value| scalar_or(at(port, "port"), present_or(port, "name", "*"));
        let ports: Vec<_> = items(object, "ports").iter().map(port).collect();
        json!(or_unset(with_more(&ports, SHOWN_MAX, ",")))
    }),
    Column::string("Endpoints", "The endpoint addresses.", |object, _| {
        let endpoints = items(object, "endpoints").iter();
        let addresses = endpoints.flat_map(|endpoint| texts(endpoint, "addresses"));
        let addresses: Vec<_> = addresses.map(str::to_owned).collect();
        json!(or_unset(with_more(&addresses, SHOWN_MAX, ",")))
    }),
    AGE,
]);

fn or_unset(text: String) -> String {
    if text.is_empty() { "<unset>".to_owned() } else { text }
}
