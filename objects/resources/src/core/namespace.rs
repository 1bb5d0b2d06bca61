//! Namespace: a scope for object names. A deleted namespace is removed only after all objects in it
//! are gone.

use api_base::selector::FieldLabels;
use api_base::status::{FieldErrors, Status};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, set};
use api_base::validation::metadata::{self, NameRule};
use jiff::Timestamp;
use registry::deletion::{self, DeletionStep, collector_finalizers};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::names::time_text;
use registry::object;
use registry::options::{DeleteOptions, Propagation};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, scalars};
use registry::served_resource::ServedResource;
use registry::state::Current;
use schema::Value;
use serde_json::json;
use values::formats;

/// The definition of the Namespace kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Label,
        default,
        prepare_create,
        prepare_update,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: validate_finalizers,
        update: |new, _, errors| validate_finalizers(new, errors),
        status: validate_status,
        deletion,
        ..GENERIC
    },
    rule: ResourceRule {
        is_namespace: true,
        is_parent: true,
        returns_deleted: true,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "Namespace")
};

/// Decides how to delete a namespace. The first deletion marks the namespace as terminating, and it
/// is removed once its `spec.finalizers` are empty.
fn deletion(
    resource: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
    now: Timestamp,
) -> Result<DeletionStep, Status> {
    let name = object::text(&current.value, "name");
    check_preconditions(resource, name, options, current)?;
    if object::is_deleting(&current.value) {
        let spec_finalizers = current.value["spec"]["finalizers"].as_array();
        if spec_finalizers.is_none_or(Vec::is_empty) {
            return deletion::default_deletion(resource, options, current, now);
        }
        return Ok(DeletionStep::Pending);
    }
    let mut terminating = current.value.clone();
    object::set(&mut terminating, "deletionTimestamp", Value::from(time_text(now)));
    terminating["status"]["phase"] = Value::from("Terminating");
    let mut options = options.clone();
    // Compat: for a namespace, `orphanDependents=false` selects foreground deletion.
    if options.orphan_dependents.take_if(|orphans| !*orphans).is_some() {
        options.propagation = Some(Propagation::Foreground);
    }
    if let Some(finalizers) = collector_finalizers(resource, &terminating, &options) {
        object::set_finalizers(&mut terminating, finalizers);
    }
    Ok(DeletionStep::Mark(Box::new(terminating)))
}

fn check_preconditions(
    resource: &ServedResource,
    name: &str,
    options: &DeleteOptions,
    current: &Current,
) -> Result<(), Status> {
    let actual = object::text(&current.value, "uid");
    if let Some(expected) = options.preconditions.uid.as_deref().filter(|uid| *uid != actual) {
        let message = format!(
            "Precondition failed: UID in precondition: {expected}, UID in object meta: {actual}"
        );
        return Err(Status::conflict(resource.group(), resource.plural(), name, &message));
    }
    let actual = current.revision.to_string();
    let expected = options.preconditions.resource_version.as_deref();
    if let Some(expected) = expected.filter(|version| *version != actual) {
        let message = format!(
            "Precondition failed: ResourceVersion in precondition: {expected}, ResourceVersion in \
             object meta: {actual}"
        );
        return Err(Status::conflict(resource.group(), resource.plural(), name, &message));
    }
    Ok(())
}

/// The label that lets selectors match a namespace by its name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The finalizer that the namespace controller removes after all objects in the namespace are
/// deleted.
const KUBERNETES_FINALIZER: &str = "kubernetes";

fn default(namespace: &mut Value) {
    label_with_name(namespace);
    if let Some(status) = ensure_object(namespace, "status") {
        edit::fill_zero(status, "phase", "Active");
    }
}

fn label_with_name(namespace: &mut Value) {
    let name = edit::text(namespace, "metadata.name").to_owned();
    let labels = ensure_object(namespace, "metadata").and_then(|metadata| {
        if name.is_empty() { None } else { ensure_object(metadata, "labels") }
    });
    if let Some(labels) = labels {
        set(labels, NAME_LABEL, name);
    }
}

fn prepare_create(namespace: &mut Value) {
    set(namespace, "status", json!({ "phase": "Active" }));
    label_with_name(namespace);
    let Some(spec) = ensure_object(namespace, "spec") else { return };
    let mut list = spec.get("finalizers").and_then(Value::as_array).cloned().unwrap_or_default();
    if !list.iter().any(|name| name == KUBERNETES_FINALIZER) {
        list.push(json!(KUBERNETES_FINALIZER));
    }
    set(spec, "finalizers", list);
}

/// Keeps the old status and `spec.finalizers`. Only the `namespaces/finalize` subresource may
/// change the finalizers.
fn prepare_update(new: &mut Value, old: &Value) {
    edit::take_from(new, old, "status");
    let old_spec = old.get("spec").cloned().unwrap_or_default();
    if let Some(spec) = ensure_object(new, "spec") {
        edit::take_from(spec, &old_spec, "finalizers");
    }
}

fn validate_finalizers(namespace: &At, errors: &mut FieldErrors) {
    let list = namespace.at("spec.finalizers");
    for item in list.items() {
        for fault in formats::qualified_name(item.text()) {
            list.invalid_as(errors, item.text(), fault);
        }
        metadata::known_finalizer(&list, item.text(), errors);
    }
}

/// Validates an update through the `status` or `finalize` subresource.
fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    let finalizers = new.at("spec.finalizers");
    for item in finalizers.items().filter(|_| finalizers.value != old.at("spec.finalizers").value) {
        checks::format(&item, errors, formats::qualified_name);
        metadata::known_finalizer(&item, item.text(), errors);
    }
    let (phase, reported_path) = (new.at("status.phase"), new.reported_as("status.Phase"));
    let (expected, state) = if new.has("metadata.deletionTimestamp") {
        ("Terminating", "is not empty")
    } else {
        ("Active", "is empty")
    };
    if phase.text() != expected {
        let message = format!("may only be '{expected}' if `deletionTimestamp` {state}");
        reported_path.invalid_as(errors, phase.text(), message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Status", "The lifecycle phase of the namespace.", |object, _| {
        json!(text(object, "status.phase"))
    }),
    AGE,
]);

const FIELDS: FieldLabels = FieldLabels::of(&[NAME_FIELD, "status.phase"]);

fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["status.phase"])
}
