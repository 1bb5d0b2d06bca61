//! Validation of the resource requests and limits of containers and pods.

use std::collections::HashSet;

use values::formats;
use values::quantity::Amount;

use crate::resources::core::amounts;
use crate::status::FieldErrors;
use crate::validation::at::At;
use crate::validation::checks;

/// Validates the resources of a container.
pub(super) fn of_container(at: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
    requirements(at, amounts::container_resource_name, errors);
    self::claims(at, claims, errors);
}

fn claims(at: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for claim in at.at("claims").items() {
        let name = claim.at("name");
        if name.is_empty() {
            claim.required(errors, "");
            continue;
        }
        let request = claim.at("request");
        checks::optional_format(&request, errors, formats::dns_label);
        if !seen.insert((name.text(), request.text())) {
            let shown = [name.text(), request.text()].join("/");
            claim.duplicate_as(errors, shown.trim_end_matches('/'));
        }
        if !claims.contains(name.text()) && !errors.is_full() {
            let words = if claims.is_empty() {
                "must be one of the names in pod.spec.resourceClaims which is empty".to_owned()
            } else {
                let mut known: Vec<&str> = claims.iter().copied().collect();
                known.sort_unstable();
                format!("must be one of the names in pod.spec.resourceClaims: {}", known.join(", "))
            };
            claim.not_found_as(errors, name.text(), words);
        }
    }
}

/// Validates the pod-level resources.
pub(super) fn of_pod(at: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
    if !at.is_set() {
        return;
    }
    if !at.at("claims").is_empty() {
        let words = "claims may not be set for Resources at pod-level";
        at.at("claims").forbidden(errors, words);
    }
    requirements(at, pod_resource_name, errors);
    self::claims(at, claims, errors);
}

/// Validates the pod overhead, which is the resources that a pod uses in addition to its
/// containers.
pub(super) fn overhead(at: &At, errors: &mut FieldErrors) {
    // Compat: errors in the overhead are reported under `limits`.
    let place = at.reported_as("limits");
    for (name, amount) in place.with(at.value).entries() {
        amounts::container_resource_name(name, &amount, errors);
        amounts::resource_quantity(name, &amount, errors);
    }
}

fn pod_resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    let known = errors.len();
    amounts::resource_name(name, at, errors);
    let is_named_well = errors.len() == known;
    if is_named_well && !matches!(name, "cpu" | "memory") && !name.starts_with("hugepages-") {
        at.with(&schema::Value::from(name)).not_supported(errors, &["cpu", "hugepages-", "memory"]);
    }
}

fn requirements(at: &At, check_name: fn(&str, &At, &mut FieldErrors), errors: &mut FieldErrors) {
    let (limits, requests) = (at.at("limits"), at.at("requests"));
    for (name, limit) in limits.entries() {
        check_name(name, &limit, errors);
        amounts::resource_quantity(name, &limit, errors);
    }
    for (name, request) in requests.entries() {
        check_name(name, &request, errors);
        amounts::resource_quantity(name, &request, errors);
        let limit = limits.key(name);
        let over = Amount::of_json(request.value) > Amount::of_json(limit.value);
        let equal = Amount::of_json(request.value) == Amount::of_json(limit.value);
        let relation = match (limit.is_set(), amounts::can_be_overcommitted(name)) {
            (true, false) if !equal => "equal to",
            (true, true) if over => "less than or equal to",
            (false, false) => {
                limits.required(errors, "Limit must be set for non overcommitable resources");
                continue;
            }
            _ => continue,
        };
        let words = format!("must be {relation} {name} limit of {}", amounts::shown(limit.value));
        requests.invalid_as(errors, amounts::shown(request.value), words);
    }
    huge_pages_come_with_others(at, errors);
}

fn huge_pages_come_with_others(at: &At, errors: &mut FieldErrors) {
    let (limits, requests) = (at.at("limits"), at.at("requests"));
    let any = |test: fn(&str) -> bool| {
        limits.entries().chain(requests.entries()).any(|(name, _)| test(name))
    };
    if any(|name| name.starts_with("hugepages-")) && !any(|name| matches!(name, "cpu" | "memory")) {
        at.forbidden(errors, "HugePages require cpu or memory");
    }
}
