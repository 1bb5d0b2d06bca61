//! DeviceTaintRule: taints the selected devices to keep pods off them.

use api_base::status::FieldErrors;
use api_base::tables::age::since;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::edit::{fill, set, with};
use api_base::validation::{checks, conditions};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule, StatusMetadata};
use registry::{Behaviour, Registry};
use schema::Value;
use serde_json::json;
use values::formats;

use super::{devices, names};
use crate::core::volumes::validate_driver_name;

/// The maximum number of conditions. *Source*: the limits of the Kubernetes API.
const CONDITIONS_MAX: usize = 8;

/// The defaults, validation, storage rules and table columns of DeviceTaintRule.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        prepare_create: default_time_added,
        create: |rule, errors| validate_rule(&rule.at("spec"), None, errors),
        update: |new, old, errors| {
            validate_rule(&new.at("spec"), Some(old.text_of("spec.taint.effect")), errors);
        },
        status: validate_status,
        ..NAMED
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        status_metadata: StatusMetadata::KeepAll,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &TaintTime,
    ..Kind::of("resource.k8s.io", "DeviceTaintRule")
};

/// Defaults the taint's `timeAdded` to the creation time.
fn default_time_added(rule: &mut Value) {
    let now = rule["metadata"]["creationTimestamp"].clone();
    with(rule, "spec.taint", |taint| fill(taint, "timeAdded", now));
}

/// Sets the taint's `timeAdded` on updates.
struct TaintTime;

impl Behaviour for TaintTime {
    fn prepare_update(&self, registry: &Registry, new: &mut Value, old: &Value) {
        let before = &old["spec"]["taint"];
        with(new, "spec.taint", |taint| {
            // Tolerations count from this time, so a new effect must not keep the old time.
            let is_outdated =
                taint["effect"] != before["effect"] && taint["timeAdded"] == before["timeAdded"];
            if is_outdated || taint["timeAdded"].is_null() {
                set(taint, "timeAdded", registry.seams().now_text());
            }
        });
    }
}

fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    let list = new.at("status.conditions");
    if list.value != old.at("status.conditions").value {
        conditions::conditions(&list, errors);
        devices::check_max_items(&list, CONDITIONS_MAX, errors);
    }
}

fn validate_rule(spec: &At, effect_before: Option<&str>, errors: &mut FieldErrors) {
    let chosen = spec.at("deviceSelector");
    let (driver, pool, device) = (chosen.at("driver"), chosen.at("pool"), chosen.at("device"));
    if driver.is_set() {
        validate_driver_name(&driver, errors);
    }
    if pool.is_set() {
        names::validate_pool(&pool, errors);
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
