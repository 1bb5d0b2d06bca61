//! Defaults and validation for the device requests in ResourceClaims, their templates and
//! DeviceClasses, and the rules that allocations and ResourceSlices share with them.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{each, fill_zero, text, with};
use cel_rules::device::{SelectorError, check_selector};
use schema::Value;
use values::formats;

use super::{go_json, names};

/// The maximum numbers of entries in lists. *Source*: the limits of the Kubernetes API.
pub(super) const LIST_MAX: usize = 32;
const ALTERNATIVES_MAX: usize = 8;
const BINDING_CONDITIONS_MAX: usize = 4;
/// The maximum size of a CEL expression, or of the JSON that belongs to a driver. *Units*: bytes.
const TEXT_MAX: usize = 10 * 1024;

const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

/// The fields of a claim's spec that belong to the feature gate DRADerivedAttributes.
pub(super) const DERIVED_ATTRIBUTES: &[&str] = &[
    "devices.requests.exactly.derivedAttributes",
    "devices.requests.firstAvailable.derivedAttributes",
];

/// Defaults the allocation mode, the device count and the tolerations of each request.
pub(super) fn default_claim(spec: &mut Value) {
    let default_request = |request: &mut Value| {
        fill_zero(request, "allocationMode", "ExactCount");
        if text(request, "allocationMode") == "ExactCount" {
            fill_zero(request, "count", 1);
        }
        default_tolerations(request);
    };
    each(spec, "devices.requests", |request| {
        with(request, "exactly", default_request);
        each(request, "firstAvailable", default_request);
    });
}

/// Defaults the tolerations of a request or of an allocated device.
pub(super) fn default_tolerations(parent: &mut Value) {
    each(parent, "tolerations", |toleration| fill_zero(toleration, "operator", "Equal"));
}

/// The names of a claim's requests, each with the names of its `firstAvailable` subrequests.
pub(super) struct RequestNames<'v>(HashMap<&'v str, HashSet<&'v str>>);

impl<'v> RequestNames<'v> {
    pub(super) fn of(requests: &At<'_, 'v>) -> Self {
        let names = |it: At<'_, 'v>| (it.text_of("name"), it.at("firstAvailable").texts_of("name"));
        Self(requests.items().map(names).collect())
    }

    /// Validates a reference of the form `request` or `request/subrequest`.
    pub(super) fn validate_reference(&self, name: &At, errors: &mut FieldErrors) {
        if name.text().matches('/').count() <= 1 {
            for part in name.text().split('/') {
                names::report_faults(name, part, "", formats::dns_label(part), errors);
            }
        }
        let exists = match name.text().split_once('/') {
            None => self.0.contains_key(name.text()),
            Some((request, one)) => self.0.get(request).is_some_and(|all| all.contains(one)),
        };
        if !exists {
            let message = "must be the name of a request in the claim or the name of a request \
                           and a subrequest separated by '/'";
            name.invalid_as(errors, name.text(), message);
        }
    }

    pub(super) fn validate_references(&self, list: &At, errors: &mut FieldErrors) {
        if check_max_items(list, LIST_MAX, errors) {
            list.items().for_each(|name| self.validate_reference(&name, errors));
            check_unique_texts(list, errors);
        }
    }
}

