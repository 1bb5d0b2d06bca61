//! PersistentVolume: storage that outlives pods.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, scalar_or, text, texts};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, set};
use api_base::validation::go_value;
use api_base::validation::metadata::NameRule;
use async_trait::async_trait;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use registry::{Behaviour, Registry};
use schema::Value;
use serde_json::json;
use values::formats;
use values::quantity::Amount;

use super::persistent_volume_claim::{BETA_CLASS_ANNOTATION, validate_access_modes};
use super::volume_columns::{ATTRIBUTES, MODE, STATUS, STORAGE_CLASS, short_access_modes};
use super::volume_sources::{self, SourceOwner};
use super::{amounts, pod};

/// The definition of the PersistentVolume kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_volume,
        prepare_create: |volume| {
            let now = edit::text(volume, "metadata.creationTimestamp").to_owned();
            set(volume, "status", json!({ "phase": "Pending", "lastPhaseTransitionTime": now }));
        },
        create: validate,
        update: validate_update,
        warnings: |volume, _| warnings(&At::root(volume)),
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &Volumes,
    ..Kind::of("", "PersistentVolume")
};

struct Volumes;

#[async_trait]
#[outline::bodies]
impl Behaviour for Volumes {
    /// Records the time of a change of phase, unless the client gives a new time.
    fn prepare_subresource(&self, registry: &Registry, new: &mut Value, old: &Value) {
        const TIME: &str = "lastPhaseTransitionTime";
        let (Some(status), was) = (edit::find(new, "status"), &old["status"]) else { return };
        if status[TIME].is_null() {
            edit::take_from(status, was, TIME);
        }
        if status["phase"] != was["phase"] && status[TIME] == was[TIME] {
            set(status, TIME, registry.seams().now_text());
        }
    }
}

