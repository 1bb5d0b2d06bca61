//! Event: a report of something that happened to an object.

use std::time::Duration;

use api_base::selector::FieldLabels;
use api_base::status::FieldErrors;
use api_base::tables::age::since;
use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{at, first, integer, text, text_or};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use jiff::Timestamp;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{DefaultPropagation, ResourceRule};
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalar, scalars};
use schema::Value;
use serde_json::json;
use values::formats;

/// The definition of the Event kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        known_finalizers: false,
        create: |event, errors| validate_common_fields(event, "reportingComponent", errors),
        update: |event, _, errors| validate_common_fields(event, "reportingComponent", errors),
        ..GENERIC
    },
    rule: ResourceRule {
        create_on_update: true,
        propagation: DefaultPropagation::Unsupported,
        ttl: Some(TTL),
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "Event")
};

/// The time to live of an event, counted from its last write.
pub(crate) const TTL: Duration = Duration::from_secs(3600);

pub(crate) fn has_time(event: &At) -> bool {
    !event.at("eventTime").is_empty()
}

pub(crate) fn validate_common_fields(event: &At, controller: &str, errors: &mut FieldErrors) {
    const NAMESPACE_MISMATCH: &str = "does not match event.namespace";
    let involved = event.at("involvedObject.namespace");
    let namespace = event.text_of("metadata.namespace");
    if !has_time(event) {
        let fits = match involved.text() {
            "" => matches!(namespace, "" | "default"),
            other => other == namespace,
        };
        if !fits {
            involved.invalid_as(errors, involved.text(), NAMESPACE_MISMATCH);
        }
        return;
    }
    if involved.is_empty() && !matches!(namespace, "default" | "kube-system") {
        involved.invalid_as(errors, "", NAMESPACE_MISMATCH);
    }
    let reporter = event.reported_as(controller).with(event.at("reportingComponent").value);
    checks::required(&reporter, errors);
    checks::format(&reporter, errors, formats::qualified_name);
    for (field, max_bytes) in [("reportingInstance", 128), ("action", 128), ("reason", 128)] {
        checks::required(&event.at(field), errors);
        validate_max_length(&event.at(field), max_bytes, errors);
    }
    validate_max_length(&event.at("message"), 1024, errors);
}

fn validate_max_length(at: &At, bytes_max: usize, errors: &mut FieldErrors) {
    if at.text().len() > bytes_max {
        at.invalid_as(errors, "", format!("can have at most {bytes_max} characters"));
    }
}

pub(crate) const COLUMNS: Printer = Printer::of(&[
    Column::string("Last Seen", "When the event last occurred.", |event, now| {
        json!(last_seen(event, now))
    }),
    Column::string("Type", "The event type: Normal or Warning.", |event, _| {
        json!(text(event, "type"))
    }),
    Column::string("Reason", "A short, machine-readable reason.", |event, _| {
        json!(text(event, "reason"))
    }),
    Column::string("Object", "The object that the event is about.", |event, _| {
        let object = first(event, &["involvedObject", "regarding"]);
        let kind = text(object, "kind").to_lowercase();
        match text(object, "name") {
            "" => json!(kind),
            name => json!(format!("{kind}/{name}")),
        }
    }),
    Column::string("Subobject", "The part of the object involved.", |event, _| {
        json!(text(first(event, &["involvedObject", "regarding"]), "fieldPath"))
    })
    .wide(),
    Column::string("Source", "The reporting component.", |event, _| json!(event_source(event)))
        .wide(),
    Column::string("Message", "A human-readable description.", |event, _| {
        json!(first(event, &["message", "note"]).as_str().unwrap_or_default().trim())
    }),
    Column::string("First Seen", "When the event first occurred.", |event, now| {
        json!(first_seen(event, now))
    })
    .wide(),
    Column::string("Count", "How often the event occurred.", |event, _| json!(event_count(event)))
        .wide(),
    Column { priority: 1, ..NAME },
]);

fn first_seen(event: &Value, now: Timestamp) -> String {
    since(first(event, &["firstTimestamp", "deprecatedFirstTimestamp", "eventTime"]), now)
}

fn last_seen(event: &Value, now: Timestamp) -> String {
    if at(event, "series").is_object() {
        return since(at(event, "series.lastObservedTime"), now);
    }
    match first(event, &["lastTimestamp", "deprecatedLastTimestamp"]) {
        Value::Null => first_seen(event, now),
        last => since(last, now),
    }
}

fn event_count(event: &Value) -> i64 {
    if at(event, "series").is_object() {
        return integer(event, "series.count");
    }
    first(event, &["count", "deprecatedCount"]).as_i64().filter(|count| *count != 0).unwrap_or(1)
}

fn event_source(event: &Value) -> String {
    let source = first(event, &["source", "deprecatedSource"]);
    let reporter = first(event, &["reportingComponent", "reportingController"]);
    let component = text_or(source, "component", reporter.as_str().unwrap_or_default());
    match text_or(source, "host", text(event, "reportingInstance")) {
        "" => component.to_owned(),
        host => format!("{component}, {host}"),
    }
}

const FIELDS: FieldLabels = FieldLabels::of(SELECTABLE);

pub(crate) const SELECTABLE: &[&str] = &[
    NAME_FIELD,
    NAMESPACE_FIELD,
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
    "involvedObject.resourceVersion",
    "involvedObject.fieldPath",
    "reason",
    "reportingComponent",
    "source",
    "type",
];

pub(crate) fn selectable_fields(object: &Value) -> Fields {
    let mut fields = scalars(object, &SELECTABLE[2..11]);
    let component = scalar(object, "source.component");
    let reporter = scalar(object, "reportingComponent");
    fields.push(("source", if component.is_empty() { reporter } else { component }));
    fields.extend(scalars(object, &["type"]));
    fields
}
