//! Deployment: replicas of a pod template, which are gradually replaced when the template changes.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::integer;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, fill_zero};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule, Scale, StatusMetadata};
use schema::Value;
use serde_json::json;

use super::workload;
use crate::core::pod;
use crate::core::workload::columns::{CONTAINERS, IMAGES, READY_OF_DESIRED, SELECTOR};
use crate::core::workload::replicas::{
    int_or_percent_value, validate_at_most_100_percent, validate_collision_count,
    validate_count_or_percent, validate_counts, validate_replica_subsets,
};
use crate::core::workload::template::{format_strategy, validate_selector_and_template};

/// The definition of the Deployment kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: pod::drop_disabled_workload_fields,
        name: NameRule::Subdomain,
        default,
        prepare_status: |new, old| {
            edit::take_from(new, old, "spec");
            edit::keep_labels(new, old);
        },
        warnings: workload::warnings,
        create: validate_deployment,
        update: validate_update,
        status: validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::SpecOrAnnotations,
        status_metadata: StatusMetadata::KeepLabels,
        scale: Some(Scale::LabelSelector),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("apps", "Deployment")
};

/// The annotation that holds `spec.rollbackTo`, which was a field in older API versions.
const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";

fn default(object: &mut Value) {
    edit::with(object, "metadata.annotations", |annotations| {
        if let Some(Ok(revision)) =
            annotations.get(ROLLBACK_TO).and_then(Value::as_str).map(str::parse::<i64>)
        {
            edit::set(annotations, ROLLBACK_TO, revision.to_string());
        }
    });
    pod::default_template(object, "spec.template");
    let Some(spec) = ensure_object(object, "spec") else { return };
    fill(spec, "replicas", 1);
    fill(spec, "revisionHistoryLimit", 10);
    fill(spec, "progressDeadlineSeconds", 600);
    let Some(strategy) = ensure_object(spec, "strategy") else { return };
    fill_zero(strategy, "type", "RollingUpdate");
    if edit::text(strategy, "type") == "RollingUpdate"
        && let Some(rolling) = ensure_object(strategy, "rollingUpdate")
    {
        fill(rolling, "maxUnavailable", "25%");
        fill(rolling, "maxSurge", "25%");
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_deployment(new, errors);
    workload::validate_selector_update(new, old, errors);
}

fn validate_deployment(deployment: &At, errors: &mut FieldErrors) {
    validate_spec(&deployment.at("spec"), errors);
    let annotations = deployment.at("metadata.annotations");
    let rollback = annotations.key(ROLLBACK_TO);
    match rollback.text().parse::<i64>() {
        Ok(revision @ ..0) => {
            let place = deployment.reported_as("spec.rollback.version");
            place.invalid_as(errors, revision, checks::NEGATIVE);
        }
        // kube-apiserver cannot decode such an object, so it must not be stored.
        Err(_) if !rollback.is_empty() => rollback.invalid(errors, "must be an integer"),
        _ => {}
    }
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    checks::non_negative(&spec.at("replicas"), errors);
    validate_selector_and_template(spec, "deployment", errors);
    validate_strategy(&spec.at("strategy"), errors);
    for field in ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
        checks::non_negative(&spec.at(field), errors);
    }
    let deadline = spec.at("progressDeadlineSeconds");
    if deadline.is_set() && deadline.int() <= spec.at("minReadySeconds").int() {
        deadline.invalid(errors, "must be greater than minReadySeconds");
    }
}

fn validate_strategy(strategy: &At, errors: &mut FieldErrors) {
    let rolling = strategy.at("rollingUpdate");
    match strategy.text_of("type") {
        "Recreate" if rolling.is_set() => {
            rolling.forbidden(errors, "may not be specified when strategy `type` is 'Recreate'")
        }
        "Recreate" => {}
        "RollingUpdate" => {
            let (unavailable, surge) = (rolling.at("maxUnavailable"), rolling.at("maxSurge"));
            validate_count_or_percent(&unavailable, errors);
            validate_count_or_percent(&surge, errors);
            if int_or_percent_value(&unavailable) == 0 && int_or_percent_value(&surge) == 0 {
                unavailable.invalid(errors, "may not be 0 when `maxSurge` is 0");
            }
            validate_at_most_100_percent(&unavailable, errors);
        }
        _ => {
            let formatted = format_strategy(strategy, [("maxUnavailable", "0"), ("maxSurge", "0")]);
            strategy.not_supported_as(errors, formatted, &["Recreate", "RollingUpdate"]);
        }
    }
}

fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    let (status, old_status) = (new.at("status"), old.at("status"));
    validate_counts(
        &status,
        &[
            "observedGeneration",
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
            "terminatingReplicas",
            "collisionCount",
        ],
        errors,
    );
    let parts = ["updatedReplicas", "readyReplicas", "availableReplicas"];
    validate_replica_subsets(&status, &parts, errors);
    validate_collision_count(&status, &old_status, errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    READY_OF_DESIRED,
    Column::string(
        "Up-to-date",
        "The number of pods that use the latest template.",
        |object, _| json!(integer(object, "status.updatedReplicas")),
    ),
    Column::string(
        "Available",
        "The number of pods that have been ready for minReadySeconds.",
        |object, _| json!(integer(object, "status.availableReplicas")),
    ),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
]);
