//! ControllerRevision: a snapshot of a workload's state, kept for rollbacks.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{integer, items, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;

/// The definition of the ControllerRevision kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: validate_revision,
        update: |new, old, errors| {
            checks::non_negative(&new.at("revision"), errors);
            checks::immutable(&new.at("data"), &old.at("data"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { needs_go_escapes: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("apps", "ControllerRevision")
};

fn validate_revision(object: &At, errors: &mut FieldErrors) {
    checks::non_negative(&object.at("revision"), errors);
    let data = object.at("data");
    if !data.is_set() {
        data.required(errors, "data is mandatory");
    } else if !data.value.is_object() {
        data.required(errors, "data must be a valid JSON object");
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Controller", "The controller that owns the revision.", |object, _| {
        let mut owners = items(object, "metadata.ownerReferences").iter();
        let controller = owners.find(|owner| owner["controller"] == true);
        json!(controller.map_or_else(|| "<none>".to_owned(), format_owner))
    }),
    Column::string("Revision", "The revision number.", |object, _| {
        json!(integer(object, "revision"))
    }),
    AGE,
]);

/// Formats an owner reference as `kind.group/name`, in lower case except for the name.
fn format_owner(owner: &Value) -> String {
    let group = text(owner, "apiVersion").split_once('/').map(|(group, _)| group);
    let kind = match group {
        Some(group) => format!("{}.{group}", text(owner, "kind")),
        None => text(owner, "kind").to_owned(),
    };
    format!("{}/{}", kind.to_lowercase(), text(owner, "name"))
}
