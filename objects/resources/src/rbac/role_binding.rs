//! RoleBinding: grants a role in one namespace.

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{items, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, each, ensure_object, fill_zero};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::formats;

use super::escalation::RoleBindings;

/// The defaults, validation, storage rules and table columns of RoleBinding.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        default,
        create: |it, errors| validate_binding(it, true, errors),
        update: |new, old, errors| {
            validate_binding(new, true, errors);
            validate_role_ref_update(&new.at("roleRef"), &old.at("roleRef"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { create_on_update: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &RoleBindings,
    ..Kind::of("rbac.authorization.k8s.io", "RoleBinding")
};

const GROUP: &str = "rbac.authorization.k8s.io";

pub(super) fn default(binding: &mut Value) {
    if let Some(reference) = ensure_object(binding, "roleRef") {
        fill_zero(reference, "apiGroup", GROUP);
    }
    each(binding, "subjects", |subject| {
        if matches!(edit::text(subject, "kind"), "User" | "Group") {
            fill_zero(subject, "apiGroup", GROUP);
        }
    });
}

pub(super) fn validate_binding(binding: &At, namespaced: bool, errors: &mut FieldErrors) {
    let (group, kind) = (binding.at("roleRef.apiGroup"), binding.at("roleRef.kind"));
    checks::one_of(&group, errors, &[GROUP]);
    if namespaced {
        checks::one_of(&kind, errors, &["Role", "ClusterRole"]);
    } else {
        checks::one_of(&kind, errors, &["ClusterRole"]);
    }
    let name = binding.at("roleRef.name");
    checks::optional_format(&name, errors, formats::path_segment);
    let subjects = binding.at("subjects");
    for subject in subjects.items() {
        validate_subject(&subject, namespaced, errors);
    }
    checks::required(&name, errors);
    for subject in subjects.items() {
        checks::required(&subject.at("name"), errors);
    }
}

/// Rejects a change of `roleRef`. Compat: the error shows the Go field names.
pub(super) fn validate_role_ref_update(new: &At, old: &At, errors: &mut FieldErrors) {
    if new.value == old.value {
        return;
    }
    let text = |field| Value::from(new.text_of(field));
    let (group, kind, name) = (text("apiGroup"), text("kind"), text("name"));
    let bad_value = format!("{{\"APIGroup\":{group},\"Kind\":{kind},\"Name\":{name}}}");
    new.invalid_as(errors, BadValue::Raw(bad_value), checks::IMMUTABLE);
}

fn validate_subject(subject: &At, namespaced: bool, errors: &mut FieldErrors) {
    let (kind, group) = (subject.at("kind"), subject.at("apiGroup"));
    match kind.text() {
        "ServiceAccount" => {
            checks::optional_format(&subject.at("name"), errors, formats::dns_subdomain);
            checks::optional_one_of(&group, errors, &[""]);
            if !namespaced && subject.at("namespace").is_empty() {
                subject.at("namespace").required(errors, "");
            }
        }
        "User" | "Group" => checks::one_of(&group, errors, &[GROUP]),
        _ => kind.not_supported(errors, &["ServiceAccount", "User", "Group"]),
    }
}

pub(super) const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Role", "The granted role.", |object, _| {
        json!(format!("{}/{}", text(object, "roleRef.kind"), text(object, "roleRef.name")))
    }),
    AGE,
    Column::string("Users", "The bound users.", |object, _| subjects(object, "User")).wide(),
    Column::string("Groups", "The bound groups.", |object, _| subjects(object, "Group")).wide(),
    Column::string("ServiceAccounts", "The bound service accounts.", |object, _| {
        subjects(object, "ServiceAccount")
    })
    .wide(),
]);

fn subjects(binding: &Value, kind: &str) -> Value {
    let of_kind = items(binding, "subjects").iter().filter(|s| text(s, "kind") == kind);
    let names: Vec<_> = of_kind
        .map(|subject| match kind {
            "ServiceAccount" => format!("{}/{}", text(subject, "namespace"), text(subject, "name")),
            _ => text(subject, "name").to_owned(),
        })
        .collect();
    json!(names.join(", "))
}
