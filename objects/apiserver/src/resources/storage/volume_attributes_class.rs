//! VolumeAttributesClass: a set of volume attributes that can be changed after provisioning.

use serde_json::json;

use crate::registry::kind::{GENERIC, Hooks, Kind};
use crate::registry::rules::ResourceRule;
use crate::tables::columns::{AGE, Column, NAME, Printer};
use crate::tables::read::text;
use crate::validation::checks;
use crate::validation::metadata::NameRule;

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
