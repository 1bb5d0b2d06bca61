//! VolumeAttachment: a request to attach a volume to a node.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{boolean_or, text};
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{ResourceRule, StatusMetadata};
use serde_json::json;
use values::formats;

/// The validation, storage rules and table columns of VolumeAttachment.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: |it, errors| validate_attachment(&it.at("spec"), errors),
        update: |new, old, errors| {
            validate_attachment(&new.at("spec"), errors);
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
    let (source, attacher) = (spec.at("source"), spec.at("attacher"));
    let name = source.at("persistentVolumeName");
    match (source.has("inlineVolumeSpec"), name.is_set()) {
        (false, false) => source.required(errors, ONE),
        (true, true) => source.forbidden(errors, ONE),
        (false, true) if name.is_empty() => {
            name.required(errors, "must specify non empty persistentVolumeName");
        }
        _ => {}
    }
    checks::format(&spec.at("nodeName"), errors, formats::dns_subdomain);
    if name.is_set() {
        checks::format(&name, errors, formats::dns_subdomain);
    }
    checks::required_format(&attacher, errors, formats::any_case_subdomain);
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
