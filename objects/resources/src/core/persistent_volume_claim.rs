//! PersistentVolumeClaim: a request for storage.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, scalar_or, text, texts};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, set, with};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::formats;
use values::quantity::Amount;

use super::amounts;
use super::volume_columns::{ATTRIBUTES, MODE, STATUS, STORAGE_CLASS, short_access_modes};

/// The definition of the PersistentVolumeClaim kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_claim,
        default_stored: |claim| with(claim, "spec", copy_data_source),
        prepare_create: |claim| {
            set(claim, "status", json!({ "phase": "Pending" }));
            edit::with(claim, "spec", normalize_data_sources);
        },
        prepare_update: |new, old| {
            if edit::has_any(old, &["spec.dataSource", "spec.dataSourceRef"]) {
                with(new, "spec", copy_data_source);
            } else {
                with(new, "spec", normalize_data_sources);
            }
        },
        drop_disabled_fields: |new, old| {
            edit::drop_disabled(new, old, "", &["status.healthStatus"])
        },
        create: |claim, errors| validate_claim_spec(&claim.at("spec"), errors),
        update: validate_claim_update,
        status: |claim, _, errors| validate_status(&claim.at("status"), errors),
        warnings: |claim, _| warnings(&At::root(claim)),
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, writes_first_update: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("", "PersistentVolumeClaim")
};

/// The deprecated annotation that named the storage class before `storageClassName` existed.
pub const BETA_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

fn warnings(claim: &At) -> Vec<String> {
    let mut warnings = Vec::new();
    let annotations = claim.at("metadata.annotations");
    let class = annotations.key(BETA_CLASS_ANNOTATION);
    if class.is_set() {
        let message = "deprecated since v1.8; use \"storageClassName\" attribute instead";
        warnings.push(format!("{}: {message}", class.path()));
    }
    add_claim_spec_warnings(&claim.at("spec"), &mut warnings);
    warnings
}

/// Adds the warnings for the spec of a claim or of a claim template.
pub(crate) fn add_claim_spec_warnings(spec: &At, warnings: &mut Vec<String>) {
    for side in ["resources.requests", "resources.limits"] {
        amounts::warn_fractional_bytes(&spec.at(side).key("storage"), warnings);
    }
}

/// Sets the defaults of a PersistentVolumeClaim.
pub(crate) fn default_claim(claim: &mut Value) {
    if let Some(status) = ensure_object(claim, "status") {
        fill(status, "phase", "Pending");
        amounts::round_up(status, "capacity");
        amounts::round_up(status, "allocatedResources");
    }
    with(claim, "spec", |spec| {
        fill(spec, "volumeMode", "Filesystem");
        amounts::round_up_requirements(spec);
    });
}

const ACCESS_MODES: [&str; 4] =
    ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Validates the access modes of a volume or claim.
pub(crate) fn validate_access_modes(modes: &At, errors: &mut FieldErrors) {
    for mode in modes.items() {
        if !ACCESS_MODES.contains(&mode.text()) {
            modes.with(mode.value).not_supported(errors, &ACCESS_MODES);
        }
    }
    let is_once_pod = |mode: &At| mode.text() == "ReadWriteOncePod";
    let known = |mode: &At| ACCESS_MODES.contains(&mode.text());
    if modes.items().any(|mode| is_once_pod(&mode))
        && modes.items().any(|mode| known(&mode) && !is_once_pod(&mode))
    {
        modes.forbidden(errors, "may not use ReadWriteOncePod with other access modes");
    }
}

/// Validates the spec of a claim or of a claim template.
pub(crate) fn validate_claim_spec(spec: &At, errors: &mut FieldErrors) {
    let modes = spec.at("accessModes");
    if modes.is_empty() {
        modes.required(errors, "at least 1 access mode is required");
    }
    checks::label_selector(&spec.at("selector"), errors);
    validate_access_modes(&modes, errors);
    let resources = spec.at("resources");
    let requested = spec.at("resources.requests.storage");
    let storage = resources.key("storage").with(requested.value);
    if !storage.is_set() {
        storage.required(errors, "");
    } else if Amount::from_json(storage.value) <= Some(Amount::ZERO) {
        storage.invalid_as(
            errors,
            amounts::format_quantity(storage.value),
            "must be greater than zero",
        );
    }
    checks::optional_format(&spec.at("storageClassName"), errors, formats::dns_subdomain);
    checks::one_of(&spec.at("volumeMode"), errors, &["Block", "Filesystem"]);
    validate_data_sources(spec, errors);
    let attributes = spec.at("volumeAttributesClassName");
    checks::optional_format(&attributes, errors, formats::dns_subdomain);
}

