//! PriorityClass: defines the scheduling priority of the pods that refer to it.

use api_base::status::{FieldErrors, Status};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{boolean_or, integer, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::fill;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use registry::selectable::{Fields, scalars};
use registry::{deletion, object};
use schema::Value;
use serde_json::json;

/// The defaults, validation, storage rules and table columns of PriorityClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |object| fill(object, "preemptionPolicy", "PreemptLowerPriority"),
        deletion: |resource, options, current, now| {
            let name = object::text(&current.value, "name");
            if matches!(name, "system-node-critical" | "system-cluster-critical") {
                let message = "this is a system priority class and cannot be deleted";
                return Err(Status::forbidden(resource.group(), resource.plural(), name, message));
            }
            deletion::default_deletion(resource, options, current, now)
        },
        create: validate_priority,
        update: |new, old, errors| {
            if new.at("value").int() != old.at("value").int() {
                new.at("value").forbidden(errors, "may not be changed in an update.");
            }
            let field = "preemptionPolicy";
            checks::immutable(&new.at(field), &old.at(field), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::First,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("scheduling.k8s.io", "PriorityClass")
};

/// The highest priority of a user-defined class.
const PRIORITY_MAX: i64 = 1_000_000_000;

fn validate_priority(class: &At, errors: &mut FieldErrors) {
    let (name, value) = (class.at("metadata.name"), class.at("value"));
    if name.text().starts_with("system-") {
        let reason = match name.text() {
            "system-node-critical" => system_class_error(value.int(), 2_000_001_000, class),
            "system-cluster-critical" => system_class_error(value.int(), 2_000_000_000, class),
            other => Some(format!("{other} is not a known system priority class")),
        };
        if let Some(reason) = reason {
            let message = "priority class names with 'system-' prefix are reserved for system use \
                only. error:";
            name.forbidden(errors, format!("{message} {reason}"));
        }
    } else if value.int() > PRIORITY_MAX {
        let message = "maximum allowed value of a user defined priority is";
        value.forbidden(errors, format!("{message} {PRIORITY_MAX}"));
    }
    let policy = class.at("preemptionPolicy");
    checks::required_one_of(&policy, errors, &["PreemptLowerPriority", "Never"]);
}

fn system_class_error(value: i64, expected: i64, class: &At) -> Option<String> {
    let name = class.text_of("metadata.name");
    if value != expected {
        return Some(format!("value of {name} PriorityClass must be {expected}"));
    }
    let global = class.at("globalDefault").flag();
    global.then(|| format!("globalDefault of {name} PriorityClass must be false"))
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer("Value", "The priority.", |object, _| json!(integer(object, "value"))),
    Column::boolean("Global-Default", "Whether this is the default class.", |object, _| {
        json!(boolean_or(object, "globalDefault", false))
    }),
    AGE,
    Column::string("PreemptionPolicy", "Whether its pods preempt others.", |object, _| {
        json!(text(object, "preemptionPolicy"))
    }),
]);

/// Extracts `globalDefault` for use by admission. Clients cannot select by this field.
fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["globalDefault"])
}
