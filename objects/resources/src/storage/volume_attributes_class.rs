//! VolumeAttributesClass: a set of volume attributes that can be changed after provisioning.

use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use serde_json::json;

/// The validation, storage rules and table columns of VolumeAttributesClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: |class, errors| {
            checks::required(&class.at("driverName"), errors);
            if class.at("parameters").is_empty() {
                let message = "must contain at least one key/value pair";
                class.at("parameters").required(errors, message);
            }
        },
        update: |new, old, errors| {
            for field in ["driverName", "parameters"] {
                if new.at(field).value != old.at(field).value {
                    let message = format!("updates to {field} are forbidden.");
                    new.at(field).forbidden(errors, message);
                }
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "VolumeAttributesClass")
};

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("DriverName", "The driver that applies the attributes.", |object, _| {
        json!(text(object, "driverName"))
    }),
    AGE,
]);
