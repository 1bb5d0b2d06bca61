//! ResourceClaimTemplate: a template from which a separate ResourceClaim is created for each pod.

use api_base::status::{BadValue, FieldErrors, json_html};
use api_base::validation::at::At;
use api_base::validation::edit::{drop_disabled, with};
use api_base::validation::{checks, go_value, metadata};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::ResourceRule;

use super::claim_access::ClaimAccess;
use super::device_class::COLUMNS;
use super::devices;

/// The defaults, validation, storage rules and table columns of ResourceClaimTemplate.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |template| with(template, "spec.spec", devices::default_claim),
        drop_disabled_fields: |new, old| {
            drop_disabled(new, old, "spec.spec", devices::DERIVED_ATTRIBUTES);
        },
        create: |template, errors| validate_spec(&template.at("spec"), errors),
        update: validate_update,
        ..NAMED
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &ClaimAccess { requests: "spec.spec.devices.requests" },
    ..Kind::of("resource.k8s.io", "ResourceClaimTemplate")
};

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let metadata = spec.at("metadata");
    for (name, _) in metadata.entries() {
        match name {
            "annotations" => metadata::annotations(&metadata.at("annotations"), errors),
            "labels" => checks::labels(&metadata.at("labels"), errors),
            // Compat: the path is the name of the Go field with its first letter in lower case.
            "uid" => metadata.reported_as("uID").forbidden(errors, "cannot be set"),
            _ => metadata.reported_as(name).forbidden(errors, "cannot be set"),
        }
    }
    devices::validate_claim(&spec.at("spec"), errors);
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let spec = new.at("spec");
    if spec.value != old.at("spec").value {
        validate_spec(&spec, errors);
        spec.invalid_as(errors, format_spec(&spec), checks::IMMUTABLE);
    }
}

/// Formats a spec as kube-apiserver prints its internal type, which embeds the metadata.
fn format_spec(spec: &At) -> BadValue {
    let metadata = spec.at("metadata");
    let maps = ["labels", "annotations"].into_iter().filter(|name| metadata.has(name));
    let maps: String =
        maps.map(|name| format!("\"{name}\":{},", json_html(metadata.at(name).value))).collect();
    match go_value::format(spec.at("spec").value, "resource/v1.ResourceClaimSpec") {
        BadValue::Raw(claim) => {
            BadValue::Raw(format!("{{{maps}\"Spec\":{}}}", claim.replace("\"Cel\":", "\"CEL\":")))
        }
        other => other,
    }
}
