//! Deployment: replicas of a pod template, which are gradually replaced when the template changes.

use schema::Value;
use serde_json::json;

use super::columns::{CONTAINERS, IMAGES, READY_OF, SELECTOR};
use super::replicas::{
    amount, at_most_all, count_or_percent, counts, not_decremented, parts_of_replicas,
};
use super::template::{selector_and_template, strategy_shown};
use crate::registry::kind::{GENERIC, Hooks, Kind};
use crate::registry::rules::{Generation, ResourceRule, Scale, StatusMetadata};
use crate::resources::core::pod;
use crate::status::FieldErrors;
use crate::tables::columns::{AGE, Column, NAME, Printer};
use crate::tables::read::integer;
use crate::validation::at::At;
use crate::validation::checks;
use crate::validation::edit::{self, fill, fill_zero, make};
use crate::validation::metadata::NameRule;

/// The definition of the Deployment kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        prepare_status: |new, old| {
            edit::take_from(new, old, "spec");
            edit::keep_labels(new, old);
        },
        warnings: |new, old| pod::named_template_warnings(new, old, "spec.template"),
        create: |object, errors| spec(&object.at("spec"), errors),
        update,
        status,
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

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    let Some(spec) = make(object, "spec") else { return };
    fill(spec, "replicas", 1);
    fill(spec, "revisionHistoryLimit", 10);
    fill(spec, "progressDeadlineSeconds", 600);
    let Some(strategy) = make(spec, "strategy") else { return };
    fill_zero(strategy, "type", "RollingUpdate");
    if edit::text(strategy, "type") == "RollingUpdate"
        && let Some(rolling) = make(strategy, "rollingUpdate")
    {
        fill(rolling, "maxUnavailable", "25%");
        fill(rolling, "maxSurge", "25%");
    }
}

fn update(new: &At, old: &At, errors: &mut FieldErrors) {
    spec(&new.at("spec"), errors);
    checks::immutable(&new.at("spec.selector"), &old.at("spec.selector"), errors);
}

fn spec(spec: &At, errors: &mut FieldErrors) {
    checks::non_negative(&spec.at("replicas"), errors);
    selector_and_template(spec, "deployment", errors);
    strategy(&spec.at("strategy"), errors);
    for field in ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
        checks::non_negative(&spec.at(field), errors);
    }
    let deadline = spec.at("progressDeadlineSeconds");
    if deadline.is_set() && deadline.int() <= spec.at("minReadySeconds").int() {
        deadline.invalid(errors, "must be greater than minReadySeconds");
    }
}

fn strategy(strategy: &At, errors: &mut FieldErrors) {
    let rolling = strategy.at("rollingUpdate");
    match strategy.text_of("type") {
        "Recreate" if rolling.is_set() => {
            rolling.forbidden(errors, "may not be specified when strategy `type` is 'Recreate'")
        }
        "Recreate" => {}
        "RollingUpdate" => {
            let (unavailable, surge) = (rolling.at("maxUnavailable"), rolling.at("maxSurge"));
            count_or_percent(&unavailable, errors);
            count_or_percent(&surge, errors);
            if amount(&unavailable) == 0 && amount(&surge) == 0 {
                unavailable.invalid(errors, "may not be 0 when `maxSurge` is 0");
            }
            at_most_all(&unavailable, errors);
        }
        _ => {
            let shown = strategy_shown(strategy, [("maxUnavailable", "0"), ("maxSurge", "0")]);
            strategy.not_supported_as(errors, shown, &["Recreate", "RollingUpdate"]);
        }
    }
}

fn status(new: &At, old: &At, errors: &mut FieldErrors) {
    let (status, was) = (new.at("status"), old.at("status"));
    counts(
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
    parts_of_replicas(&status, &parts, errors);
    not_decremented(&status, &was, errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    READY_OF,
    Column::string("Up-to-date", "The number of pods that use the latest template.", |object, _| {
        json!(integer(object, "status.updatedReplicas"))
    }),
    Column::string("Available", "The number of pods that have been ready for minReadySeconds.", |object, _| {
        json!(integer(object, "status.availableReplicas"))
    }),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
]);