/// Validates the device requests, constraints and configuration in a claim's spec.
pub(super) fn validate_claim(spec: &At, errors: &mut FieldErrors) {
    let devices = spec.at("devices");
    let requests = devices.at("requests");
    let names = RequestNames::of(&requests);
    if check_max_items(&requests, LIST_MAX, errors) {
        requests.items().for_each(|request| validate_request(&request, errors));
        check_unique_by(&requests, "DeviceRequest", "name", errors);
    }
    let constraints = devices.at("constraints");
    if check_max_items(&constraints, LIST_MAX, errors) {
        for constraint in constraints.items() {
            names.validate_references(&constraint.at("requests"), errors);
            validate_constraint(&constraint, errors);
        }
    }
    let configs = devices.at("config");
    if check_max_items(&configs, LIST_MAX, errors) {
        for config in configs.items() {
            names.validate_references(&config.at("requests"), errors);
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

/// Checks that no string of a list repeats.
pub(super) fn check_unique_texts(list: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    list.items().filter(|item| !seen.insert(item.text())).for_each(|item| item.duplicate(errors));
}

/// Checks that the field `key` is unique in a list of structs. The error shows the whole struct.
pub(super) fn check_unique_by(
    list: &At,
    type_name: &str,
    key: &'static str,
    errors: &mut FieldErrors,
) {
    let mut seen = HashSet::new();
    for item in list.items().filter(|item| !seen.insert(item.text_of(key))) {
        item.duplicate_as(errors, go_json::format_versioned(type_name, item.value));
    }
}

fn validate_request(request: &At, errors: &mut FieldErrors) {
    const ONE: &str = "exactly one of `exactly` or `firstAvailable` is required";
    checks::format(&request.at("name"), errors, formats::dns_label);
    let (exactly, any) = (request.at("exactly"), request.at("firstAvailable"));
    match (exactly.is_set(), !any.is_empty()) {
        (false, false) => request.required(errors, ONE),
        (true, true) => {
            request.invalid_as(errors, Value::Null, format!("{ONE}, but multiple fields are set"));
        }
        (true, false) => {
            checks::required_format(&exactly.at("deviceClassName"), errors, formats::dns_subdomain);
            validate_wanted_devices(&exactly, errors);
        }
        (false, true) if check_max_items(&any, ALTERNATIVES_MAX, errors) => {
            for one in any.items() {
                checks::format(&one.at("name"), errors, formats::dns_label);
                checks::required_format(&one.at("deviceClassName"), errors, formats::long_name);
                validate_wanted_devices(&one, errors);
            }
            check_unique_by(&any, "DeviceSubRequest", "name", errors);
        }
        (false, true) => {}
    }
}

/// Validates the selectors, count and tolerations of a request.
fn validate_wanted_devices(at: &At, errors: &mut FieldErrors) {
    validate_selectors(&at.at("selectors"), errors);
    let (mode, count) = (at.at("allocationMode"), at.at("count"));
    match mode.text() {
        "All" if count.int() != 0 => {
            count.invalid(errors, "must not be specified when allocationMode is 'All'");
        }
        "All" => {}
        "ExactCount" => checks::positive(&count, errors),
        _ => mode.not_supported(errors, &["All", "ExactCount"]),
    }
    validate_tolerations(at, errors);
}

/// Validates the tolerations of a request or of an allocated device.
pub(super) fn validate_tolerations(parent: &At, errors: &mut FieldErrors) {
    for at in parent.at("tolerations").items() {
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
        checks::optional_one_of(&at.at("effect"), errors, &EFFECTS);
    }
}

/// Validates a list of device selectors, and compiles their expressions.
pub(super) fn validate_selectors(list: &At, errors: &mut FieldErrors) {
    if !check_max_items(list, LIST_MAX, errors) {
        return;
    }
    for selector in list.items() {
        let expression = selector.at("cel.expression");
        if !selector.has("cel") {
            selector.at("cel").required(errors, "");
        } else if expression.text().len() > TEXT_MAX {
            expression.too_long(errors, TEXT_MAX);
        } else if let Err(error) = check_selector(expression.text()) {
            match error {
                SelectorError::TooExpensive => expression.forbidden(errors, error.to_string()),
                _ => expression.invalid_as(errors, expression.text(), error.to_string()),
            }
        }
    }
}

fn validate_constraint(at: &At, errors: &mut FieldErrors) {
    let attributes = [at.at("matchAttribute"), at.at("distinctAttribute")];
    for attribute in attributes.iter().filter(|attribute| attribute.is_set()) {
        names::validate_attribute_reference(attribute, errors);
    }
    if !attributes.iter().any(At::is_set) {
        let message = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, \
                       but multiple fields are set";
        at.required(errors, message);
    }
}

/// Validates the opaque configuration for a device driver.
pub(super) fn validate_config(config: &At, errors: &mut FieldErrors) {
    let opaque = config.at("opaque");
    if !opaque.is_set() {
        return opaque.required(errors, "");
    }
    names::validate_declared_driver(&opaque.at("driver"), errors);
    validate_driver_data(&opaque.at("parameters"), errors);
}

/// Validates JSON that only a driver understands.
pub(super) fn validate_driver_data(at: &At, errors: &mut FieldErrors) {
    if !at.is_set() {
        at.required(errors, "");
    } else if at.value.to_string().len() > TEXT_MAX {
        at.too_long(errors, TEXT_MAX);
    } else if !at.value.is_object() {
        at.invalid_as(errors, "<value omitted>", "must be a valid JSON object");
    }
}

/// Validates a device taint. Its effect is checked only if it is new or changed.
pub(super) fn validate_taint(at: &At, effect_before: Option<&str>, errors: &mut FieldErrors) {
    checks::format(&at.at("key"), errors, formats::qualified_name);
    checks::optional_format(&at.at("value"), errors, formats::label_value);
    let effect = at.at("effect");
    if effect_before != Some(effect.text()) {
        checks::required_one_of(&effect, errors, &EFFECTS);
    }
}

/// Validates the conditions that tell the scheduler when a device is ready, or has failed.
pub(super) fn validate_binding_conditions(device: &At, errors: &mut FieldErrors) {
    let (ready, failed) = (device.at("bindingConditions"), device.at("bindingFailureConditions"));
    for list in [&ready, &failed] {
        if check_max_items(list, BINDING_CONDITIONS_MAX, errors) {
            list.items().for_each(|name| checks::format(&name, errors, formats::qualified_name));
        }
        check_unique_texts(list, errors);
    }
    let ready_names: HashSet<&str> = ready.items().map(|name| name.text()).collect();
    for name in failed.items().filter(|name| ready_names.contains(name.text())) {
        name.invalid(errors, "bindingFailureConditions must not overlap with bindingConditions");
    }
    if ready.is_empty() && !failed.is_empty() {
        ready.invalid(errors, "bindingConditions are required to use bindingFailureConditions");
    }
    if failed.is_empty() && !ready.is_empty() {
        failed.invalid(errors, "bindingFailureConditions are required to use bindingConditions");
    }
}
