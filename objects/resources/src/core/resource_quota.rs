//! ResourceQuota: limits the total resources that the objects of a namespace may use.

use std::collections::{BTreeSet, HashSet};

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, scalar_or};
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;

use super::amounts;

/// The definition of the ResourceQuota kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |quota| {
            for field in ["spec.hard", "status.hard", "status.used"] {
                amounts::round_up(quota, field);
            }
        },
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: |object, errors| validate_spec(&object.at("spec"), errors),
        update: |new, old, errors| {
            validate_spec(&new.at("spec"), errors);
            let set = |at: &At| at.items().map(|it| it.text().to_owned()).collect::<BTreeSet<_>>();
            if set(&new.at("spec.scopes")) != set(&old.at("spec.scopes")) {
                new.at("spec.scopes").invalid(errors, checks::IMMUTABLE);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("", "ResourceQuota")
};

const SCOPES: [&str; 7] = [
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let hard = spec.at("hard");
    for (name, amount) in hard.entries() {
        amounts::validate_resource_name(name, &amount, errors);
        if !name.contains('/') && !amounts::is_quota_name(name) {
            amount.invalid_as(errors, name, "must be a standard resource for quota");
        }
        amounts::validate_resource_quantity(name, &amount, errors);
    }
    let scopes = spec.at("scopes");
    let has = |name: &str| scopes.items().any(|scope| scope.text() == name);
    let mut seen = HashSet::new();
    for scope in scopes.items() {
        if !SCOPES.contains(&scope.text()) {
            scopes.invalid(errors, "unsupported scope");
            continue;
        }
        // Skip a repeated scope, which would only repeat the same errors.
        if !seen.insert(scope.text()) {
            continue;
        }
        for (name, _) in hard.entries() {
            if amounts::is_quota_name(name) && !scope_applies_to(scope.text(), name) {
                scopes.invalid(errors, "unsupported scope applied to resource");
            }
        }
    }
    for (one, other) in [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")] {
        if has(one) && has(other) {
            scopes.invalid(errors, "conflicting scopes");
        }
    }
    validate_scope_selector(&spec.at("scopeSelector"), errors);
}

fn scope_applies_to(scope: &str, name: &str) -> bool {
    match scope {
        "BestEffort" => name == "pods",
        "VolumeAttributesClass" => {
            matches!(name, "persistentvolumeclaims" | "requests.storage")
        }
        _ if SCOPES.contains(&scope) => amounts::is_pod_resource(name),
        _ => true,
    }
}

fn validate_scope_selector(selector: &At, errors: &mut FieldErrors) {
    // Compat: the field paths in these errors omit the index of the expression, as in
    // kube-apiserver, which also omits `scopeSelector` from some paths.
    let list = selector.at("matchExpressions");
    for expression in list.items() {
        let (scope, operator) = (expression.at("scopeName"), expression.at("operator"));
        if !SCOPES.contains(&scope.text()) {
            list.reported_as("scopeName").invalid_as(errors, scope.text(), "unsupported scope");
        }
        let values = expression.at("values");
        match operator.text() {
            "In" | "NotIn" if values.is_empty() => list.reported_as("values").required(
                errors,
                "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
            ),
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let message = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for \
                    scope selector";
                list.reported_as("values").with(values.value).invalid(errors, message);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            text => {
                list.at("operator").invalid_as(errors, text, "not a valid selector operator");
            }
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Request", "The used and the allowed amounts, except limits.", |object, _| {
        json!(format_usage(object, false))
    }),
    Column::string("Limit", "The used and the allowed amounts of limits.", |object, _| {
        json!(format_usage(object, true))
    }),
    AGE,
]);

fn format_usage(quota: &Value, limits: bool) -> String {
    let used = at(quota, "status.used");
    let hard = at(quota, "status.hard").as_object().into_iter().flatten();
    let selected = hard.filter(|(name, _)| name.starts_with("limits.") == limits);
    let parts: Vec<_> = selected
        .map(|(name, hard)| {
            format!("{name}: {}/{}", scalar_or(&used[name], "0"), scalar_or(hard, "0"))
        })
        .collect();
    parts.join(", ")
}
