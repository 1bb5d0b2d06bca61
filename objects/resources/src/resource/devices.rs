//! Defaults and validation for the device requests in ResourceClaims, their templates and
//! DeviceClasses.
//!
//! CEL expressions are not compiled.

use std::collections::{HashMap, HashSet};

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{each, fill, fill_zero, text, with};
use schema::Value;
use values::formats;

/// The maximum number of entries in a list. *Source*: the limits of the Kubernetes API.
const LIST_MAX: usize = 32;
const ALTERNATIVES_MAX: usize = 8;
const ID_BYTES_MAX: usize = 32;

/// Defaults the allocation mode and device count of each request.
pub(super) fn default_claim(spec: &mut Value) {
    let count = |request: &mut Value| {
        fill(request, "allocationMode", "ExactCount");
        if text(request, "allocationMode") == "ExactCount" {
            fill_zero(request, "count", 1);
        }
    };
    each(spec, "devices.requests", |request| {
        with(request, "exactly", count);
        each(request, "firstAvailable", count);
    });
}

/// The names of a claim's requests, each with the names of its `firstAvailable` subrequests.
struct Names<'v>(HashMap<&'v str, HashSet<&'v str>>);

impl<'v> Names<'v> {
    fn of(requests: &At<'_, 'v>) -> Self {
        let name = |request: At<'_, 'v>| {
            let alternatives = request.at("firstAvailable");
            let alternatives = alternatives.items().map(|it| it.at("name").text()).collect();
            (request.at("name").text(), alternatives)
        };
        Self(requests.items().map(name).collect())
    }

    fn has(&self, name: &str) -> bool {
        match name.split_once('/') {
            None => self.0.contains_key(name),
            Some((request, one)) => self.0.get(request).is_some_and(|all| all.contains(one)),
        }
    }
}

/// Validates the device requests, constraints and configuration in a claim's spec.
pub(super) fn validate_claim(spec: &At, errors: &mut FieldErrors) {
    let devices = spec.at("devices");
    let requests = devices.at("requests");
    let names = Names::of(&requests);
    if check_max_items(&requests, LIST_MAX, errors) {
        requests.items().for_each(|request| validate_request(&request, errors));
        validate_unique_names(&requests, errors);
    }
    let constraints = devices.at("constraints");
    if check_max_items(&constraints, LIST_MAX, errors) {
        for constraint in constraints.items() {
            validate_references(&constraint.at("requests"), &names, errors);
            validate_constraint(&constraint, errors);
        }
    }
    let configs = devices.at("config");
    if check_max_items(&configs, LIST_MAX, errors) {
        for config in configs.items() {
            validate_references(&config.at("requests"), &names, errors);
            validate_config(&config, errors);
        }
    }
}

/// Returns whether a list has at most `most` items, and reports an error if it has more.
pub(super) fn check_max_items(list: &At, most: usize, errors: &mut FieldErrors) -> bool {
    if list.len() > most {
        list.too_many(errors, most);
    }
    list.len() <= most
}

fn validate_unique_names(list: &At, errors: &mut FieldErrors) {
    checks::unique(list.items().map(|it| it.text_of("name")), errors, |index, errors, _| {
        let item = list.index(index);
        item.duplicate_as(errors, BadValue::Raw(format_request(item.value)));
    });
}