/// Validates `dataSource` and `dataSourceRef`, which name the object that populates the new volume.
fn validate_data_sources(spec: &At, errors: &mut FieldErrors) {
    let (source, reference) = (spec.at("dataSource"), spec.at("dataSourceRef"));
    for at in [&source, &reference].into_iter().filter(|at| at.is_set()) {
        checks::required(&at.at("name"), errors);
        checks::required(&at.at("kind"), errors);
        let (group, kind) = (at.at("apiGroup"), at.text_of("kind"));
        if group.is_empty() && kind != "PersistentVolumeClaim" {
            let message = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            at.invalid_as(errors, kind, message);
        }
        checks::optional_format(&group, errors, formats::dns_subdomain);
        checks::optional_format(&at.of_any_type().at("namespace"), errors, formats::dns_label);
    }
    // Compat: these errors show the spec as an empty object.
    let empty = || json!({});
    if !source.is_set() || !reference.is_set() {
        return;
    }
    if !reference.at("namespace").is_empty() {
        let message = "may not be specified when dataSourceRef.namespace is specified";
        spec.invalid_as(errors, empty(), message);
    } else if ["apiGroup", "kind", "name"]
        .iter()
        .any(|field| source.at(field).value != reference.at(field).value)
    {
        spec.invalid_as(errors, empty(), "must match dataSourceRef");
    }
}

/// Fills in `dataSource` or `dataSourceRef` from the other field, for claims stored before
/// Kubernetes 1.24. Never drops a field.
fn copy_data_source(spec: &mut Value) {
    let (old, new) = (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned());
    match (old, new) {
        (Some(old), None) => set(spec, "dataSourceRef", old),
        (None, Some(new)) if edit::text(&new, "namespace").is_empty() => {
            set(spec, "dataSource", new)
        }
        _ => {}
    }
}

/// Makes `dataSource` and `dataSourceRef` of a new claim consistent.
///
/// Compat: `dataSource` is dropped if it names a kind that only `dataSourceRef` supports.
/// `dataSourceRef` is dropped if it names another namespace.
fn normalize_data_sources(spec: &mut Value) {
    let mut take = |field| spec.as_object_mut().and_then(|spec| spec.remove(field));
    let (old, new) = (take("dataSource"), take("dataSourceRef"));
    let new = new.filter(|source| edit::text(source, "namespace").is_empty());
    let is_legacy_source = |source: &Value| {
        let is = |field, text| edit::text(source, field) == text;
        (is("kind", "PersistentVolumeClaim") && is("apiGroup", ""))
            || (is("kind", "VolumeSnapshot") && is("apiGroup", "snapshot.storage.k8s.io"))
    };
    let old = old.filter(|source| new.is_some() || is_legacy_source(source));
    for (field, source) in [
        ("dataSource", old.as_ref().or(new.as_ref())),
        ("dataSourceRef", new.as_ref().or(old.as_ref())),
    ] {
        if let Some(source) = source {
            set(spec, field, source.clone());
        }
    }
}

