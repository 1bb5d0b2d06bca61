//! Validation of a pod's scheduling constraints: affinity, tolerations and topology spread.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

use crate::core::taints;

/// Validates a pod's node affinity, pod affinity and pod anti-affinity.
pub(super) fn validate_affinity(affinity: &At, errors: &mut FieldErrors) {
    let nodes = affinity.at("nodeAffinity");
    let required = nodes.at("requiredDuringSchedulingIgnoredDuringExecution");
    if required.is_set() {
        validate_node_selector(&required, errors);
    }
    let preferred = nodes.at("preferredDuringSchedulingIgnoredDuringExecution");
    for term in preferred.items() {
        validate_weight(&term.at("weight"), errors);
        validate_node_term(&term.at("preference"), false, errors);
    }
    for name in ["podAffinity", "podAntiAffinity"] {
        let pods = affinity.at(name);
        let required = pods.at("requiredDuringSchedulingIgnoredDuringExecution");
        for term in required.items() {
            validate_pod_term(&term, errors);
        }
        let preferred = pods.at("preferredDuringSchedulingIgnoredDuringExecution");
        for term in preferred.items() {
            validate_weight(&term.at("weight"), errors);
            validate_pod_term(&term.at("podAffinityTerm"), errors);
        }
    }
}

fn validate_weight(at: &At, errors: &mut FieldErrors) {
    if !(1..=100).contains(&at.int()) {
        at.invalid_as(errors, at.int(), "must be in the range 1-100");
    }
}

/// Validates a node selector, which matches a node if any of its terms does.
pub(crate) fn validate_node_selector(selector: &At, errors: &mut FieldErrors) {
    let terms = selector.at("nodeSelectorTerms");
    if terms.is_empty() {
        return terms.required(errors, "must have at least one node selector term");
    }
    for term in terms.items() {
        validate_node_term(&term, true, errors);
    }
}

fn validate_node_term(term: &At, check_values: bool, errors: &mut FieldErrors) {
    for requirement in term.at("matchExpressions").items() {
        validate_node_requirement(&requirement, check_values, errors);
    }
    for requirement in term.at("matchFields").items() {
        let (key, operator) = (requirement.at("key"), requirement.at("operator"));
        let values = requirement.at("values");
        match operator.text() {
            "In" | "NotIn" if values.len() != 1 => values.required(
                errors,
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector",
            ),
            "In" | "NotIn" => {}
            text => operator.invalid_as(errors, text, "not a valid selector operator"),
        }
        if key.text() == "metadata.name" {
            for value in values.items() {
                checks::format(&value, errors, formats::dns_subdomain);
            }
        } else {
            key.invalid_as(errors, key.text(), "not a valid field selector key");
        }
    }
}

fn validate_node_requirement(requirement: &At, check_values: bool, errors: &mut FieldErrors) {
    let (values, operator) = (requirement.at("values"), requirement.at("operator"));
    match operator.text() {
        "Gt" | "Lt" if values.len() != 1 => values
            .required(errors, "must be specified single value when `operator` is 'Lt' or 'Gt'"),
        "Gt" | "Lt" => {}
        _ if checks::requirement_values(requirement, errors) => {}
        text => operator.invalid_as(errors, text, "not a valid selector operator"),
    }
    checks::format(&requirement.at("key"), errors, formats::qualified_name);
    for value in values.items().filter(|_| check_values) {
        checks::format(&value, errors, formats::label_value);
    }
}

fn validate_pod_term(term: &At, errors: &mut FieldErrors) {
    checks::label_selector(&term.at("labelSelector"), errors);
    checks::label_selector(&term.at("namespaceSelector"), errors);
    for namespace in term.at("namespaces").items() {
        for fault in formats::dns_label(namespace.text()) {
            term.reported_as("namespace").invalid_as(errors, namespace.text(), fault);
        }
    }
    validate_match_label_keys(term, errors);
    let topology = term.at("topologyKey");
    if topology.is_empty() {
        topology.required(errors, "can not be empty");
    }
    checks::format(&topology, errors, formats::qualified_name);
}

