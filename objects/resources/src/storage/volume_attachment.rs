//! VolumeAttachment: a request to attach a volume to a node.

use api_base::status::{BadValue, FieldError, FieldErrorKind, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{boolean_or, text};
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{ResourceRule, StatusMetadata};
use serde_json::json;
use values::formats;

use crate::core::persistent_volume::validate_source;
use crate::core::persistent_volume_claim::validate_access_modes;
use crate::core::volumes;

/// The validation, storage rules and table columns of VolumeAttachment.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: |attachment, errors| {
            validate_attachment(&attachment.at("spec"), errors);
            validate_attacher(&attachment.at("spec.attacher"), errors);
        },
        status: |new, _, errors| validate_status(&new.at("status"), errors),
        update: |new, old, errors| {
            validate_attachment(&new.at("spec"), errors);
            // Compat: an update words these errors differently.
            if new.at("spec").value != old.at("spec").value {
                volumes::validate_driver_name(&new.at("spec.attacher"), errors);
            }
            checks::immutable_without_value(&new.at("spec"), &old.at("spec"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule {
        unconditional_update: false,
        returns_deleted: true,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "VolumeAttachment")
};

fn validate_attachment(spec: &At, errors: &mut FieldErrors) {
    const ONE: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    let source = spec.at("source");
    let name = source.at("persistentVolumeName");
    match (source.has("inlineVolumeSpec"), name.is_set()) {
        (false, false) => source.required(errors, ONE),
        (true, true) => source.forbidden(errors, ONE),
        (false, true) if name.is_empty() => {
            name.required(errors, "must specify non empty persistentVolumeName");
        }
        (true, false) => validate_inline_volume(&source.at("inlineVolumeSpec"), errors),
        _ => {}
    }
    checks::format(&spec.at("nodeName"), errors, formats::dns_subdomain);
    if name.is_set() {
        checks::format(&name, errors, formats::dns_subdomain);
    }
}

fn validate_attacher(attacher: &At, errors: &mut FieldErrors) {
    const CHARACTERS_MAX: usize = 63;
    if !checks::required(attacher, errors) {
        return;
    }
    for fault in formats::any_case_subdomain(attacher.text()) {
        attacher.invalid(errors, fault.replace("253 characters", "253 bytes"));
    }
    if attacher.text().chars().count() > CHARACTERS_MAX {
        errors.push(FieldError {
            path: attacher.path(),
            kind: FieldErrorKind::TooLong,
            value: BadValue::Omitted,
            detail: format!("may not be more than {CHARACTERS_MAX} characters"),
        });
    }
}

/// Validates the spec of a volume that a pod declares itself, and that has no PersistentVolume.
fn validate_inline_volume(spec: &At, errors: &mut FieldErrors) {
    const CONTEXT: &str = "in the context of inline volumes";
    for field in ["claimRef", "capacity", "nodeAffinity", "storageClassName"] {
        if spec.has(field) {
            spec.at(field).forbidden(errors, format!("may not be specified {CONTEXT}"));
        }
    }
    if !spec.has("csi") {
        spec.at("csi").required(errors, format!("has to be specified {CONTEXT}"));
    }
    checks::required(&spec.at("accessModes"), errors);
    validate_access_modes(&spec.at("accessModes"), errors);
    validate_source(spec, "", errors);
    let (policy, mode) = (spec.at("persistentVolumeReclaimPolicy"), spec.at("volumeMode"));
    if !policy.is_empty() && policy.text() != "Retain" {
        policy.forbidden(errors, format!("may only be Retain {CONTEXT}"));
    }
    if mode.is_set() && mode.text() != "Filesystem" {
        mode.forbidden(
            errors,
            format!("may not specify volumeMode other than Filesystem {CONTEXT}"),
        );
    }
}

fn validate_status(status: &At, errors: &mut FieldErrors) {
    const METADATA_BYTES_MAX: usize = 256 * 1024;
    const MESSAGE_BYTES_MAX: usize = 1024;
    let metadata = status.at("attachmentMetadata");
    let bytes: usize = metadata.entries().map(|(key, value)| key.len() + value.text().len()).sum();
    if bytes > METADATA_BYTES_MAX {
        metadata.too_long(errors, METADATA_BYTES_MAX);
    }
    for error in [status.at("attachError"), status.at("detachError")] {
        if error.text_of("message").len() > MESSAGE_BYTES_MAX {
            error.at("message").too_long(errors, MESSAGE_BYTES_MAX);
        }
        checks::in_range(&error.at("errorCode"), errors, 0, i32::MAX.into());
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Attacher", "The driver that attaches the volume.", |object, _| {
        json!(text(object, "spec.attacher"))
    })
    .named(),
    Column::string("PV", "The volume.", |object, _| {
        json!(text(object, "spec.source.persistentVolumeName"))
    }),
    Column::string("Node", "The node.", |object, _| json!(text(object, "spec.nodeName"))),
    Column::boolean("Attached", "Whether the volume is attached.", |object, _| {
        json!(boolean_or(object, "status.attached", false))
    }),
    AGE,
]);
