//! The annotations in which `autoscaling/v1` carries the fields that only `v2` has, so that a `v1`
//! client loses no data when it writes an autoscaler back.
//!
//! Each annotation is JSON with older field names. The tables in this file list those fields in the
//! order in which kube-apiserver writes them.

use api_base::tables::read::at;
use schema::Value;
use serde_json::json;

/// A field in the JSON value of a `v1` annotation.
pub(super) struct AnnotationField {
    name: &'static str,
    /// The dot-separated path of the corresponding field in `v2`.
    path: &'static str,
    /// The JSON to write if the field is unset. An empty string omits the field.
    unset: &'static str,
    /// The nested fields of an object, or of each object in a list. Empty for a scalar.
    members: &'static [AnnotationField],
}

const fn renamed_field(name: &'static str, path: &'static str) -> AnnotationField {
    AnnotationField { name, path, unset: "", members: &[] }
}

const fn same_field(name: &'static str) -> AnnotationField {
    renamed_field(name, name)
}

impl AnnotationField {
    const fn with(self, members: &'static [AnnotationField]) -> Self {
        Self { members, ..self }
    }

    const fn or_zero(self) -> Self {
        Self { unset: "\"0\"", ..self }
    }

    const fn or_null(self) -> Self {
        Self { unset: "null", ..self }
    }
}

const LABELS: &[AnnotationField] = &[same_field("matchLabels"), same_field("matchExpressions")];
const NAME: AnnotationField = renamed_field("metricName", "metric.name");
const SELECTOR: AnnotationField = renamed_field("selector", "metric.selector").with(LABELS);
const EXTERNAL_SELECTOR: AnnotationField = AnnotationField { name: "metricSelector", ..SELECTOR };
const OBJECT: AnnotationField = renamed_field("target", "describedObject").with(&[
    same_field("kind"),
    same_field("name"),
    same_field("apiVersion"),
]);

const TARGET: AnnotationField = renamed_field("targetValue", "target.value");
const TARGET_AVERAGE: AnnotationField = renamed_field("targetAverageValue", "target.averageValue");
const TARGET_RESOURCE: &[AnnotationField] = &[
    same_field("name"),
    renamed_field("targetAverageUtilization", "target.averageUtilization"),
    TARGET_AVERAGE,
    same_field("container"),
];

/// The annotation fields for an element of `spec.metrics`.
pub(super) const METRIC: &[AnnotationField] = &[
    same_field("type"),
    same_field("object").with(&[
        OBJECT,
        NAME,
        TARGET.or_zero(),
        SELECTOR,
        renamed_field("averageValue", "target.averageValue"),
    ]),
    same_field("pods").with(&[NAME, TARGET_AVERAGE.or_zero(), SELECTOR]),
    same_field("resource").with(TARGET_RESOURCE),
    same_field("containerResource").with(TARGET_RESOURCE),
    same_field("external").with(&[NAME, EXTERNAL_SELECTOR, TARGET, TARGET_AVERAGE]),
];

const CURRENT: AnnotationField = renamed_field("currentValue", "current.value").or_zero();
const CURRENT_AVERAGE: AnnotationField =
    renamed_field("currentAverageValue", "current.averageValue");
const CURRENT_RESOURCE: &[AnnotationField] = &[
    same_field("name"),
    renamed_field("currentAverageUtilization", "current.averageUtilization"),
    CURRENT_AVERAGE.or_zero(),
    same_field("container"),
];

/// The annotation fields for an element of `status.currentMetrics`.
pub(super) const CURRENT_METRIC: &[AnnotationField] = &[
    same_field("type"),
    same_field("object").with(&[
        OBJECT,
        NAME,
        CURRENT,
        SELECTOR,
        renamed_field("averageValue", "current.averageValue"),
    ]),
    same_field("pods").with(&[NAME, CURRENT_AVERAGE.or_zero(), SELECTOR]),
    same_field("resource").with(CURRENT_RESOURCE),
    same_field("containerResource").with(CURRENT_RESOURCE),
    same_field("external").with(&[NAME, EXTERNAL_SELECTOR, CURRENT, CURRENT_AVERAGE]),
];

/// The annotation fields for an element of `status.conditions`.
pub(super) const CONDITION: &[AnnotationField] = &[
    same_field("type"),
    same_field("status"),
    same_field("lastTransitionTime").or_null(),
    same_field("reason"),
    same_field("message"),
    same_field("observedGeneration"),
];

const POLICY: &[AnnotationField] = &[
    renamed_field("Type", "type"),
    renamed_field("Value", "value"),
    renamed_field("PeriodSeconds", "periodSeconds"),
];
const DIRECTION: &[AnnotationField] = &[
    renamed_field("StabilizationWindowSeconds", "stabilizationWindowSeconds").or_null(),
    renamed_field("SelectPolicy", "selectPolicy").or_null(),
    renamed_field("Policies", "policies").with(POLICY).or_null(),
    renamed_field("Tolerance", "tolerance").or_null(),
];

/// The annotation fields for `spec.behavior`.
pub(super) const BEHAVIOR: &[AnnotationField] = &[
    renamed_field("ScaleUp", "scaleUp").with(DIRECTION).or_null(),
    renamed_field("ScaleDown", "scaleDown").with(DIRECTION).or_null(),
];

/// Encodes a `v2` value as the text of a `v1` annotation.
pub(super) fn write(value: &Value, fields: &[AnnotationField]) -> String {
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
pub(super) fn read(old: &Value, fields: &[AnnotationField]) -> Value {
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
