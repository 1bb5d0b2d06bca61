//! ResourceSlice: the devices that a driver makes available.

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{each, fill};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};
use registry::selectable::{Fields, NAME_FIELD, scalars};
use schema::Value;
use serde_json::json;
use values::formats;

use super::devices;
use crate::core::pod::scheduling::validate_node_selector;
use crate::core::volumes::validate_driver_name;

/// The defaults, validation, storage rules and table columns of ResourceSlice.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        prepare_create: default_time_added,
        create: |slice, errors| validate_slice(&slice.at("spec"), errors),
        update: validate_update,
        ..NAMED
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        returns_deleted: true,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("resource.k8s.io", "ResourceSlice")
};

/// Defaults `timeAdded` of each device taint to the creation time.
fn default_time_added(slice: &mut Value) {
    let now = slice["metadata"]["creationTimestamp"].clone();
    each(slice, "spec.devices", |device| {
        each(device, "taints", |taint| fill(taint, "timeAdded", now.clone()));
    });
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_slice(&new.at("spec"), errors);
    for field in ["spec.pool.name", "spec.driver", "spec.nodeName"] {
        checks::immutable(&new.at(field), &old.at(field), errors);
    }
}

fn validate_slice(spec: &At, errors: &mut FieldErrors) {
    validate_driver_name(&spec.at("driver"), errors);
    let pool = spec.at("pool");
    devices::validate_pool_name(&pool.at("name"), errors);
    let (slices, generation) = (pool.at("resourceSliceCount"), pool.at("generation"));
    if slices.int() <= 0 {
        slices.invalid_as(errors, slices.int(), "must be greater than zero");
    }
    if generation.int() < 0 {
        generation.invalid(errors, "must be greater than or equal to zero");
    }
    validate_node_selection(spec, errors);
    let (counters, devices) = (spec.at("sharedCounters"), spec.at("devices"));
    if counters.is_set() && devices.is_set() {
        spec.invalid_as(errors, "", "only one of `sharedCounters` or `devices` is allowed");
    }
    devices.items().for_each(|device| validate_device(&device, errors));
    for list in [&devices, &counters] {
        checks::unique(list.items().map(|it| it.text_of("name")), errors, |index, errors, name| {
            list.index(index).duplicate_as(errors, name);
        });
    }
    for set in counters.items() {
        checks::required_format(&set.at("name"), errors, formats::dns_label);
        checks::required(&set.at("counters"), errors);
    }
}

/// Validates that exactly one of the four fields that select the devices' nodes is set.
fn validate_node_selection(spec: &At, errors: &mut FieldErrors) {
    const WAYS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
    const ONE: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, \
                       `perDeviceNodeSelection` is required";
    let mut given = Vec::new();
    for way in WAYS {
        let place = spec.at(way);
        match way {
            _ if !place.is_set() => continue,
            "nodeName" if place.is_empty() => {
                place.invalid(errors, "must be either unset or set to a non-empty string");
                continue;
            }
            "nodeName" => checks::format(&place, errors, formats::dns_subdomain),
            "nodeSelector" => {
                validate_node_selector(&place, errors);
                let terms = place.at("nodeSelectorTerms");
                if terms.len() != 1 {
                    terms.invalid(errors, "must have exactly one node selector term");
                }
            }
            _ if !place.flag() => {
                place.invalid(errors, "must be either unset or set to true");
                continue;
            }
            _ => {}
        }
        given.push(format!("`{way}`"));
    }
    match given.len() {
        0 => spec.required(errors, ONE),
        1 => {}
        _ => {
            let message = format!("{ONE}, but multiple fields are set");
            spec.invalid_as(errors, format!("{{{}}}", given.join(", ")), message);
        }
    }
}

fn validate_device(device: &At, errors: &mut FieldErrors) {
    const KINDS: [&str; 8] =
        ["int", "bool", "string", "version", "ints", "bools", "strings", "versions"];
    checks::format(&device.at("name"), errors, formats::dns_label);
    let (attributes, capacities) = (device.at("attributes"), device.at("capacity"));
    for (name, attribute) in attributes.entries() {
        devices::validate_attribute_name(&attributes, name, errors);
        let given: Vec<_> = KINDS.into_iter().filter(|kind| attribute.has(kind)).collect();
        let all = KINDS.map(|kind| format!("`{kind}`")).join(", ");
        match given.len() {
            0 => attribute.invalid_as(errors, "", format!("must specify one of: {all}")),
            1 => {}
            _ => {
                let message = format!("must specify exactly one of: {all}");
                attribute.invalid_as(errors, format!("{{{}}}", given.join(", ")), message);
            }
        }
    }
    for (name, _) in capacities.entries() {
        devices::validate_attribute_name(&capacities, name, errors);
    }
    device.at("taints").items().for_each(|taint| devices::validate_taint(&taint, None, errors));
    for consumed in device.at("consumesCounters").items() {
        checks::required_format(&consumed.at("counterSet"), errors, formats::dns_label);
        checks::required(&consumed.at("counters"), errors);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Node", "The node that has the devices.", |object, _| {
        json!(text(object, "spec.nodeName"))
    }),
    Column::string("Driver", "The driver of the devices.", |object, _| {
        json!(text(object, "spec.driver"))
    }),
    Column::string("Pool", "The pool that the devices are in.", |object, _| {
        json!(text(object, "spec.pool.name"))
    }),
    AGE,
]);

const FIELDS: FieldLabels = FieldLabels {
    supported: &[NAME_FIELD, "spec.nodeName", "spec.driver", "spec.pool.name"],
    renamed: &[],
    message_style: UnknownFieldMessage::NotSupportedFor("resource.k8s.io/v1, Kind=ResourceSlice"),
};

fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["spec.nodeName", "spec.driver", "spec.pool.name"])
}
