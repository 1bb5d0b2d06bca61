//! NetworkPolicy: controls which pods may communicate with each other.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::selector;
use api_base::validation::at::At;
use api_base::validation::edit::{each, ensure_object, fill, is_zero, set};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;

/// The defaults, validation, storage rules and table columns of NetworkPolicy.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_policy,
        create: |policy, errors| validate_policy(&policy.at("spec"), errors),
        update: |policy, _, errors| validate_policy(&policy.at("spec"), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        counts_empty_parts: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("networking.k8s.io", "NetworkPolicy")
};

fn default_policy(policy: &mut Value) {
    let Some(spec) = ensure_object(policy, "spec") else { return };
    for direction in ["ingress", "egress"] {
        each(spec, direction, |rule| each(rule, "ports", |port| fill(port, "protocol", "TCP")));
    }
    if is_zero(spec.get("policyTypes")) {
        let both = !is_zero(spec.get("egress"));
        let types = if both { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) };
        set(spec, "policyTypes", types);
    }
}

fn validate_policy(spec: &At, errors: &mut FieldErrors) {
    checks::label_selector(&spec.at("podSelector"), errors);
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for rule in spec.at(direction).items() {
            for port in rule.at("ports").items() {
                validate_policy_port(&port, errors);
            }
            for peer in rule.at(peers).items() {
                validate_policy_peer(&peer, errors);
            }
        }
    }
    let types = spec.at("policyTypes");
    if types.len() > 2 {
        return types.invalid(errors, "may not specify more than two policyTypes");
    }
    for kind in types.items() {
        checks::one_of(&kind, errors, &["Ingress", "Egress"]);
    }
    require_cidrs(spec, errors);
}

/// Requires a `cidr` in each `ipBlock`. Compat: this error is reported after all others.
fn require_cidrs(spec: &At, errors: &mut FieldErrors) {
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for rule in spec.at(direction).items() {
            for peer in rule.at(peers).items().filter(|peer| peer.has("ipBlock")) {
                checks::required(&peer.at("ipBlock.cidr"), errors);
            }
        }
    }
}

fn validate_policy_port(port: &At, errors: &mut FieldErrors) {
    checks::optional_one_of(&port.at("protocol"), errors, &["TCP", "UDP", "SCTP"]);
    let (first, last) = (port.at("port"), port.at("endPort"));
    if first.value.is_string() && last.is_set() {
        last.invalid(errors, "may not be specified when `port` is non-numeric");
    }
    if first.is_set() {
        checks::port_number_or_name(&first, errors);
    }
    if !last.is_set() || first.value.is_string() {
        return;
    }
    if !first.is_set() {
        last.invalid(errors, "may not be specified when `port` is not specified");
    } else {
        if last.int() < first.int() {
            last.invalid(errors, "must be greater than or equal to `port`");
        }
        checks::port_number(&last, errors);
    }
}

fn validate_policy_peer(peer: &At, errors: &mut FieldErrors) {
    let block = peer.at("ipBlock");
    for selector in ["podSelector", "namespaceSelector"] {
        checks::label_selector(&peer.at(selector), errors);
    }
    let selectors = peer.has("podSelector") || peer.has("namespaceSelector");
    if block.is_set() {
        let network = block.at("cidr");
        if !network.is_empty() {
            ip::network(&network, errors);
        }
        // Compat: `except` is not validated if `cidr` is invalid.
        let is_network = ip::parse_network(network.text()).is_some();
        for except in block.at("except").items().filter(|_| is_network) {
            ip::network(&except, errors);
            let inside = match (ip::parse_network(network.text()), ip::parse_network(except.text()))
            {
                (Some(outer), Some(inner)) => ip::is_strictly_inside(inner, outer),
                _ => true,
            };
            if !inside {
                except.invalid(errors, "must be a strict subset of `cidr`");
            }
        }
    }
    match (block.is_set(), selectors) {
        (false, false) => peer.required(errors, "must specify a peer"),
        (true, true) => peer.forbidden(errors, "may not specify both ipBlock and another peer"),
        _ => {}
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Pod-Selector", "The pods the policy applies to.", |object, _| {
        json!(selector(object, "spec.podSelector"))
    }),
    AGE,
]);
