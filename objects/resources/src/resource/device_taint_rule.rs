//! DeviceTaintRule: taints the selected devices to keep pods off them.

use api_base::status::FieldErrors;
use api_base::tables::age::since;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{fill, take_from, with};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;
use values::formats;

use super::devices;
use crate::core::volumes::validate_driver_name;

/// The defaults, validation, storage rules and table columns of DeviceTaintRule.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        prepare_create: default_time_added,
        prepare_update: |new, old| take_from(new, old, "spec.taint.timeAdded"),
        create: |rule, errors| validate_rule(&rule.at("spec"), None, errors),
        update: |new, old, errors| {
            validate_rule(&new.at("spec"), Some(old.text_of("spec.taint.effect")), errors);
        },
        ..NAMED
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("resource.k8s.io", "DeviceTaintRule")
};

/// Defaults the taint's `timeAdded` to the creation time.
fn default_time_added(rule: &mut Value) {
    let now = rule["metadata"]["creationTimestamp"].clone();
    with(rule, "spec.taint", |taint| fill(taint, "timeAdded", now));
}

fn validate_rule(spec: &At, effect_before: Option<&str>, errors: &mut FieldErrors) {
    let chosen = spec.at("deviceSelector");
    let (driver, pool, device) = (chosen.at("driver"), chosen.at("pool"), chosen.at("device"));
    if driver.is_set() {
        validate_driver_name(&driver, errors);
    }
    if pool.is_set() {
        devices::validate_pool_name(&pool, errors);
    }
    if device.is_set() {
        checks::format(&device, errors, formats::dns_label);
    }
    devices::validate_taint(&spec.at("taint"), effect_before, errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Key", "The taint's key.", |object, _| json!(text(object, "spec.taint.key"))),
    Column::string("Value", "The taint's value.", |object, _| {
        json!(text(object, "spec.taint.value"))
    }),
    Column::string("Effect", "The taint's effect on pods.", |object, _| {
        json!(text(object, "spec.taint.effect"))
    }),
    Column::string("TimeAdded", "The time when the taint was added.", |object, now| {
        match at(object, "spec.taint.timeAdded") {
            Value::Null => json!(""),
            time => json!(since(time, now)),
        }
    }),
    AGE,
]);
