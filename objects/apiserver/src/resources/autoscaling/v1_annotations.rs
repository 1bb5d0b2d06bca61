//! The annotations in which `autoscaling/v1` carries the fields that only `v2` has, so that a `v1`
//! client loses no data when it writes an autoscaler back.
//!
//! Each annotation is JSON with older field names. The tables in this file list those fields in the
//! order in which kube-apiserver writes them.

use schema::Value;
use serde_json::json;

use crate::tables::read::at;

/// A field in the JSON value of a `v1` annotation.
pub(super) struct OldField {
    name: &'static str,
    /// The dot-separated path of the corresponding field in `v2`.
    path: &'static str,
    /// The JSON to write if the field is unset. An empty string omits the field.
    unset: &'static str,
    /// The nested fields of an object, or of each object in a list. Empty for a scalar.
    members: &'static [OldField],
}

const fn moved(name: &'static str, path: &'static str) -> OldField {
    OldField { name, path, unset: "", members: &[] }
}

const fn same(name: &'static str) -> OldField {
    moved(name, name)
}

impl OldField {
    const fn with(self, members: &'static [OldField]) -> Self {
        Self { members, ..self }
    }

    const fn or_zero(self) -> Self {
        Self { unset: "\"0\"", ..self }
    }

    const fn or_null(self) -> Self {
        Self { unset: "null", ..self }
    }
}

const LABELS: &[OldField] = &[same("matchLabels"), same("matchExpressions")];
const NAME: OldField = moved("metricName", "metric.name");
const SELECTOR: OldField = moved("selector", "metric.selector").with(LABELS);
const EXTERNAL_SELECTOR: OldField = OldField { name: "metricSelector", ..SELECTOR };
const OBJECT: OldField =
    moved("target", "describedObject").with(&[same("kind"), same("name"), same("apiVersion")]);

const TARGET: OldField = moved("targetValue", "target.value");
const TARGET_AVERAGE: OldField = moved("targetAverageValue", "target.averageValue");
const TARGET_RESOURCE: &[OldField] = &[
    same("name"),
    moved("targetAverageUtilization", "target.averageUtilization"),
    TARGET_AVERAGE,
    same("container"),
];

/// The annotation fields for an element of `spec.metrics`.
pub(super) const METRIC: &[OldField] = &[
    same("type"),
    same("object").with(&[
        OBJECT,
        NAME,
        TARGET.or_zero(),
        SELECTOR,
        moved("averageValue", "target.averageValue"),
    ]),
    same("pods").with(&[NAME, TARGET_AVERAGE.or_zero(), SELECTOR]),
    same("resource").with(TARGET_RESOURCE),
    same("containerResource").with(TARGET_RESOURCE),
    same("external").with(&[NAME, EXTERNAL_SELECTOR, TARGET, TARGET_AVERAGE]),
];

const CURRENT: OldField = moved("currentValue", "current.value").or_zero();
const CURRENT_AVERAGE: OldField = moved("currentAverageValue", "current.averageValue");
const CURRENT_RESOURCE: &[OldField] = &[
    same("name"),
    moved("currentAverageUtilization", "current.averageUtilization"),
    CURRENT_AVERAGE.or_zero(),
    same("container"),
];

/// The annotation fields for an element of `status.currentMetrics`.
pub(super) const CURRENT_METRIC: &[OldField] = &[
    same("type"),
    same("object").with(&[
        OBJECT,
        NAME,
        CURRENT,
        SELECTOR,
        moved("averageValue", "current.averageValue"),
    ]),
    same("pods").with(&[NAME, CURRENT_AVERAGE.or_zero(), SELECTOR]),
    same("resource").with(CURRENT_RESOURCE),
    same("containerResource").with(CURRENT_RESOURCE),
    same("external").with(&[NAME, EXTERNAL_SELECTOR, CURRENT, CURRENT_AVERAGE]),
];

/// The annotation fields for an element of `status.conditions`.
pub(super) const CONDITION: &[OldField] = &[
    same("type"),
    same("status"),
    same("lastTransitionTime").or_null(),
    same("reason"),
    same("message"),
    same("observedGeneration"),
];

const POLICY: &[OldField] =
    &[moved("Type", "type"), moved("Value", "value"), moved("PeriodSeconds", "periodSeconds")];
const DIRECTION: &[OldField] = &[
    moved("StabilizationWindowSeconds", "stabilizationWindowSeconds").or_null(),
    moved("SelectPolicy", "selectPolicy").or_null(),
    moved("Policies", "policies").with(POLICY).or_null(),
    moved("Tolerance", "tolerance").or_null(),
];

/// The annotation fields for `spec.behavior`.
pub(super) const BEHAVIOR: &[OldField] = &[
    moved("ScaleUp", "scaleUp").with(DIRECTION).or_null(),
    moved("ScaleDown", "scaleDown").with(DIRECTION).or_null(),
];

/// Encodes a `v2` value as the text of a `v1` annotation.
pub(super) fn write(value: &Value, fields: &[OldField]) -> String {
    if fields.is_empty() {
        return value.to_string();
    }
    if let Value::Array(items) = value {
        let items: Vec<String> = items.iter().map(|item| write(item, fields)).collect();
        return format!("[{}]", items.join(","));
    }
    let members = fields.iter().filter_map(|field| {
        let text = match at(value, field.path) {
            Value::Null => field.unset.to_owned(),
            inner => write(inner, field.members),
        };
        (!text.is_empty()).then(|| format!("\"{}\":{text}", field.name))
    });
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// Converts the JSON of a `v1` annotation to a `v2` value, without checking the types of its
/// fields.
pub(super) fn read(old: &Value, fields: &[OldField]) -> Value {
    let members = match old {
        Value::Array(items) => return items.iter().map(|item| read(item, fields)).collect(),
        Value::Object(members) if !fields.is_empty() => members,
        plain => return plain.clone(),
    };
    let mut new = json!({});
    for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
        if let Some(field) = fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)) {
            let place = field.path.split('.').fold(&mut new, |place, name| &mut place[name]);
            *place = read(value, field.members);
        }
    }
    new
}
