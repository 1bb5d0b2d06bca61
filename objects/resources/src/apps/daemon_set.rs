//! DaemonSet: runs one pod from a template on every eligible node.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{integer, labels};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, fill_zero, set};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::selector::LabelSelector;

use super::workload;
use crate::core::pod;
use crate::core::workload::columns::{CONTAINERS, IMAGES, SELECTOR};
use crate::core::workload::replicas::{
    int_or_percent_value, validate_at_most_100_percent, validate_collision_count,
    validate_count_or_percent, validate_counts,
};
use crate::core::workload::template::{format_strategy, validate_restart_always};

/// The definition of the DaemonSet kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: pod::drop_disabled_workload_fields,
        name: NameRule::Subdomain,
        default,
        default_stored: |object| set_template_generation(object, template_generation(object)),
        prepare_create: |object| {
            set_template_generation(object, template_generation(object).max(1))
        },
        prepare_update,
        prepare_status: |new, old| {
            edit::take_from(new, old, "spec");
            set_template_generation(new, template_generation(old));
        },
        warnings: |new, old| pod::template_warnings(new, old, "spec.template"),
        create: |object, errors| validate_spec(&object.at("spec"), errors),
        update: validate_update,
        status: validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        internal_annotation: Some(("deprecated.daemonset.template.generation", "0")),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("apps", "DaemonSet")
};

/// The annotation that holds the template generation, a counter of template changes that was a
/// field in older API versions.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    let Some(spec) = ensure_object(object, "spec") else { return };
    fill(spec, "revisionHistoryLimit", 10);
    let Some(strategy) = ensure_object(spec, "updateStrategy") else { return };
    fill_zero(strategy, "type", "RollingUpdate");
    if edit::text(strategy, "type") == "RollingUpdate"
        && let Some(rolling) = ensure_object(strategy, "rollingUpdate")
    {
        fill(rolling, "maxUnavailable", 1);
        fill(rolling, "maxSurge", 0);
    }
}

fn set_template_generation(object: &mut Value, generation: i64) {
    let annotations =
        ensure_object(object, "metadata").and_then(|it| ensure_object(it, "annotations"));
    if let Some(annotations) = annotations {
        set(annotations, TEMPLATE_GENERATION, generation.to_string());
    }
}

fn template_generation(object: &Value) -> i64 {
    let annotations = object.get("metadata").and_then(|metadata| metadata.get("annotations"));
    let text = annotations.and_then(|it| it.get(TEMPLATE_GENERATION)).and_then(Value::as_str);
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn prepare_update(new: &mut Value, old: &Value) {
    let previous = template_generation(old);
    let (template, before) = (&new["spec"]["template"], &old["spec"]["template"]);
    let changed =
        !registry::quantities::have_same_meaning("core/v1.PodTemplateSpec", template, before);
    set_template_generation(new, previous.saturating_add(changed.into()));
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    workload::validate_selector_update(new, old, errors);
    validate_spec(&new.at("spec"), errors);
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let (selector, template) = (spec.at("selector"), spec.at("template"));
    checks::label_selector(&selector, errors);
    let labels = template.at("metadata.labels");
    let parsed = LabelSelector::from_object(selector.value);
    if parsed.is_ok_and(|parsed| !parsed.matches(labels.value)) {
        labels.invalid(errors, "`selector` does not match template `labels`");
    }
    if selector.is_set()
        && selector.at("matchLabels").len() + selector.at("matchExpressions").len() == 0
    {
        selector.invalid(errors, "empty selector is invalid for daemonset");
    }
    pod::validate_template(&template, errors);
    validate_restart_always(&template, errors);
    if template.has("spec.activeDeadlineSeconds") {
        let message = "activeDeadlineSeconds in DaemonSet is not Supported";
        template.at("spec.activeDeadlineSeconds").forbidden(errors, message);
    }
    checks::non_negative(&spec.at("minReadySeconds"), errors);
    validate_strategy(&spec.at("updateStrategy"), errors);
    checks::non_negative(&spec.at("revisionHistoryLimit"), errors);
}

fn validate_strategy(strategy: &At, errors: &mut FieldErrors) {
    match strategy.text_of("type") {
        "OnDelete" => {}
        "RollingUpdate" => {
            let rolling = strategy.at("rollingUpdate");
            let (unavailable, surge) = (rolling.at("maxUnavailable"), rolling.at("maxSurge"));
            for at in [&unavailable, &surge] {
                validate_count_or_percent(at, errors);
                validate_at_most_100_percent(at, errors);
            }
            match (int_or_percent_value(&unavailable) != 0, int_or_percent_value(&surge) != 0) {
                (true, true) => {
                    surge.invalid(errors, "may not be set when maxUnavailable is non-zero")
                }
                (false, false) => unavailable.required(errors, "cannot be 0 when maxSurge is 0"),
                _ => {}
            }
        }
        _ => {
            let formatted = format_strategy(strategy, [("maxUnavailable", "0"), ("maxSurge", "0")]);
            strategy.not_supported_as(errors, formatted, &["RollingUpdate", "OnDelete"]);
        }
    }
}

fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    const COUNTS: [&str; 9] = [
        "currentNumberScheduled",
        "numberMisscheduled",
        "desiredNumberScheduled",
        "numberReady",
        "observedGeneration",
        "updatedNumberScheduled",
        "numberAvailable",
        "numberUnavailable",
        "collisionCount",
    ];
    validate_counts(&new.at("status"), &COUNTS, errors);
    validate_collision_count(&new.at("status"), &old.at("status"), errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer(
        "Desired",
        "The number of nodes that should run the daemon pod.",
        |object, _| json!(integer(object, "status.desiredNumberScheduled")),
    ),
    Column::integer(
        "Current",
        "The number of nodes that should and do run the daemon pod.",
        |object, _| json!(integer(object, "status.currentNumberScheduled")),
    ),
    Column::integer(
        "Ready",
        "The number of nodes on which the daemon pod is ready.",
        |object, _| json!(integer(object, "status.numberReady")),
    ),
    Column::integer(
        "Up-to-date",
        "The number of nodes that run an up-to-date daemon pod.",
        |object, _| json!(integer(object, "status.updatedNumberScheduled")),
    ),
    Column::integer(
        "Available",
        "The number of nodes on which the daemon pod is available.",
        |object, _| json!(integer(object, "status.numberAvailable")),
    ),
    Column::string(
        "Node Selector",
        "The labels that a node needs to run the daemon pod.",
        |object, _| json!(labels(object, "spec.template.spec.nodeSelector")),
    ),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
]);