/// The deprecated annotation that held mount options before `mountOptions` existed.
const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
/// The volume sources that do not support that annotation.
const SOURCES_WITHOUT_OPTIONS: [&str; 9] = [
    "hostPath",
    "flocker",
    "fc",
    "flexVolume",
    "portworxVolume",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

/// The volume sources that Kubernetes warns about in a pod, but not in a PersistentVolume.
const SOURCES_WITHOUT_WARNING: [&str; 3] = ["gitRepo", "flocker", "quobyte"];

fn warnings(volume: &At) -> Vec<String> {
    let mut warnings = Vec::new();
    let annotations = volume.at("metadata.annotations");
    for (name, message) in [
        (
            BETA_CLASS_ANNOTATION,
            "deprecated since v1.8; use \"storageClassName\" attribute instead",
        ),
        (MOUNT_OPTIONS, "deprecated since v1.31; use \"mountOptions\" attribute instead"),
    ] {
        let annotation = annotations.key(name);
        if annotation.is_set() {
            warnings.push(format!("{}: {message}", annotation.path()));
        }
    }
    let spec = volume.at("spec");
    let policy = spec.at("persistentVolumeReclaimPolicy");
    if policy.text() == "Recycle" {
        let message = "The Recycle reclaim policy is deprecated. Instead, the recommended approach \
                     is to use dynamic provisioning.";
        warnings.push(format!("{}: {message}", policy.path()));
    }
    for term in spec.at("nodeAffinity.required.nodeSelectorTerms").items() {
        pod::deprecations::warn_node_term(&term, false, &mut warnings);
    }
    for (source, reported_field, message) in pod::deprecations::DEPRECATED_SOURCES {
        if spec.has(source) && !SOURCES_WITHOUT_WARNING.contains(&source) {
            warnings.push(format!("{}: {message}", spec.reported_as(reported_field).path()));
        }
    }
    warnings
}

fn default_volume(volume: &mut Value) {
    if let Some(status) = ensure_object(volume, "status") {
        edit::fill_zero(status, "phase", "Pending");
    }
    let Some(spec) = ensure_object(volume, "spec") else { return };
    edit::fill_zero(spec, "persistentVolumeReclaimPolicy", "Retain");
    fill(spec, "volumeMode", "Filesystem");
    edit::with(spec, "hostPath", |path| fill(path, "type", ""));
    amounts::round_up(spec, "capacity");
    pod::default_network_volume(spec);
}

const SOURCES: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

fn validate(volume: &At, errors: &mut FieldErrors) {
    let spec = &volume.at("spec");
    let (modes, capacity) = (spec.at("accessModes"), spec.at("capacity"));
    if modes.is_empty() {
        modes.required(errors, "");
    }
    validate_access_modes(&modes, errors);
    if capacity.is_empty() {
        capacity.required(errors, "");
    }
    if capacity.len() != 1 || !capacity.key("storage").is_set() {
        // The error shows an empty map as absent, because normalization has dropped the map.
        capacity.not_supported_as(errors, capacity.value.into(), &["storage"]);
    }
    for (_, amount) in capacity.entries() {
        amounts::validate_capacity(&amount, errors);
        if Amount::from_json(amount.value) <= Some(Amount::ZERO) {
            amount.invalid_as(
                errors,
                amounts::format_quantity(amount.value),
                "must be greater than zero",
            );
        }
    }
    let policy = spec.at("persistentVolumeReclaimPolicy");
    checks::optional_one_of(&policy, errors, &["Delete", "Recycle", "Retain"]);
    let affinity = spec.at("nodeAffinity");
    if affinity.is_set() {
        let required = affinity.at("required");
        if required.is_set() {
            pod::scheduling::validate_node_selector(&required, errors);
        } else {
            required.required(errors, "must specify required node constraints");
        }
    }
    validate_source(spec, volume.text_of("metadata.name"), errors);
    checks::optional_format(&spec.at("storageClassName"), errors, formats::dns_subdomain);
    checks::one_of(&spec.at("volumeMode"), errors, &["Block", "Filesystem"]);
    let annotations = volume.at("metadata.annotations");
    if annotations.key(MOUNT_OPTIONS).is_set()
        && SOURCES_WITHOUT_OPTIONS.iter().any(|it| spec.has(it))
    {
        annotations
            .reported_as(MOUNT_OPTIONS)
            .forbidden(errors, "may not specify mount options for this volume type");
    }
    let class = spec.at("volumeAttributesClassName");
    if class.is_set() && class.is_empty() {
        class.required(errors, "an empty string is disallowed");
    }
    checks::optional_format(&class, errors, formats::dns_subdomain);
    if class.is_set() && !spec.has("csi") {
        spec.at("csi").required(errors, "has to be specified when using volumeAttributesClassName");
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate(new, errors);
    let (mut spec, old_spec) = (new.at("spec").value.clone(), old.at("spec"));
    // A volume that was created before its driver could expand it may get the secret for that.
    if !old_spec.has("csi.controllerExpandSecretRef") {
        edit::with(&mut spec, "csi", |csi| edit::remove(csi, "controllerExpandSecretRef"));
    }
    if SOURCES.iter().any(|name| spec[name] != old_spec.value[name]) {
        let message = "spec.persistentvolumesource is immutable after creation";
        new.reported_as("spec.persistentvolumesource").forbidden(errors, message);
    }
    // Compat: the next two paths omit `spec`.
    checks::immutable(
        &new.reported_as("volumeMode").with(&spec["volumeMode"]),
        &old_spec.at("volumeMode"),
        errors,
    );
    let affinity = new.at("spec.nodeAffinity");
    if old_spec.has("nodeAffinity")
        && !is_same_affinity(affinity.value, old_spec.at("nodeAffinity").value)
    {
        let message = "field is immutable, except for updating from beta label to GA";
        new.reported_as("nodeAffinity").invalid_as(
            errors,
            go_value::format(affinity.value, "core/v1.VolumeNodeAffinity"),
            message,
        );
    }
    let class = new.at("spec.volumeAttributesClassName");
    if old_spec.has("volumeAttributesClassName") && !class.is_set() {
        class.forbidden(errors, "update from non-nil value to nil is forbidden");
    }
}

/// Returns whether two node affinities are equal, except that beta labels may be replaced by their
/// successors.
fn is_same_affinity(new: &Value, old: &Value) -> bool {
    const SUCCESSORS: [(&str, &str); 5] = [
        ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
        ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        ("beta.kubernetes.io/os", "kubernetes.io/os"),
        ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
        ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ];
    match (new, old) {
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len()
                && new.iter().zip(old).all(|(new, old)| is_same_affinity(new, old))
        }
        (Value::Object(members), Value::Object(before)) => {
            let is_renamed = SUCCESSORS.contains(&(edit::text(old, "key"), edit::text(new, "key")));
            let is_same = |(name, member): (&String, _)| {
                (name == "key" && is_renamed) || is_same_affinity(member, &old[name])
            };
            members.len() == before.len() && members.iter().all(is_same)
        }
        _ => new == old,
    }
}

/// Validates that a spec has exactly one volume source, and that source.
pub(crate) fn validate_source(spec: &At, volume_name: &str, errors: &mut FieldErrors) {
    let mut given = 0;
    for name in SOURCES.into_iter().filter(|name| spec.has(name)) {
        given += 1;
        // Compat: kube-apiserver accepts `flexVolume` beside a source that it checks earlier.
        if given > 1 && name != "flexVolume" {
            volume_sources::reject_second(spec, name, errors);
            continue;
        }
        volume_sources::validate(spec, name, SourceOwner::PersistentVolume(volume_name), errors);
        if name == "local" && !spec.has("nodeAffinity") {
            spec.at("nodeAffinity").required(errors, "Local volume requires node affinity");
        }
    }
    if given == 0 {
        spec.required(errors, "must specify a volume type");
    }
    let recycled = spec.text_of("persistentVolumeReclaimPolicy") == "Recycle";
    let path = spec.text_of("hostPath.path");
    let depth = path.split('/').fold(0_usize, |depth, part| match part {
        "" | "." => depth,
        ".." => depth.saturating_sub(1),
        _ => depth + 1,
    });
    if path.starts_with('/') && depth == 0 && recycled {
        let message = "may not be 'recycle' for a hostPath mount of '/'";
        spec.at("persistentVolumeReclaimPolicy").forbidden(errors, message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Capacity", "The storage capacity of the volume.", |object, _| {
        json!(scalar_or(at(object, "spec.capacity.storage"), "0"))
    }),
    Column::string("Access Modes", "The ways in which the volume can be mounted.", |object, _| {
        json!(short_access_modes(&texts(object, "spec.accessModes")))
    }),
    Column::string(
        "Reclaim Policy",
        "What happens to the volume when its claim is deleted.",
        |object, _| json!(text(object, "spec.persistentVolumeReclaimPolicy")),
    ),
    STATUS,
    Column::string("Claim", "The claim that the volume is bound to.", |object, _| {
        match at(object, "spec.claimRef") {
            Value::Null => json!(""),
            claim => json!(format!("{}/{}", text(claim, "namespace"), text(claim, "name"))),
        }
    }),
    STORAGE_CLASS,
    ATTRIBUTES,
    Column::string("Reason", "The reason for the volume's current phase.", |object, _| {
        json!(text(object, "status.reason"))
    }),
    AGE,
    MODE,
]);
