//! Event in the `events.k8s.io` group. The same stored object is also served, in a different form,
//! in the core group.
//!
//! These functions receive the stored (core group) form, and validate it more strictly than the
//! core group does.

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::{self, NameRule};
use registry::kind::{Conversion, GENERIC, Hooks, Kind};
use registry::rules::{DefaultPropagation, ResourceRule};
use schema::Value;
use serde_json::Map;

use crate::core::event::{
    COLUMNS, SELECTABLE, TTL, has_time, selectable_fields, validate_common_fields,
};

/// The validation, storage rules, conversions and table columns of Event.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Any,
        create: validate_create,
        update: validate_update,
        ..GENERIC
    },
    rule: ResourceRule {
        create_on_update: true,
        propagation: DefaultPropagation::Unsupported,
        ttl: Some(TTL),
        stored: ("", "v1"),
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    conversions: &[Conversion {
        version: "v1",
        to_stored: |object| rename(object, RENAMED, true),
        from_stored: |object| rename(object, RENAMED, false),
    }],
    ..Kind::of("events.k8s.io", "Event")
};

fn validate_create(event: &At, errors: &mut FieldErrors) {
    validate_common_fields(event, "reportingController", errors);
    metadata::validate(&event.at("metadata"), NameRule::Subdomain, true, errors);
    validate_series(event, errors);
    if !has_time(event) {
        event.at("eventTime").required(errors, "");
    }
    let kind = event.at("type");
    if !matches!(kind.text(), "Normal" | "Warning") {
        kind.invalid_as(errors, "", format!("has invalid value: {}", kind.text()));
    }
    let source = event.at("source");
    let sent = !source.text_of("component").is_empty() || !source.text_of("host").is_empty();
    for (field, is_set) in [
        ("firstTimestamp", !event.at("firstTimestamp").is_empty()),
        ("lastTimestamp", !event.at("lastTimestamp").is_empty()),
        ("count", !event.at("count").is_empty()),
        ("source", sent),
    ] {
        if is_set {
            event.at(field).invalid_as(errors, "", "needs to be unset");
        }
    }
}

fn validate_series(event: &At, errors: &mut FieldErrors) {
    let series = event.at("series");
    if !series.is_set() {
        return;
    }
    if series.at("count").int() < 2 {
        event.at("series.count").invalid_as(errors, "", "should be at least 2");
    }
    if series.at("lastObservedTime").is_empty() {
        event.at("series.lastObservedTime").required(errors, "");
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_common_fields(new, "reportingController", errors);
    if new.at("series").value != old.at("series").value {
        validate_series(new, errors);
    }
    for field in ["involvedObject", "source", "related"] {
        let (now, was) = (new.at(field), old.at(field));
        if now.value != was.value {
            now.invalid_as(errors, format_as_go(&now), checks::IMMUTABLE);
        }
    }
    for field in ["firstTimestamp", "lastTimestamp", "count", "eventTime"] {
        checks::immutable(&new.at(field), &old.at(field), errors);
    }
    for field in ["reason", "message", "type", "action", "reportingInstance"] {
        checks::immutable_text(&new.at(field), &old.at(field), errors);
    }
    let (reporter, was) = (new.at("reportingComponent"), old.at("reportingComponent"));
    let reported = new.reported_as("reportingController");
    checks::immutable_text(&reported.with(reporter.value), &was, errors);
}

/// The fields of an object reference and of an event source, each with its Go name.
const REFERENCE: &[(&str, &str)] = &[
    ("kind", "Kind"),
    ("namespace", "Namespace"),
    ("name", "Name"),
    ("uid", "UID"),
    ("apiVersion", "APIVersion"),
    ("resourceVersion", "ResourceVersion"),
    ("fieldPath", "FieldPath"),
];

const SOURCE: &[(&str, &str)] = &[("component", "Component"), ("host", "Host")];

/// Formats an event's object reference or source as Go does, with all fields in Go's order.
fn format_as_go(part: &At) -> BadValue {
    let path = part.path();
    if path == "related" && !part.is_set() {
        return BadValue::Value(Value::Null);
    }
    let fields = if path == "source" { SOURCE } else { REFERENCE };
    let formatted = |(field, name): &(&'static str, &str)| {
        format!("\"{name}\":{}", Value::from(part.text_of(field)))
    };
    let formatted: Vec<String> = fields.iter().map(formatted).collect();
    BadValue::Raw(format!("{{{}}}", formatted.join(",")))
}

const FIELDS: FieldLabels = FieldLabels {
    supported: SELECTABLE,
    renamed: &[
        ("regarding.kind", "involvedObject.kind"),
        ("regarding.namespace", "involvedObject.namespace"),
        ("regarding.name", "involvedObject.name"),
        ("regarding.uid", "involvedObject.uid"),
        ("regarding.apiVersion", "involvedObject.apiVersion"),
        ("regarding.resourceVersion", "involvedObject.resourceVersion"),
        ("regarding.fieldPath", "involvedObject.fieldPath"),
        ("reportingController", "reportingComponent"),
    ],
    message_style: UnknownFieldMessage::NotSupported,
};

/// The fields that are renamed between the two groups, as (served name, stored name).
const RENAMED: &[(&str, &str)] = &[
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
    ("reportingController", "reportingComponent"),
];

fn rename(object: &mut Map<String, Value>, names: &[(&str, &str)], to_stored: bool) {
    let moved: Vec<(String, Value)> = names
        .iter()
        .filter_map(|(served, stored)| {
            let (from, to) = if to_stored { (served, stored) } else { (stored, served) };
            object.remove(*from).map(|value| ((*to).to_owned(), value))
        })
        .collect();
    object.extend(moved);
}
