//! PersistentVolume: storage that outlives pods.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, scalar_or, text, texts};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, set};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::quantity::Amount;

use super::persistent_volume_claim::{BETA_CLASS_ANNOTATION, validate_access_modes};
use super::volume_columns::{ATTRIBUTES, MODE, STATUS, STORAGE_CLASS, short_access_modes};
use super::{amounts, pod, volumes};

/// The definition of the PersistentVolume kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_volume,
        prepare_create: |volume| {
            let now = edit::text(volume, "metadata.creationTimestamp").to_owned();
            set(volume, "status", json!({ "phase": "Pending", "lastPhaseTransitionTime": now }));
        },
        prepare_status: |new, old| {
            edit::take_from(new, old, "spec");
            if let (Some(status), Some(was)) = (edit::find(new, "status"), old.get("status"))
                && edit::is_zero(status.get("lastPhaseTransitionTime"))
            {
                edit::take_from(status, was, "lastPhaseTransitionTime");
            }
        },
        create: |it, errors| validate_spec(&it.at("spec"), errors),
        update: |new, old, errors| {
            validate_spec(&new.at("spec"), errors);
            if SOURCES
                .iter()
                .any(|name| new.at("spec").at(name).value != old.at("spec").at(name).value)
            {
                let message = "spec.persistentvolumesource is immutable after creation";
                new.reported_as("spec.persistentvolumesource").forbidden(errors, message);
            }
            let field = "spec.volumeMode";
            checks::immutable(&new.at(field), &old.at(field), errors);
        },
        warnings: |volume, _| warnings(&At::root(volume)),
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("", "PersistentVolume")
};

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
        (
            "volume.beta.kubernetes.io/mount-options",
            "deprecated since v1.31; use \"mountOptions\" attribute instead",
        ),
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

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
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
    validate_source(spec, errors);
    checks::optional_one_of(&spec.at("volumeMode"), errors, &["Block", "Filesystem"]);
}

fn validate_source(spec: &At, errors: &mut FieldErrors) {
    let mut given = 0;
    for name in SOURCES.iter().filter(|name| spec.has(name)) {
        given += 1;
        let source = spec.at(name);
        if given > 1 {
            source.forbidden(errors, "may not specify more than 1 volume type");
            continue;
        }
        match *name {
            "hostPath" | "local" => {
                checks::required(&source.at("path"), errors);
            }
            "nfs" => {
                checks::required(&source.at("server"), errors);
                let path = source.at("path");
                checks::required(&path, errors);
                if !path.text().starts_with('/') {
                    path.invalid_as(errors, path.text(), "must be an absolute path");
                }
            }
            "csi" => {
                volumes::validate_driver_name(&source.at("driver"), errors);
                checks::required(&source.at("volumeHandle"), errors);
            }
            _ => {}
        }
    }
    if spec.has("local") && !spec.has("nodeAffinity") {
        spec.at("nodeAffinity").required(errors, "Local volume requires node affinity");
    }
    if given == 0 {
        spec.required(errors, "must specify a volume type");
    }
    let recycled = spec.text_of("persistentVolumeReclaimPolicy") == "Recycle";
    if spec.text_of("hostPath.path") == "/" && recycled {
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
