//! NetworkPolicy: controls which pods may communicate with each other.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::selector;
use api_base::validation::at::At;
use api_base::validation::edit::{each, ensure_object, fill, is_zero, set};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::add_warnings;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;

/// The defaults, validation, storage rules and table columns of NetworkPolicy.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_policy,
        warnings,
        create: |policy, errors| validate_policy(&policy.at("spec"), &HashSet::new(), errors),
        update: |new, old, errors| {
            let mut known = HashSet::new();
            each_network(&old.at("spec"), |network| _ = known.insert(network.text()));
            validate_policy(&new.at("spec"), &known, errors);
        },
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

/// Visits each `ipBlock` of a policy.
fn each_block<'v>(spec: &At<'_, 'v>, mut visit: impl FnMut(&At<'_, 'v>)) {
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for rule in spec.at(direction).items() {
            for peer in rule.at(peers).items().filter(|peer| peer.has("ipBlock")) {
                visit(&peer.at("ipBlock"));
            }
        }
    }
}

/// Visits each CIDR of a policy, including the exceptions.
fn each_network<'v>(spec: &At<'_, 'v>, mut visit: impl FnMut(&At<'_, 'v>)) {
    each_block(spec, |block| {
        visit(&block.at("cidr"));
        block.at("except").items().for_each(|except| visit(&except));
    });
}

fn warnings(policy: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    each_network(&At::root(policy).at("spec"), |network| {
        add_warnings(&mut warnings, ip::network_warnings(network))
    });
    warnings
}

/// Validates a policy. The CIDRs in `known` were stored earlier, and stay valid.
fn validate_policy(spec: &At, known: &HashSet<&str>, errors: &mut FieldErrors) {
    checks::label_selector(&spec.at("podSelector"), errors);
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        for rule in spec.at(direction).items() {
            for port in rule.at("ports").items() {
                validate_policy_port(&port, errors);
            }
            for peer in rule.at(peers).items() {
                validate_policy_peer(&peer, known, errors);
            }
        }
    }
    let types = spec.at("policyTypes");
    if types.len() > 2 {
        types.invalid(errors, "may not specify more than two policyTypes");
    } else {
        for kind in types.items() {
            checks::one_of(&kind, errors, &["Ingress", "Egress"]);
        }
    }
    // Compat: this error is reported after all others.
    each_block(spec, |block| _ = checks::required(&block.at("cidr"), errors));
}

fn validate_policy_port(port: &At, errors: &mut FieldErrors) {
    checks::one_of_if_set(&port.at("protocol"), errors, &["TCP", "UDP", "SCTP"]);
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

fn validate_policy_peer(peer: &At, known: &HashSet<&str>, errors: &mut FieldErrors) {
    let block = peer.at("ipBlock");
    for selector in ["podSelector", "namespaceSelector"] {
        checks::label_selector(&peer.at(selector), errors);
    }
    if !block.at("cidr").is_empty() {
        validate_block(&block, known, errors);
    }
    match (block.is_set(), peer.has("podSelector") || peer.has("namespaceSelector")) {
        (false, false) => peer.required(errors, "must specify a peer"),
        (true, true) => peer.forbidden(errors, "may not specify both ipBlock and another peer"),
        _ => {}
    }
}

fn validate_block(block: &At, known: &HashSet<&str>, errors: &mut FieldErrors) {
    let parse = |network: &At, errors: &mut FieldErrors| {
        if !known.contains(network.text()) {
            ip::unambiguous_network(network, errors);
        }
        ip::parse_network(network.text()).map(ip::unmap_network)
    };
    // Compat: `except` is not validated if `cidr` cannot be parsed.
    let Some(outer) = parse(&block.at("cidr"), errors) else { return };
    for except in block.at("except").items() {
        if parse(&except, errors).is_some_and(|inner| !ip::is_strictly_inside(inner, outer)) {
            except.invalid(errors, "must be a strict subset of `cidr`");
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Pod-Selector", "The pods the policy applies to.", |object, _| {
        json!(selector(object, "spec.podSelector"))
    }),
    AGE,
]);
