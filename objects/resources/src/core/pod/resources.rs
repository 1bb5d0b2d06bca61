//! Validation of the resource requests and limits of containers and pods.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;
use values::quantity::Amount;

use crate::core::amounts;

/// Validates the resources of a container.
pub(super) fn validate_container_resources(
    at: &At,
    claims: &HashSet<&str>,
    errors: &mut FieldErrors,
) {
    validate_requirements(at, amounts::validate_container_resource_name, errors);
    self::validate_claims(at, claims, errors);
}

fn validate_claims(at: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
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
            let formatted = [name.text(), request.text()].join("/");
            claim.duplicate_as(errors, formatted.trim_end_matches('/'));
        }
        if !claims.contains(name.text()) && !errors.is_full() {
            let message = if claims.is_empty() {
                "must be one of the names in pod.spec.resourceClaims which is empty".to_owned()
            } else {
                let mut known: Vec<&str> = claims.iter().copied().collect();
                known.sort_unstable();
                format!("must be one of the names in pod.spec.resourceClaims: {}", known.join(", "))
            };
            claim.not_found_as(errors, name.text(), message);
        }
    }
}

/// Validates the pod-level resources.
pub(super) fn validate_pod_resources(at: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
    if !at.is_set() {
        return;
    }
    if !at.at("claims").is_empty() {
        let message = "claims may not be set for Resources at pod-level";
        at.at("claims").forbidden(errors, message);
    }
    validate_requirements(at, validate_pod_resource_name, errors);
    self::validate_claims(at, claims, errors);
}

/// Validates the pod overhead, which is the resources that a pod uses in addition to its
/// containers.
pub(super) fn validate_overhead(at: &At, errors: &mut FieldErrors) {
    // Compat: errors in the overhead are reported under `limits`.
    let reported_path = at.reported_as("limits");
    for (name, amount) in reported_path.with(at.value).entries() {
        amounts::validate_container_resource_name(name, &amount, errors);
        amounts::validate_resource_quantity(name, &amount, errors);
    }
}

fn validate_pod_resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    let known = errors.len();
    amounts::validate_resource_name(name, at, errors);
    let is_valid_name = errors.len() == known;
    if is_valid_name && !matches!(name, "cpu" | "memory") && !name.starts_with("hugepages-") {
        at.with(&schema::Value::from(name)).not_supported(errors, &["cpu", "hugepages-", "memory"]);
    }
}

fn validate_requirements(
    at: &At,
    check_name: fn(&str, &At, &mut FieldErrors),
    errors: &mut FieldErrors,
) {
    let (limits, requests) = (at.at("limits"), at.at("requests"));
    for (name, limit) in limits.entries() {
        check_name(name, &limit, errors);
        amounts::validate_resource_quantity(name, &limit, errors);
    }
    for (name, request) in requests.entries() {
        check_name(name, &request, errors);
        amounts::validate_resource_quantity(name, &request, errors);
        let limit = limits.key(name);
        let over = Amount::from_json(request.value) > Amount::from_json(limit.value);
        let equal = Amount::from_json(request.value) == Amount::from_json(limit.value);
        let relation = match (limit.is_set(), amounts::can_be_overcommitted(name)) {
            (true, false) if !equal => "equal to",
            (true, true) if over => "less than or equal to",
            (false, false) => {
                limits.required(errors, "Limit must be set for non overcommitable resources");
                continue;
            }
            _ => continue,
        };
        let message =
            format!("must be {relation} {name} limit of {}", amounts::format_quantity(limit.value));
        requests.invalid_as(errors, amounts::format_quantity(request.value), message);
    }
    validate_huge_pages(at, errors);
}

fn validate_huge_pages(at: &At, errors: &mut FieldErrors) {
    let (limits, requests) = (at.at("limits"), at.at("requests"));
    let any = |test: fn(&str) -> bool| {
        limits.entries().chain(requests.entries()).any(|(name, _)| test(name))
    };
    if any(|name| name.starts_with("hugepages-")) && !any(|name| matches!(name, "cpu" | "memory")) {
        at.forbidden(errors, "HugePages require cpu or memory");
    }
}
