//! Validation of the resource requests and limits of containers and pods.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;
use values::quantity::Amount;

use super::pod_resources;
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
    let (mut seen, mut names) = (HashSet::new(), HashSet::new());
    for claim in at.at("claims").items() {
        let name = claim.at("name");
        if name.is_empty() {
            claim.required(errors, "");
            continue;
        }
        let request = claim.at("request");
        // A reference to a whole claim overlaps with every other reference to that claim.
        let is_named_again = !names.insert(name.text());
        if seen.contains(&(name.text(), "")) || (request.is_empty() && is_named_again) {
            claim.duplicate_as(errors, name.text());
        } else {
            checks::optional_format(&request, errors, formats::dns_label);
        }
        if !seen.insert((name.text(), request.text())) && !request.is_empty() {
            claim.duplicate_as(errors, format!("{}/{}", name.text(), request.text()));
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
pub(super) fn validate_pod_resources(spec: &At, claims: &HashSet<&str>, errors: &mut FieldErrors) {
    let at = &spec.at("resources");
    if !at.is_set() {
        return;
    }
    if spec.text_of("os.name") == "windows" {
        return at.forbidden(errors, "may not be set for a windows pod");
    }
    if !at.at("claims").is_empty() {
        let message = "claims may not be set for Resources at pod-level";
        at.at("claims").forbidden(errors, message);
    }
    validate_requirements(at, validate_pod_resource_name, errors);
    validate_claims(at, claims, errors);
    pod_resources::validate_totals(spec, errors);
}

/// Validates the pod overhead, which is the resources that a pod uses in addition to its
/// containers.
pub(crate) fn validate_overhead(at: &At, errors: &mut FieldErrors) {
    // Compat: errors in the overhead are reported under `limits`.
    if at.is_set() {
        let requirements = serde_json::json!({"limits": at.value});
        validate_requirements(
            &at.with(&requirements),
            amounts::validate_container_resource_name,
            errors,
        );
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
        validate_quantity(name, &limit, errors);
    }
    for (name, request) in requests.entries() {
        check_name(name, &request, errors);
        validate_quantity(name, &request, errors);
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

/// Validates a request or limit. An amount of huge pages must be a multiple of their size.
fn validate_quantity(name: &str, at: &At, errors: &mut FieldErrors) {
    amounts::validate_resource_quantity(name, at, errors);
    let Some(size) = name.strip_prefix("hugepages-") else { return };
    let size = Amount::parse(size).ok().filter(|size| size.is_whole() && *size > Amount::ZERO);
    let bytes = |amount: Amount| amount.thousandths().unsigned_abs().div_ceil(1000);
    let amount = Amount::from_json(at.value).map_or(0, bytes);
    if size.is_none_or(|size| !amount.is_multiple_of(bytes(size))) {
        let text = amounts::format_quantity(at.value);
        at.invalid_as(
            errors,
            text.as_str(),
            format!("{text} is not positive integer multiple of {name}"),
        );
    }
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
