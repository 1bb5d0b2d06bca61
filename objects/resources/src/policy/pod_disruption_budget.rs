//! PodDisruptionBudget: limits how many pods may be evicted at a time.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, integer, scalar_or};
use api_base::validation::at::At;
use api_base::validation::conditions::conditions;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit, go_value};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;

use crate::core::workload::replicas::{
    validate_at_most_100_percent, validate_count_or_percent, validate_counts,
};

/// The validation, storage rules and table columns of PodDisruptionBudget.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        known_finalizers: false,
        drop_disabled_fields: drop_legacy_requirements,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: |object, errors| validate_budget(&object.at("spec"), errors),
        update: |object, _, errors| validate_budget(&object.at("spec"), errors),
        status: |object, _, errors| {
            const COUNTS: [&str; 4] =
                ["disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"];
            conditions(&object.at("status.conditions"), errors);
            validate_counts(&object.at("status"), &COUNTS, errors);
        },
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("policy", "PodDisruptionBudget")
};

/// Removes the requirements with which `policy/v1beta1` stood in for an empty selector, unless the
/// selector is unchanged or is exactly the stand-in that selects no pods.
fn drop_legacy_requirements(new: &mut Value, old: &Value) {
    const KEY: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
    edit::with(new, "spec.selector", |selector| {
        let no_pods = json!({"matchExpressions": [{"key": KEY, "operator": "Exists"}]});
        if *selector != old["spec"]["selector"]
            && *selector != no_pods
            && let Some(Value::Array(requirements)) = selector.get_mut("matchExpressions")
        {
            requirements.retain(|requirement| requirement["key"] != KEY);
        }
    });
}

fn validate_budget(spec: &At, errors: &mut FieldErrors) {
    let (least, most) = (spec.at("minAvailable"), spec.at("maxUnavailable"));
    if least.is_set() && most.is_set() {
        let message = "minAvailable and maxUnavailable cannot be both set";
        spec.invalid_as(
            errors,
            go_value::format(spec.value, "policy/v1.PodDisruptionBudgetSpec"),
            message,
        );
    }
    for at in [&least, &most] {
        if at.is_set() {
            validate_count_or_percent(at, errors);
            validate_at_most_100_percent(at, errors);
        }
    }
    checks::label_selector(&spec.at("selector"), errors);
    let policy = spec.at("unhealthyPodEvictionPolicy");
    checks::one_of_if_set(&policy, errors, &["AlwaysAllow", "IfHealthyBudget"]);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Min Available", "The minimum number of available pods.", |object, _| {
        json!(scalar_or(at(object, "spec.minAvailable"), "N/A"))
    }),
    Column::string("Max Unavailable", "The maximum number of unavailable pods.", |object, _| {
        json!(scalar_or(at(object, "spec.maxUnavailable"), "N/A"))
    }),
    Column::integer("Allowed Disruptions", "The number of evictions allowed now.", |object, _| {
        json!(integer(object, "status.disruptionsAllowed"))
    }),
    AGE,
]);
