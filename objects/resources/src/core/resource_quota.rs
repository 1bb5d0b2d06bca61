//! ResourceQuota: limits the total resources that the objects of a namespace may use.

use std::collections::{BTreeSet, HashSet};

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, scalar_or};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::go_value;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;

use values::quantity::Amount;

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
        warnings: |quota, old| {
            if old.is_none() { warnings(&At::root(quota).at("spec.hard")) } else { Vec::new() }
        },
        status: |quota, _, errors| {
            validate_amounts(&quota.at("status.hard"), errors);
            validate_amounts(&quota.at("status.used"), errors);
        },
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

/// Returns a warning for each resource whose requests may add up to more than its limits.
fn warnings(hard: &At) -> Vec<String> {
    let warn = |name: &str| {
        let (mut requests, limits) = (format!("requests.{name}"), format!("limits.{name}"));
        if !hard.key(&requests).is_set() && matches!(name, "cpu" | "memory") {
            name.clone_into(&mut requests);
        }
        let (request, limit) = (hard.key(&requests), hard.key(&limits));
        let is_above = Amount::from_json(request.value)? > Amount::from_json(limit.value)?;
        let (request, limit) = (request.text(), limit.text());
        is_above.then(|| {
            format!("ResourceQuota {requests} ({request}) should be less than {limits} ({limit})")
        })
    };
    ["cpu", "memory", "storage", "ephemeral-storage"].into_iter().filter_map(warn).collect()
}

fn validate_amounts(list: &At, errors: &mut FieldErrors) {
    for (name, amount) in list.entries() {
        amounts::validate_resource_name(name, &amount, errors);
        if !name.contains('/') && !amounts::is_quota_name(name) {
            amount.invalid_as(errors, name, "must be a standard resource for quota");
        }
        amounts::validate_resource_quantity(name, &amount, errors);
    }
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let (hard, scopes, selector) = (spec.at("hard"), spec.at("scopes"), spec.at("scopeSelector"));
    validate_amounts(&hard, errors);
    let names: HashSet<&str> = scopes.items().map(|scope| scope.text()).collect();
    if names.iter().any(|name| !SCOPES.contains(name)) {
        scopes.invalid(errors, "unsupported scope");
    }
    if !scopes_apply_to(&names, &hard) {
        scopes.invalid(errors, "unsupported scope applied to resource");
    }
    if has_conflict(&names) {
        scopes.invalid(errors, "conflicting scopes");
    }
    validate_scope_selector(&selector, errors);
    let list = selector.at("matchExpressions");
    let names = list.texts_of("scopeName");
    if !scopes_apply_to(&names, &hard) {
        let formatted = go_value::format(selector.value, "core/v1.ScopeSelector");
        list.invalid_as(errors, formatted, "unsupported scope applied to resource");
    }
    if has_conflict(&names) {
        list.invalid_as(errors, scopes.value, "conflicting scopes");
    }
}

fn has_conflict(scopes: &HashSet<&str>) -> bool {
    let opposites = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
    opposites.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope)))
}

fn scopes_apply_to(scopes: &HashSet<&str>, hard: &At) -> bool {
    let mut names = hard.entries().map(|(name, _)| name).filter(|it| amounts::is_quota_name(it));
    names.all(|name| {
        SCOPES.iter().all(|scope| !scopes.contains(scope) || scope_applies_to(scope, name))
    })
}

fn scope_applies_to(scope: &str, name: &str) -> bool {
    match scope {
        "BestEffort" => name == "pods",
        "VolumeAttributesClass" => {
            matches!(name, "persistentvolumeclaims" | "requests.storage")
        }
        _ => amounts::is_pod_resource(name),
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
        let has_values = matches!(scope.text(), "PriorityClass" | "VolumeAttributesClass");
        if SCOPES.contains(&scope.text()) && !has_values && operator.text() != "Exists" {
            let message = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, \
                ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            list.reported_as("operator").invalid_as(errors, operator.text(), message);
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
                list.reported_as("operator").invalid_as(
                    errors,
                    text,
                    "not a valid selector operator",
                );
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
