//! RuntimeClass: selects the container runtime that runs a pod's containers.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use serde_json::json;
use values::formats;

use crate::core::amounts;
use crate::core::pod::scheduling;

/// The validation, storage rules and table columns of RuntimeClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        known_finalizers: false,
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

fn validate_runtime(class: &At, errors: &mut FieldErrors) {
    // Compat: the field path in these errors is `overhead.limits`, not `overhead.podFixed`.
    let overhead = class.reported_as("overhead.limits");
    let overhead = overhead.with(class.at("overhead.podFixed").value);
    for (name, amount) in overhead.entries() {
        amounts::validate_container_resource_name(name, &amount, errors);
        amounts::validate_resource_quantity(name, &amount, errors);
    }
    checks::labels(&class.at("scheduling.nodeSelector"), errors);
    scheduling::validate_tolerations(&class.at("scheduling.tolerations"), errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Handler", "The container runtime handler.", |object, _| {
        json!(text(object, "handler"))
    }),
    AGE,
]);
