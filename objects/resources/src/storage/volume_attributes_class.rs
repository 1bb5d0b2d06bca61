//! VolumeAttributesClass: a set of volume attributes that can be changed after provisioning.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use serde_json::json;

use super::storage_class::{validate_parameters, validate_provisioner};

/// The validation, storage rules and table columns of VolumeAttributesClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: validate_class,
        update: |new, old, errors| {
            for field in ["driverName", "parameters"] {
                if new.at(field).value != old.at(field).value {
                    let message = format!("updates to {field} are forbidden.");
                    new.at(field).forbidden(errors, message);
                }
            }
            validate_class(new, errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "VolumeAttributesClass")
};

fn validate_class(class: &At, errors: &mut FieldErrors) {
    let (driver, parameters) = (class.at("driverName"), class.at("parameters"));
    checks::required(&driver, errors);
    validate_provisioner(&driver, errors);
    validate_parameters(&parameters, errors);
    if parameters.is_empty() {
        parameters.required(errors, "must contain at least one key/value pair");
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("DriverName", "The driver that applies the attributes.", |object, _| {
        json!(text(object, "driverName"))
    }),
    AGE,
]);
