//! ReplicationController: the predecessor of ReplicaSet, with a plain label map as its selector.

use api_base::selector::FieldLabels;
use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::labels;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, is_zero, set};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{DefaultPropagation, Generation, ResourceRule, Scale};
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalar_or_absent};
use schema::Value;
use serde_json::json;
use values::formats;

use super::pod;
use crate::core::workload::columns::{CONTAINERS, CURRENT, DESIRED, IMAGES, READY};
use crate::core::workload::replicas::{validate_counts, validate_replica_subsets};
use crate::core::workload::template::validate_restart_always;

/// The definition of the ReplicationController kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: pod::drop_disabled_workload_fields,
        name: NameRule::Any,
        default,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        warnings: |new, old| pod::named_template_warnings(new, old, "spec.template"),
        create: |object, errors| {
            validate_spec(&object.at("spec"), errors);
            // Compat: Kubernetes' generated name validation reports its error last, and does not
            // check `generateName`.
            checks::optional_format(&object.at("metadata.name"), errors, formats::long_name);
        },
        update: |new, _, errors| validate_spec(&new.at("spec"), errors),
        status: validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        prefix: "controllers",
        generation: Generation::Spec,
        propagation: DefaultPropagation::Orphan,
        fields: FIELDS,
        extract: Some(selectable_fields),
        scale: Some(Scale::LabelMap),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "ReplicationController")
};

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    let labels = object.pointer("/spec/template/metadata/labels").cloned();
    if let Some(labels) = labels.filter(|labels| !labels.is_null()) {
        let empty = |value: Option<&Value>| {
            is_zero(value) || value.and_then(Value::as_object).is_some_and(|map| map.is_empty())
        };
        if let Some(metadata) = ensure_object(object, "metadata")
            && empty(metadata.get("labels"))
        {
            set(metadata, "labels", labels.clone());
        }
        if let Some(spec) = ensure_object(object, "spec")
            && empty(spec.get("selector"))
        {
            set(spec, "selector", labels);
        }
    }
    if let Some(spec) = ensure_object(object, "spec") {
        fill(spec, "replicas", 1);
    }
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let selector = spec.at("selector");
    if selector.is_empty() {
        selector.required(errors, "");
    }
    let template = spec.at("template");
    if template.is_set() {
        let labels = template.at("metadata.labels");
        let selected = selector.entries().all(|(key, value)| {
            labels.value.get(key).and_then(Value::as_str) == Some(value.text())
        });
        if !selected {
            labels.invalid(errors, "`selector` does not match template `labels`");
        }
        pod::validate_template(&template, errors);
        validate_restart_always(&template, errors);
        if template.has("spec.activeDeadlineSeconds") {
            let message = "activeDeadlineSeconds in ReplicationController is not Supported";
            template.at("spec.activeDeadlineSeconds").forbidden(errors, message);
        }
    } else {
        template.required(errors, "");
    }
    checks::non_negative(&spec.at("minReadySeconds"), errors);
    checks::non_negative(&spec.at("replicas"), errors);
}

fn validate_status(new: &At, _: &At, errors: &mut FieldErrors) {
    let status = new.at("status");
    let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
    validate_counts(&status, &["replicas"], errors);
    validate_counts(&status, &parts, errors);
    validate_counts(&status, &["observedGeneration"], errors);
    validate_replica_subsets(&status, &parts, errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    DESIRED,
    CURRENT,
    READY,
    AGE,
    CONTAINERS,
    IMAGES,
    Column::string("Selector", "The label selector for the pods.", |object, _| {
        json!(labels(object, "spec.selector"))
    })
    .wide(),
]);

const FIELDS: FieldLabels = FieldLabels::of(&[NAME_FIELD, NAMESPACE_FIELD, "status.replicas"]);

fn selectable_fields(object: &Value) -> Fields {
    vec![scalar_or_absent(object, "status.replicas", "0")]
}
