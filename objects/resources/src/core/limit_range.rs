//! LimitRange: limits the resources that a single pod, container or claim may request.

use std::collections::{BTreeSet, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit::{self, each, ensure_object, fill};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use values::formats;
use values::quantity::Amount;

use super::amounts;

/// The definition of the LimitRange kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |object| each(object, "spec.limits", default_limit),
        create: |object, errors| validate_limits(&object.at("spec.limits"), errors),
        update: |object, _, errors| validate_limits(&object.at("spec.limits"), errors),
        ..GENERIC
    },
    rule: ResourceRule { create_on_update: true, named_by_uid: true, ..ResourceRule::BASE },
    ..Kind::of("", "LimitRange")
};

fn default_limit(limit: &mut Value) {
    for field in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
        amounts::round_up(limit, field);
    }
    if edit::text(limit, "type") != "Container" {
        return;
    }
    for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")]
    {
        let source = limit.get(from).and_then(Value::as_object).cloned().unwrap_or_default();
        if source.is_empty() {
            continue;
        }
        if let Some(target) = ensure_object(limit, to) {
            source.into_iter().for_each(|(name, amount)| fill(target, &name, amount));
        }
    }
}

fn validate_limits(list: &At, errors: &mut FieldErrors) {
    let mut types = HashSet::new();
    for limit in list.items() {
        let kind = limit.at("type");
        let faults = formats::qualified_name(kind.text());
        let known = ["Pod", "Container", "PersistentVolumeClaim"].contains(&kind.text());
        if faults.is_empty() && !kind.text().contains('/') && !known {
            let message = "must be a standard limit type or fully qualified";
            kind.invalid_as(errors, kind.text(), message);
        }
        for fault in faults {
            kind.invalid_as(errors, kind.text(), fault);
        }
        if !types.insert(kind.text()) {
            kind.duplicate_as(errors, kind.text());
        }
        validate_limit_names(&limit, kind.text(), errors);
        validate_limit_order(&limit, errors);
    }
}

fn validate_limit_names(limit: &At, kind: &str, errors: &mut FieldErrors) {
    for field in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
        let amounts = limit.at(field);
        if kind == "Pod" && field.starts_with("default") {
            if !amounts.is_empty() {
                amounts.forbidden(errors, "may not be specified when `type` is 'Pod'");
            }
            continue;
        }
        for (name, amount) in amounts.entries() {
            if matches!(kind, "Pod" | "Container") {
                amounts::validate_container_resource_name(name, &amount, errors);
            } else {
                amounts::validate_resource_name(name, &amount, errors);
            }
        }
    }
    let storage = |field: &'static str| limit.at(field).value.get("storage").is_some();
    if kind == "PersistentVolumeClaim" && !storage("min") && !storage("max") {
        limit.reported_as("limits").required(
            errors,
            "either minimum or maximum storage value is required, but neither was provided",
        );
    }
}

/// Pairs of fields in which the first must not be greater than the second, each with the field to
/// report and the error message.
const ORDER: [(&str, &str, &str, &str); 6] = [
    ("min", "max", "min", "min value {} is greater than max value {}"),
    (
        "min",
        "defaultRequest",
        "defaultRequest",
        "min value {} is greater than default request value {}",
    ),
    (
        "defaultRequest",
        "max",
        "defaultRequest",
        "default request value {} is greater than max value {}",
    ),
    (
        "defaultRequest",
        "default",
        "defaultRequest",
        "default request value {} is greater than default limit value {}",
    ),
    ("min", "default", "default", "min value {} is greater than default value {}"),
    ("default", "max", "default", "default value {} is greater than max value {}"),
];

fn validate_limit_order(limit: &At, errors: &mut FieldErrors) {
    let mut names = BTreeSet::new();
    for field in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
        names.extend(limit.at(field).entries().map(|(name, _)| name));
    }
    for name in names {
        for (lower_field, upper_field, reported_field, message) in ORDER {
            let (one, other) = (limit.at(lower_field), limit.at(upper_field));
            let (one, other) = (one.key(name).value, other.key(name).value);
            if let (Some(less), Some(more)) = (Amount::from_json(one), Amount::from_json(other))
                && less > more
            {
                // Compat: the error shows the lower or the upper bound as in kube-apiserver, which
                // is not always the value of the reported field.
                let bad_value = match (lower_field, upper_field) {
                    ("default", "max") => other,
                    ("min", "defaultRequest") => other,
                    _ => one,
                };
                let message = message.replacen("{}", &amounts::format_quantity(one), 1).replacen(
                    "{}",
                    &amounts::format_quantity(other),
                    1,
                );
                limit.at(reported_field).key(name).invalid_as(
                    errors,
                    amounts::format_quantity(bad_value),
                    message,
                );
            }
        }
        validate_ratio_and_defaults(limit, name, errors);
    }
}

fn validate_ratio_and_defaults(limit: &At, name: &str, errors: &mut FieldErrors) {
    let amount = |field| Amount::from_json(limit.at(field).key(name).value);
    let text = |field| limit.at(field).key(name).text();
    let mut reject = |field, message| limit.at(field).key(name).invalid(errors, message);
    if let Some(ratio) = amount("maxLimitRequestRatio") {
        let shown = text("maxLimitRequestRatio");
        if ratio < Amount::ONE {
            reject("maxLimitRequestRatio", format!("ratio {shown} is less than 1"));
        }
        if let (Some(max), Some(min)) = (amount("max"), amount("min")) {
            let highest = max.thousandths() as f64 / min.thousandths() as f64;
            if ratio.thousandths() as f64 / 1000.0 > highest {
                reject(
                    "maxLimitRequestRatio",
                    format!("ratio {shown} is greater than max/min = {highest:.6}"),
                );
            }
        }
    }
    let defaults = amount("default").zip(amount("defaultRequest"));
    if !amounts::can_be_overcommitted(name) && defaults.is_some_and(|(one, other)| one != other) {
        let (one, other) = (text("default"), text("defaultRequest"));
        reject(
            "defaultRequest",
            format!("default value {one} must equal to defaultRequest value {other} in {name}"),
        );
    }
}