fn validate_match_label_keys(term: &At, errors: &mut FieldErrors) {
    let term = term.of_any_type();
    let (matched, mismatched) = (term.at("matchLabelKeys"), term.at("mismatchLabelKeys"));
    let selector = term.at("labelSelector");
    for keys in [matched, mismatched].iter().filter(|keys| !keys.is_empty()) {
        if selector.is_set() {
            keys.items().for_each(|key| checks::format(&key, errors, formats::qualified_name));
        } else {
            keys.forbidden(errors, "must not be specified when labelSelector is not set");
        }
    }
    if matched.is_empty() {
        return;
    }
    // A new pod's selector has one requirement for each of its keys, so only a second one counts.
    let indexes: HashMap<&str, usize> = matched.items().map(|key| key.text()).zip(0..).collect();
    let mut selected: HashSet<&str> = selector.at("matchLabels").entries().map(|it| it.0).collect();
    for key in selector.at("matchExpressions").items().map(|it| it.text_of("key")) {
        if let (false, Some(index)) = (selected.insert(key), indexes.get(key)) {
            term.index(*index).invalid_as(
                errors,
                key,
                "exists in both matchLabelKeys and labelSelector",
            );
        }
    }
    let excluded: HashSet<&str> = mismatched.items().map(|key| key.text()).collect();
    for key in matched.items().filter(|key| excluded.contains(key.text())) {
        key.invalid(errors, "exists in both matchLabelKeys and mismatchLabelKeys");
    }
}

/// Validates a list of tolerations.
pub(crate) fn validate_tolerations(list: &At, errors: &mut FieldErrors) {
    for toleration in list.items() {
        let (key, operator) = (toleration.at("key"), toleration.at("operator"));
        let (effect, value) = (toleration.at("effect"), toleration.text_of("value"));
        checks::optional_format(&key, errors, formats::qualified_name);
        if key.is_empty() && operator.text() != "Exists" {
            operator.invalid_as(
                errors,
                operator.text(),
                "operator must be Exists when `key` is empty, which means \"match all values and \
                 all keys\"",
            );
        }
        if toleration.has("tolerationSeconds") && effect.text() != "NoExecute" {
            let message = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            effect.invalid_as(errors, effect.text(), message);
        }
        match operator.text() {
            "Equal" | "" => {
                let faults = formats::label_value(value);
                if !faults.is_empty() {
                    operator.invalid_as(errors, value, faults.join(";"));
                }
            }
            "Exists" if value.is_empty() => {}
            "Exists" => operator.invalid_as(
                errors,
                value,
                "value must be empty when `operator` is 'Exists'",
            ),
            "Lt" | "Gt" => operator.not_supported(errors, &["Equal", "Exists", "Lt", "Gt"]),
            _ => operator.not_supported(errors, &["Equal", "Exists"]),
        }
        if !effect.is_empty() {
            taints::validate_effect(&effect, errors);
        }
    }
}

/// Validates a pod's topology spread constraints.
pub(super) fn validate_topology_spread(list: &At, errors: &mut FieldErrors) {
    let pairs = list.items().map(|it| (it.text_of("topologyKey"), it.text_of("whenUnsatisfiable")));
    let last_index: HashMap<_, usize> = pairs.zip(0..).collect();
    for (index, constraint) in list.items().enumerate() {
        let action = constraint.at("whenUnsatisfiable");
        checks::positive(&constraint.at("maxSkew"), errors);
        let topology = constraint.at("topologyKey");
        if topology.is_empty() {
            topology.required(errors, "can not be empty");
        }
        checks::one_of(&action, errors, &["DoNotSchedule", "ScheduleAnyway"]);
        let (key, when) = (topology.text(), action.text());
        if last_index.get(&(key, when)) != Some(&index) {
            let place = constraint.reported_as("{topologyKey, whenUnsatisfiable}");
            place.duplicate_as(errors, format!("{{{key}, {when}}}"));
        }
        let domains = constraint.at("minDomains");
        if domains.is_set() {
            checks::positive(&domains, errors);
            if action.text() != "DoNotSchedule" {
                let message = "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not";
                domains.invalid(errors, format!("{message} {}", action.text()));
            }
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            checks::one_of_if_set(&constraint.at(policy), errors, &["Honor", "Ignore"]);
        }
        validate_match_label_keys(&constraint, errors);
        checks::label_selector(&constraint.at("labelSelector"), errors);
    }
}
