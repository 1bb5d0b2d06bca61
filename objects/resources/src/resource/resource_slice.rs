//! ResourceSlice: the devices that a driver makes available.

use std::collections::HashSet;

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::{FieldErrors, quoted};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::edit::{drop_disabled, each, fill};
use api_base::validation::{checks, go_value};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};
use registry::selectable::{Fields, NAME_FIELD, scalars};
use registry::{Behaviour, Registry};
use schema::Value;
use serde_json::json;
use values::formats;

use super::devices::check_max_items;
use super::{names, slice_device};
use crate::core::pod::scheduling::validate_node_selector;
use crate::core::volumes::validate_driver_name;

/// The maximum numbers of entries in a slice. *Source*: the limits of the Kubernetes API.
const DEVICES_MAX: usize = 128;
const COUNTER_SETS_MAX: usize = 8;
/// The maximum number of devices if any device has taints or consumes counters.
const LARGE_DEVICES_MAX: usize = 64;

/// The defaults, validation, storage rules and table columns of ResourceSlice.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields,
        prepare_create: |slice| {
            let now = text(slice, "metadata.creationTimestamp").to_owned();
            default_time_added(slice, &now);
        },
        warnings: |slice, _| warn_of_uppercase(text(slice, "spec.driver")),
        create: |slice, errors| validate_slice(&slice.at("spec"), &At::root(&Value::Null), errors),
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
    behaviour: &TaintTimes,
    ..Kind::of("resource.k8s.io", "ResourceSlice")
};

/// Defaults `timeAdded` of the device taints on updates.
struct TaintTimes;

impl Behaviour for TaintTimes {
    fn prepare_update(&self, registry: &Registry, new: &mut Value, _old: &Value) {
        default_time_added(new, &registry.seams().now_text());
    }
}

fn default_time_added(slice: &mut Value, now: &str) {
    each(slice, "spec.devices", |device| {
        each(device, "taints", |taint| fill(taint, "timeAdded", now));
    });
}

fn drop_disabled_fields(new: &mut Value, old: &Value) {
    const LISTS: [&str; 4] = ["ints", "bools", "strings", "versions"];
    for path in [
        "partitionTypeAttribute",
        "skipNodeOperations",
        "devices.nodeAllocatableResources",
        "devices.consumesCounters.compatibilityGroups",
    ] {
        drop_disabled(new, old, "spec", &[path]);
    }
    let is_list = |attribute: At| LISTS.iter().any(|list| attribute.has(list));
    let has_lists = |device: At| device.at("attributes").entries().any(|(_, it)| is_list(it));
    if At::root(old).at("spec.devices").items().any(has_lists) {
        return;
    }
    each(new, "spec.devices", |device| {
        let attributes = device.get_mut("attributes").and_then(Value::as_object_mut);
        for attribute in attributes.into_iter().flatten().filter_map(|it| it.1.as_object_mut()) {
            attribute.retain(|field, _| !LISTS.contains(&field.as_str()));
        }
    });
}

fn warn_of_uppercase(driver: &str) -> Vec<String> {
    if driver == driver.to_lowercase() {
        return Vec::new();
    }
    vec![format!(
        "spec.driver: driver names should be lowercase; {} contains uppercase characters",
        quoted(driver)
    )]
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_slice(&new.at("spec"), &old.at("spec.devices"), errors);
    for field in ["spec.pool.name", "spec.driver", "spec.nodeName"] {
        checks::immutable(&new.at(field), &old.at(field), errors);
    }
}

fn validate_slice(spec: &At, old_devices: &At, errors: &mut FieldErrors) {
    validate_driver_name(&spec.at("driver"), errors);
    let pool = spec.at("pool");
    names::validate_pool(&pool.at("name"), errors);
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
    let is_large = |device: At| device.has("taints") || device.has("consumesCounters");
    let devices_max = if devices.items().any(is_large) { LARGE_DEVICES_MAX } else { DEVICES_MAX };
    if check_max_items(&devices, devices_max, errors) {
        let (old_devices, mut seen) = (old_devices.by_name(), HashSet::new());
        for device in devices.items() {
            let name = device.text_of("name");
            slice_device::validate(&device, old_devices.get(name), errors);
            validate_device_nodes(&device, spec.at("perDeviceNodeSelection").flag(), errors);
            if !seen.insert(name) {
                device.duplicate_as(errors, name);
            }
        }
    }
    if check_max_items(&counters, COUNTER_SETS_MAX, errors) {
        slice_device::validate_counter_sets(&counters, "CounterSet", "name", errors);
    }
}

/// The fields that select the nodes of a slice. A device has the first three.
const NODE_FIELDS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];

/// Validates that exactly one of the fields that select the nodes of a slice is set.
fn validate_node_selection(spec: &At, errors: &mut FieldErrors) {
    const ONE: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, \
                       `perDeviceNodeSelection` is required";
    let if_empty = "must be either unset or set to a non-empty string";
    let given = validate_node_fields(spec, &NODE_FIELDS, if_empty, errors);
    let terms = spec.at("nodeSelector.nodeSelectorTerms");
    if spec.has("nodeSelector") && terms.len() != 1 {
        let shown = go_value::format(terms.value, "core/v1.NodeSelectorTerm");
        terms.invalid_as(errors, shown, "must have exactly one node selector term");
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

/// Validates that a device selects its nodes if and only if the slice leaves that to its devices.
fn validate_device_nodes(device: &At, is_per_device: bool, errors: &mut FieldErrors) {
    const CONDITION: &str = "`perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    let fields = &NODE_FIELDS[..3];
    if is_per_device {
        let given = validate_node_fields(device, fields, "must not be empty", errors);
        let message = format!(
            "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when {CONDITION}"
        );
        match given.len() {
            0 => device.required(errors, message),
            1 => {}
            _ => device.invalid_as(errors, format!("{{{}}}", given.join(", ")), message),
        }
    } else if fields.iter().any(|field| device.has(field)) {
        let message =
            format!("`nodeName`, `nodeSelector` and `allNodes` can only be set if {CONDITION}");
        device.invalid_as(errors, Value::Null, message);
    }
}

/// Validates fields that select nodes, and returns the quoted names of the fields that select any.
/// `if_empty` is the message for an empty node name.
fn validate_node_fields(
    parent: &At,
    fields: &[&'static str],
    if_empty: &str,
    errors: &mut FieldErrors,
) -> Vec<String> {
    let mut given = Vec::new();
    for &field in fields.iter().filter(|field| parent.has(field)) {
        let place = parent.at(field);
        match field {
            "nodeName" if place.is_empty() => place.invalid(errors, if_empty),
            "nodeName" => checks::format(&place, errors, formats::dns_subdomain),
            "nodeSelector" => validate_node_selector(&place, errors),
            _ if place.flag() => {}
            _ => place.invalid(errors, "must be either unset or set to true"),
        }
        if field == "nodeSelector" || !place.is_empty() {
            given.push(format!("`{field}`"));
        }
    }
    given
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
