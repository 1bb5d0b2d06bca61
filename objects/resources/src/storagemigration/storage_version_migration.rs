//! StorageVersionMigration: a request to rewrite stored objects.

use api_base::status::FieldErrors;
use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{at, items, text};
use api_base::validation::at::At;
use api_base::validation::{checks, go_value};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{ResourceRule, StatusMetadata};
use serde_json::json;
use values::formats::{self, Format};

/// The validation, storage rules and table columns of StorageVersionMigration.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        create: validate_migration,
        update: validate_update,
        status: validate_status_update,
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("storagemigration.k8s.io", "StorageVersionMigration")
};

fn validate_migration(migration: &At, errors: &mut FieldErrors) {
    let (group, resource) = ("spec.resource.group", "spec.resource.resource");
    let (group, resource) = (migration.at(group), migration.at(resource));
    if resource.is_empty() {
        resource.required(errors, "resource is required to be set");
    }
    for (place, form) in
        [(resource, formats::dns_1035_label as Format), (group, formats::dns_subdomain as Format)]
    {
        let faults = form(place.text());
        if !place.is_empty() && !faults.is_empty() {
            place.invalid(errors, faults.join(","));
        }
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_migration(new, errors);
    let (spec, resource) = (new.at("spec"), new.at("spec.resource"));
    if spec.value != old.at("spec").value {
        // Compat: kube-apiserver shows the spec in its internal form.
        spec.invalid_as(errors, json!({"Resource": resource.value}), checks::IMMUTABLE);
    }
}

/// Validates a status update. The recorded progress of a migration cannot be reverted.
fn validate_status_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let is = |migration: &At, wanted: &str| {
        let conditions = migration.at("status.conditions");
        conditions.items().any(|it| it.text_of("type") == wanted && it.text_of("status") == "True")
    };
    let (revision, conditions) = (new.at("status.resourceVersion"), new.at("status.conditions"));
    let text = revision.text();
    if text.starts_with('0') || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        revision.invalid(errors, format!("resource version is not well formed: {text}"));
    }
    let formatted = || go_value::format(conditions.value, "meta/v1.Condition");
    api_base::validation::conditions::conditions(&conditions, errors);
    let before = old.text_of("status.resourceVersion");
    if !before.is_empty() && before != revision.text() {
        revision.invalid_as(errors, text, checks::IMMUTABLE);
    }
    if is(new, "Succeeded") && is(new, "Failed") {
        let message = "Both success and failed conditions cannot be true at the same time";
        conditions.invalid_as(errors, formatted(), message);
    }
    for (condition, name) in [("Succeeded", "Success"), ("Failed", "Failed")] {
        if is(old, condition) && !is(new, condition) {
            let message = format!("{name} condition cannot be set to false once it is true");
            conditions.invalid_as(errors, formatted(), message);
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    Column { format: "", ..NAME },
    Column::string("Resource", "The resource to migrate.", |object, _| {
        let resource = at(object, "spec.resource");
        match text(resource, "group") {
            "" => json!(text(resource, "resource")),
            group => json!(format!("{}.{group}", text(resource, "resource"))),
        }
    }),
    Column::string("Status", "The migration status.", |object, _| {
        let mut conditions = items(object, "status.conditions").iter().rev();
        let last = conditions.find_map(|condition| match text(condition, "type") {
            kind @ ("Running" | "Failed" | "Succeeded") if condition["status"] == "True" => {
                Some(kind)
            }
            _ => None,
        });
        json!(last.unwrap_or("Unknown"))
    }),
]);
