//! PodDisruptionBudget: limits how many pods may be evicted at a time.

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, integer, scalar_or};
use api_base::validation::at::At;
use api_base::validation::conditions::conditions;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use serde_json::json;

use crate::core::workload::replicas::{
    validate_at_most_100_percent, validate_count_or_percent, validate_counts,
};

/// The validation, storage rules and table columns of PodDisruptionBudget.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        known_finalizers: false,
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

fn validate_budget(spec: &At, errors: &mut FieldErrors) {
    let (least, most) = (spec.at("minAvailable"), spec.at("maxUnavailable"));
    if least.is_set() && most.is_set() {
        let message = "minAvailable and maxUnavailable cannot be both set";
        spec.invalid_as(errors, format_spec(spec), message);
    }
    for at in [&least, &most] {
        if at.is_set() {
            validate_count_or_percent(at, errors);
            validate_at_most_100_percent(at, errors);
        }
    }
    checks::label_selector(&spec.at("selector"), errors);
    let policy = spec.at("unhealthyPodEvictionPolicy");
    checks::optional_one_of(&policy, errors, &["AlwaysAllow", "IfHealthyBudget"]);
}

/// Formats the spec for an error. Compat: it uses the Go field names, with null for unset fields.
fn format_spec(spec: &At) -> BadValue {
    BadValue::Raw(format!(
        "{{\"MinAvailable\":{},\"Selector\":{},\"MaxUnavailable\":{},\
         \"UnhealthyPodEvictionPolicy\":{}}}",
        spec.at("minAvailable").value,
        spec.at("selector").value,
        spec.at("maxUnavailable").value,
        spec.at("unhealthyPodEvictionPolicy").value,
    ))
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
