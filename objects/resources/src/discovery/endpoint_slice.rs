//! EndpointSlice: a subset of the backend addresses of a Service.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{SHOWN_MAX, at, items, present_or, scalar_or, text, texts, with_more};
use api_base::validation::at::At;
use api_base::validation::edit::{each, fill};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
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

fn slice_default(slice: &mut Value) {
    each(slice, "ports", |port| {
        fill(port, "name", "");
        fill(port, "protocol", "TCP");
    });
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
    if ports.len() > 100 {
        return ports.too_many(errors, 100);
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
        validate_hints(&endpoint.at("hints.forNodes"), formats::dns_subdomain, errors);
        if addresses.is_empty() {
            addresses.required(errors, "");
        } else if addresses.len() > 100 {
            addresses.too_many(errors, 100);
        }
    }
}

/// Validates an endpoint's hints.
fn validate_hints(list: &At, rule: Format, errors: &mut FieldErrors) {
    const HINTS_MAX: usize = 8;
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
    if kind == "FQDN" {
        for fault in formats::dns_subdomain(address.text()) {
            address.invalid_as(errors, address.text(), fault);
        }
        return;
    }
    match (ip::parse(address.text()), kind) {
        (None, "IPv4" | "IPv6") => ip::legacy(address, errors),
        (Some(number), "IPv4" | "IPv6") => {
            if number.is_ipv4() != (kind == "IPv4") {
                let message = format!("must be an {kind} address");
                list.with(address.value).invalid(errors, message);
            }
            ip::canonical(address, errors);
            ip::usable(address, errors);
        }
        _ => {}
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
