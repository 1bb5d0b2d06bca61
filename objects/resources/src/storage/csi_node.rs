//! CSINode: the storage drivers that run on a node.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::count;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit, go_value};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{ResourceRule, StatusMetadata};
use serde_json::json;
use values::formats;

use crate::core::volumes;

/// The validation, storage rules and table columns of CSINode.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        drop_disabled_fields: |new, old| {
            edit::drop_disabled(new, old, "status", &["storageHealth"])
        },
        create: |node, errors| validate_drivers(&node.at("spec.drivers"), errors),
        update: validate_node_update,
        ..GENERIC
    },
    rule: ResourceRule {
        unconditional_update: false,
        returns_deleted: true,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "CSINode")
};

fn validate_drivers(list: &At, errors: &mut FieldErrors) {
    let mut names = HashSet::new();
    for driver in list.items() {
        let (name, id) = (driver.at("name"), driver.at("nodeID"));
        volumes::validate_driver_name(&name, errors);
        if checks::required(&id, errors) && id.text().len() > 256 {
            id.invalid(errors, "must be 256 characters or less");
        }
        let count = driver.at("allocatable.count");
        checks::non_negative(&count, errors);
        if !names.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        validate_topology_keys(&driver, errors);
    }
}

/// Validates a driver's topology keys. Compat: errors are reported on the driver, not on the key.
fn validate_topology_keys(driver: &At, errors: &mut FieldErrors) {
    let mut keys = HashSet::new();
    for key in driver.at("topologyKeys").items() {
        if !keys.insert(key.text()) {
            driver.duplicate_as(errors, key.text());
        }
        if key.is_empty() {
            driver.required(errors, "");
        }
        for fault in formats::qualified_name(key.text()) {
            driver.invalid_as(errors, key.text(), fault);
        }
    }
}

/// Validates an update. An existing driver entry is immutable, except for its allocatable volume
/// count.
fn validate_node_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let (list, was) = (new.at("spec.drivers"), old.at("spec.drivers"));
    validate_drivers(&list, errors);
    let by_name = list.by_name();
    for before in was.items() {
        let Some(now) = by_name.get(before.text_of("name")) else {
            continue;
        };
        let fixed = ["nodeID", "topologyKeys"];
        if fixed.iter().any(|field| now.at(field).value != before.at(field).value) {
            let mut driver = now.value.clone();
            edit::remove(&mut driver, "allocatable");
            list.invalid_as(
                errors,
                go_value::format(&driver, "storage/v1.CSINodeDriver"),
                checks::IMMUTABLE,
            );
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer("Drivers", "How many drivers the node has.", |object, _| {
        json!(count(object, "spec.drivers"))
    }),
    AGE,
]);
