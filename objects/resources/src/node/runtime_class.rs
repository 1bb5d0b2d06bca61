//! RuntimeClass: selects the container runtime that runs a pod's containers.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, go_value};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::formats;

use crate::core::node;
use crate::core::pod::scheduling;
use crate::core::pod::validate_overhead;

/// The validation, storage rules and table columns of RuntimeClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        known_finalizers: false,
        warnings,
        create: |class, errors| {
            // Compat: on create, kube-apiserver's generated rule for `handler` runs last and
            // measures length in bytes. The rule on update does not.
            validate_runtime(class, errors);
            checks::required_format(&class.at("handler"), errors, formats::short_name);
        },
        update: |new, old, errors| {
            checks::optional_format(&new.at("handler"), errors, formats::dns_label);
            validate_runtime(new, errors);
            checks::immutable_without_value(&new.at("handler"), &old.at("handler"), errors);
            checks::required(&new.at("handler"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule {
        create_on_update: true,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("node.k8s.io", "RuntimeClass")
};

fn warnings(class: &Value, _: Option<&Value>) -> Vec<String> {
    let class = At::root(class);
    let selector = class.at("scheduling.nodeSelector");
    let messages =
        selector.entries().filter_map(|(label, _)| node::deprecated_label_warning(label));
    messages.map(|message| format!("scheduling.nodeSelector: {message}")).collect()
}

fn validate_runtime(class: &At, errors: &mut FieldErrors) {
    // Compat: the field paths in these errors omit `podFixed`.
    validate_overhead(&class.at("overhead").with(class.at("overhead.podFixed").value), errors);
    checks::labels(&class.at("scheduling.nodeSelector"), errors);
    let (tolerations, mut seen) = (class.at("scheduling.tolerations"), HashSet::new());
    scheduling::validate_tolerations(&tolerations, errors);
    for toleration in tolerations.items() {
        if !seen.insert(["key", "operator", "value", "effect"].map(|it| toleration.text_of(it))) {
            toleration
                .duplicate_as(errors, go_value::format(toleration.value, "core/v1.Toleration"));
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Handler", "The container runtime handler.", |object, _| {
        json!(text(object, "handler"))
    }),
    AGE,
]);
