//! Converts workloads from `extensions/v1beta1` and `apps/v1beta1`, whose defaults differ from
//! those of `apps/v1`.

use api_base::validation::edit::{ensure_object, fill, fill_zero, set, with};
use schema::Value;
use serde_json::json;

use super::take;

/// The annotations in which `apps/v1` keeps the removed fields `rollbackTo` and
/// `templateGeneration`.
const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Defaults a missing selector and missing labels to the labels of the pod template.
pub(super) fn default_from_template(object: &mut Value) {
    let Some(labels) = object.pointer("/spec/template/metadata/labels").cloned() else { return };
    with(object, "spec", |spec| fill(spec, "selector", json!({"matchLabels": labels})));
    with(object, "metadata", |metadata| fill(metadata, "labels", labels));
}

pub(super) fn extensions_daemon_set(object: &mut Value) {
    default_from_template(object);
    with(object, "spec.updateStrategy", |strategy| fill_zero(strategy, "type", "OnDelete"));
    let generation = object["spec"]["templateGeneration"].as_i64().unwrap_or(0);
    annotate(object, TEMPLATE_GENERATION, generation);
}

pub(super) fn extensions_deployment(object: &mut Value) {
    with(object, "spec", |spec| {
        fill(spec, "progressDeadlineSeconds", i32::MAX);
        fill(spec, "revisionHistoryLimit", i32::MAX);
    });
    with(object, "spec.strategy", |strategy| {
        fill_zero(strategy, "type", "RollingUpdate");
        if strategy["type"] == "RollingUpdate" {
            fill(strategy, "rollingUpdate", json!({}));
        }
        with(strategy, "rollingUpdate", |rolling| {
            fill(rolling, "maxUnavailable", 1);
            fill(rolling, "maxSurge", 1);
        });
    });
    beta_deployment(object);
}

pub(super) fn beta_deployment(object: &mut Value) {
    default_from_template(object);
    with(object, "spec", |spec| fill(spec, "revisionHistoryLimit", 2));
    if let Some(rollback) = object.get_mut("spec").and_then(|spec| take(spec, "rollbackTo")) {
        annotate(object, ROLLBACK_TO, rollback["revision"].as_i64().unwrap_or(0));
    }
}

pub(super) fn beta_stateful_set(object: &mut Value) {
    default_from_template(object);
    with(object, "spec.updateStrategy", |strategy| fill_zero(strategy, "type", "OnDelete"));
}

fn annotate(object: &mut Value, name: &str, number: i64) {
    if let Some(annotations) =
        ensure_object(object, "metadata").and_then(|it| ensure_object(it, "annotations"))
    {
        set(annotations, name, number.to_string());
    }
}