fn validate_claim_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let (spec, old_spec) = (new.at("spec"), old.at("spec"));
    validate_claim_spec(&spec, errors);
    let mut allowed = old_spec.value.clone();
    if old_spec.text_of("volumeName").is_empty() {
        edit::take_from(&mut allowed, spec.value, "volumeName");
    }
    // The class can be set once. If the deprecated annotation names one, it must be that class.
    let [annotated, old_annotated] =
        [new, old].map(|it| &it.at("metadata.annotations").value[BETA_CLASS_ANNOTATION]);
    let class = spec.at("storageClassName");
    let sets_class = !old_spec.has("storageClassName")
        && class.is_set()
        && (old_annotated.is_null() || old_annotated == class.value);
    if sets_class {
        edit::take_from(&mut allowed, spec.value, "storageClassName");
    }
    let text = annotated.as_str().unwrap_or_default();
    if text != old_annotated.as_str().unwrap_or_default() && !(sets_class && annotated.is_null()) {
        new.at("metadata.annotations").reported_as(BETA_CLASS_ANNOTATION).invalid_as(
            errors,
            text,
            checks::IMMUTABLE,
        );
    }
    if old.text_of("status.phase") == "Bound" {
        edit::take_from(&mut allowed, spec.value, "volumeAttributesClassName");
        if let Some(requests) = edit::find(&mut allowed, "resources.requests") {
            set(requests, "storage", spec.at("resources.requests.storage").value.clone());
        }
    }
    if allowed != *spec.value {
        let message = "spec is immutable after creation except resources.requests and \
            volumeAttributesClassName for bound claims\n";
        spec.forbidden(errors, message);
    }
    let size = |at: At| Amount::from_json(at.value).unwrap_or(Amount::ZERO);
    let requested = spec.at("resources.requests.storage");
    // Compat: the storage request may be reduced, as long as it stays above the current capacity.
    let shrinks = size(requested) < size(old_spec.at("resources.requests.storage"));
    if shrinks && size(requested) <= size(old.at("status.capacity.storage")) {
        requested.forbidden(errors, "field can not be less than status.capacity");
    }
    // Compat: the error's field path omits the `spec` prefix.
    let (mode, before) = (spec.at("volumeMode"), old_spec.at("volumeMode"));
    checks::immutable(&new.reported_as("volumeMode").with(mode.value), &before, errors);
    let attributes = spec.at("volumeAttributesClassName");
    let is_cleared =
        attributes.is_empty() && attributes.value != old_spec.at("volumeAttributesClassName").value;
    if is_cleared && old.has("status.currentVolumeAttributesClassName") {
        let value = if attributes.is_set() { "empty string" } else { "nil" };
        let reason = "when status.currentVolumeAttributesClassName is not nil";
        attributes.forbidden(errors, format!("update to {value} is forbidden {reason}"));
    }
}

fn validate_status(status: &At, errors: &mut FieldErrors) {
    const RESIZE_STATES: [&str; 5] = [
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    for (_, amount) in status.at("capacity").entries() {
        amounts::validate_capacity(&amount, errors);
    }
    let (states, allocated) =
        (status.at("allocatedResourceStatuses"), status.at("allocatedResources"));
    for (name, state) in states.entries() {
        validate_resource_key(&states, name, errors);
        if !RESIZE_STATES.contains(&state.text()) {
            // Compat: the error shows the name of the resource, not the state.
            states.not_supported_as(errors, name.into(), &RESIZE_STATES);
        }
    }
    for (name, amount) in allocated.entries() {
        if validate_resource_key(&allocated, name, errors) {
            amounts::validate_capacity(&amount, errors);
        }
    }
}

/// Validates that a key of a map is `storage` or has a third party's domain, and returns whether
/// it is valid.
fn validate_resource_key(map: &At, name: &str, errors: &mut FieldErrors) -> bool {
    let (key, known) = (Value::from(name), errors.len());
    checks::format(&map.with(&key), errors, formats::qualified_name);
    if errors.len() == known && values::usage::is_native(name) {
        checks::one_of(&map.with(&key), errors, &["storage"]);
    }
    errors.len() == known
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    STATUS,
    Column::string("Volume", "The volume that backs the claim.", |object, _| {
        json!(text(object, "spec.volumeName"))
    }),
    Column::string("Capacity", "The storage capacity of the volume.", |object, _| {
        json!(if_bound(object, || scalar_or(at(object, "status.capacity.storage"), "0")))
    }),
    Column::string("Access Modes", "The ways in which the volume can be mounted.", |object, _| {
        json!(if_bound(object, || short_access_modes(&texts(object, "status.accessModes"))))
    }),
    STORAGE_CLASS,
    ATTRIBUTES,
    AGE,
    MODE,
]);

/// Returns a column value that describes the claim's volume, or an empty string if the claim has no
/// volume yet.
fn if_bound(claim: &Value, value: impl Fn() -> String) -> String {
    if text(claim, "spec.volumeName").is_empty() { String::new() } else { value() }
}
