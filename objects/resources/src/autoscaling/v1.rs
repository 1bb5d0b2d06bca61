//! Converts a HorizontalPodAutoscaler between `autoscaling/v1` and the storage version `v2`.
//!
//! `v1` has fields only for CPU utilization, and carries everything else in annotations. Compat: an
//! annotation that cannot be parsed is dropped without an error.

use api_base::validation::edit;
use schema::types::Schema;
use schema::{Value, size, typed};
use serde_json::{Map, json};

use super::v1_annotations::{self, AnnotationField, BEHAVIOR, CONDITION, CURRENT_METRIC, METRIC};

const PREFIX: &str = "autoscaling.alpha.kubernetes.io/";
/// The `v1` annotations that carry `v2` fields. Each entry has the annotation name without its
/// prefix, the path of the `v2` field, and the fields of the annotation's value.
const ANNOTATION_FIELDS: [(&str, [&str; 2], &[AnnotationField]); 4] = [
    ("metrics", ["spec", "metrics"], METRIC),
    ("behavior", ["spec", "behavior"], BEHAVIOR),
    ("current-metrics", ["status", "currentMetrics"], CURRENT_METRIC),
    ("conditions", ["status", "conditions"], CONDITION),
];
const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";
/// The default target CPU utilization. *Units*: percent of the requested CPU.
const UTILIZATION_DEFAULT: i64 = 80;

/// Builds the metric for a target CPU utilization, using the default target if `percent` is `None`.
pub(super) fn cpu_metric(percent: Option<i64>) -> Value {
    let percent = percent.unwrap_or(UTILIZATION_DEFAULT);
    let target = json!({"type": "Utilization", "averageUtilization": percent});
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

/// Removes the annotations that only `v1` has.
pub(super) fn drop_annotations(object: &mut Value) {
    let Some(annotations) = object.pointer_mut("/metadata/annotations") else { return };
    let carried = ANNOTATION_FIELDS.iter().map(|(name, ..)| *name);
    for name in carried.chain(["scale-up-tolerance", "scale-down-tolerance"]) {
        edit::remove(annotations, &format!("{PREFIX}{name}"));
    }
    if *annotations == json!({}) {
        edit::remove(&mut object["metadata"], "annotations");
    }
}

/// Converts a normalized `v1` object to `v2`. The caller normalizes the result, which removes the
/// `v1` fields.
pub(super) fn to_v2(members: &mut Map<String, Value>) {
    let mut object = Value::Object(std::mem::take(members));
    if let Some(percent) = object["status"][CURRENT].as_i64() {
        let resource = json!({"name": "cpu", "current": {"averageUtilization": percent}});
        object["status"]["currentMetrics"] = json!([{"type": "Resource", "resource": resource}]);
    }
    for (name, [part, field], fields) in ANNOTATION_FIELDS {
        let text = object["metadata"]["annotations"][format!("{PREFIX}{name}")].as_str();
        if let Some(value) = text.and_then(|text| parse(text, [part, field], fields)) {
            object[part][field] = value;
        }
    }
    drop_annotations(&mut object);
    let mut metrics = object["spec"]["metrics"].as_array().cloned().unwrap_or_default();
    metrics.iter_mut().for_each(fill_target_type);
    let percent = object["spec"][TARGET].as_i64();
    if percent.is_some() || metrics.is_empty() {
        metrics.push(cpu_metric(percent));
    }
    object["spec"]["metrics"] = metrics.into();
    *members = object.as_object_mut().map(std::mem::take).unwrap_or_default();
}

/// Parses the value of an annotation. Returns `None` if the value does not have the type of its
/// `v2` field, or has more objects than a request may have.
fn parse(text: &str, [part, field]: [&str; 2], fields: &[AnnotationField]) -> Option<Value> {
    if size::count_objects(text.as_bytes()) > size::OBJECTS_MAX {
        return None;
    }
    let value = v1_annotations::read(&serde_json::from_str(text).ok()?, fields);
    let schema = Schema::builtin();
    let id = schema.kind("autoscaling", "v2", "HorizontalPodAutoscaler")?;
    let mut object = typed::normalize(schema, id, json!({part: {field: value}})).ok()?;
    Some(object[part][field].take()).filter(|value| *value != json!({}))
}

/// Sets the `type` of a metric's target. In `v1`, the type is implied by which value is set.
fn fill_target_type(metric: &mut Value) {
    for (name, source) in metric.as_object_mut().into_iter().flatten() {
        let Some(target) = source.get_mut("target") else { continue };
        let has = |field: &str| !target[field].is_null();
        let kind = match name.as_str() {
            "object" if !has("averageValue") => "Value",
            "external" if has("value") => "Value",
            _ if has("averageUtilization") => "Utilization",
            _ => "AverageValue",
        };
        if kind == "AverageValue" && target["value"] == "0" {
            edit::remove(target, "value");
        }
        target["type"] = kind.into();
    }
}

/// Converts a normalized `v2` object to `v1`. The caller normalizes the result, which removes the
/// `v2` fields.
pub(super) fn to_v1(members: &mut Map<String, Value>) {
    let mut object = Value::Object(std::mem::take(members));
    drop_annotations(&mut object);
    if let Some(metrics) = object["spec"]["metrics"].as_array_mut() {
        let percent = metrics.iter().find_map(|metric| cpu_percent(metric, "target"));
        metrics.retain(|metric| cpu_percent(metric, "target").is_none());
        object["spec"][TARGET] = percent.into();
    }
    if let Some(metrics) = object["status"]["currentMetrics"].as_array() {
        let percent = metrics.iter().rev().find_map(|metric| cpu_percent(metric, "current"));
        object["status"][CURRENT] = percent.into();
    }
    for (name, [part, field], fields) in ANNOTATION_FIELDS {
        let value = &object[part][field];
        if !value.is_null() && *value != json!([]) {
            let text = v1_annotations::write(value, fields);
            object["metadata"]["annotations"][format!("{PREFIX}{name}")] = text.into();
        }
    }
    *members = object.as_object_mut().map(std::mem::take).unwrap_or_default();
}

fn cpu_percent(metric: &Value, side: &str) -> Option<i64> {
    let is_cpu = metric["type"] == "Resource" && metric["resource"]["name"] == "cpu";
    metric["resource"][side]["averageUtilization"].as_i64().filter(|_| is_cpu)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_with_more_objects_than_a_request_may_have_is_not_parsed() {
        let is_parsed = |count| {
            let text = json!([{"type": "Ready", "unknown": vec![json!({}); count]}]).to_string();
            parse(&text, ["status", "conditions"], CONDITION).is_some()
        };
        assert!(is_parsed(size::OBJECTS_MAX - 1));
        assert!(!is_parsed(size::OBJECTS_MAX));
    }
}