/// Formats a request for an error. Compat: the fields are in the order of the Go struct.
fn format_request(value: &Value) -> String {
    const FIRST: [&str; 5] = ["name", "exactly", "firstAvailable", "deviceClassName", "selectors"];
    match value {
        Value::Object(map) => {
            let place = |name: &str| FIRST.iter().position(|it| *it == name);
            let mut members: Vec<_> = map.iter().collect();
            members.sort_by_key(|(name, _)| place(name).unwrap_or(FIRST.len()));
            let member =
                |(name, value): (&String, &Value)| format!("{name:?}:{}", format_request(value));
            format!("{{{}}}", members.into_iter().map(member).collect::<Vec<_>>().join(","))
        }
        Value::Array(items) => {
            format!("[{}]", items.iter().map(format_request).collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

fn validate_request(request: &At, errors: &mut FieldErrors) {
    checks::format(&request.at("name"), errors, formats::dns_label);
    let (exactly, any) = (request.at("exactly"), request.at("firstAvailable"));
    match (exactly.is_set(), !any.is_empty()) {
        (false, false) => {
            let message = "exactly one of `exactly` or `firstAvailable` is required";
            request.required(errors, message);
        }
        (true, true) => {
            let message = "exactly one of `exactly` or `firstAvailable` is required, but multiple \
                         fields are set";
            request.invalid_as(errors, Value::Null, message);
        }
        (true, false) => validate_exact_request(&exactly, errors),
        (false, true) if check_max_items(&any, ALTERNATIVES_MAX, errors) => {
            for one in any.items() {
                checks::format(&one.at("name"), errors, formats::dns_label);
                validate_exact_request(&one, errors);
            }
            validate_unique_names(&any, errors);
        }
        (false, true) => {}
    }
}

/// Validates the device class, selectors, count and tolerations of a request.
fn validate_exact_request(at: &At, errors: &mut FieldErrors) {
    checks::required_format(&at.at("deviceClassName"), errors, formats::dns_subdomain);
    validate_selectors(&at.at("selectors"), errors);
    let (mode, count) = (at.at("allocationMode"), at.at("count"));
    match mode.text() {
        "All" if count.int() != 0 => {
            count.invalid(errors, "must not be specified when allocationMode is 'All'");
        }
        "All" => {}
        "ExactCount" if count.int() <= 0 => {
            count.invalid_as(errors, count.int(), "must be greater than zero");
        }
        "ExactCount" => {}
        _ => mode.not_supported(errors, &["All", "ExactCount"]),
    }
    at.at("tolerations").items().for_each(|it| validate_toleration(&it, errors));
}

fn validate_toleration(at: &At, errors: &mut FieldErrors) {
    let (key, operator, value) = (at.at("key"), at.at("operator"), at.at("value"));
    match operator.text() {
        "Exists" if !value.is_empty() => {
            value.invalid(errors, "must be empty for operator `Exists`");
        }
        "Exists" => {}
        "Equal" => checks::format(&value, errors, formats::label_value),
        _ => checks::required_one_of(&operator, errors, &["Equal", "Exists"]),
    }
    checks::optional_format(&key, errors, formats::qualified_name);
    checks::optional_one_of(&at.at("effect"), errors, &["NoExecute", "NoSchedule", "None"]);
}

/// Validates a list of device selectors.
pub(super) fn validate_selectors(list: &At, errors: &mut FieldErrors) {
    if check_max_items(list, LIST_MAX, errors) {
        for selector in list.items().filter(|selector| !selector.has("cel")) {
            selector.at("cel").required(errors, "");
        }
    }
}

fn validate_references(list: &At, names: &Names<'_>, errors: &mut FieldErrors) {
    const MESSAGE: &str = "must be the name of a request in the claim or the name of a request and \
                         a subrequest separated by '/'";
    if !check_max_items(list, LIST_MAX, errors) {
        return;
    }
    for name in list.items() {
        let parts: Vec<&str> = name.text().split('/').collect();
        if parts.len() <= 2 {
            for fault in parts.into_iter().flat_map(formats::dns_label) {
                name.invalid(errors, fault);
            }
        }
        if !names.has(name.text()) {
            name.invalid(errors, MESSAGE);
        }
    }
    checks::unique(list.items().map(|it| it.text()), errors, |index, errors, name| {
        list.index(index).duplicate_as(errors, name);
    });
}

fn validate_constraint(at: &At, errors: &mut FieldErrors) {
    let (matching, distinct) = (at.at("matchAttribute"), at.at("distinctAttribute"));
    match (matching.is_set(), distinct.is_set()) {
        (true, _) => validate_full_name(&matching, errors),
        (_, true) => validate_full_name(&distinct, errors),
        _ => {
            let message = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, \
                         but multiple fields are set";
            at.required(errors, message);
        }
    }
}

/// Validates an attribute name qualified by its domain.
fn validate_full_name(at: &At, errors: &mut FieldErrors) {
    validate_attribute_name(at, at.text(), errors);
    if !at.text().contains('/') {
        let message = "a fully qualified name must be a domain and a name separated by a slash";
        at.invalid(errors, message);
    }
}

/// Validates an attribute name of the form `name` or `domain/name`.
pub(super) fn validate_attribute_name(at: &At, name: &str, errors: &mut FieldErrors) {
    let (domain, id) = name.split_once('/').map_or((None, name), |(domain, id)| (Some(domain), id));
    match domain {
        Some("") => at.invalid_as(errors, "", "the domain must not be empty"),
        Some(domain) => {
            for fault in formats::any_case_subdomain(domain) {
                at.invalid_as(errors, domain, fault);
            }
        }
        None => {}
    }
    if domain.is_some() && id.is_empty() {
        return at.invalid_as(errors, "", "the name must not be empty");
    }
    if id.len() > ID_BYTES_MAX {
        at.too_long(errors, ID_BYTES_MAX);
    }
    for fault in formats::c_identifier(id) {
        at.invalid_as(errors, id, fault);
    }
}

/// Validates the opaque configuration for a device driver.
pub(super) fn validate_config(config: &At, errors: &mut FieldErrors) {
    let opaque = config.at("opaque");
    if !opaque.is_set() {
        return opaque.required(errors, "");
    }
    checks::required_format(&opaque.at("driver"), errors, formats::any_case_subdomain);
    let parameters = opaque.at("parameters");
    if !parameters.is_set() {
        parameters.required(errors, "");
    } else if !parameters.value.is_object() {
        parameters.invalid_as(errors, "<value omitted>", "must be a valid JSON object");
    }
}

/// Validates the name of a device pool: DNS subdomains separated by slashes.
pub(super) fn validate_pool_name(at: &At, errors: &mut FieldErrors) {
    const BYTES_MAX: usize = 253;
    if !checks::required(at, errors) {
        return;
    }
    if at.text().len() > BYTES_MAX {
        at.too_long(errors, BYTES_MAX);
    }
    for part in at.text().split('/') {
        for fault in formats::dns_subdomain(part) {
            at.invalid_as(errors, part, fault);
        }
    }
}

/// Validates a device taint. Its effect is checked only if it is new or changed.
pub(super) fn validate_taint(at: &At, effect_before: Option<&str>, errors: &mut FieldErrors) {
    checks::format(&at.at("key"), errors, formats::qualified_name);
    checks::optional_format(&at.at("value"), errors, formats::label_value);
    let effect = at.at("effect");
    if effect_before != Some(effect.text()) {
        checks::required_one_of(&effect, errors, &["NoExecute", "NoSchedule", "None"]);
    }
}
