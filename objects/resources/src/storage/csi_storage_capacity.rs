//! CSIStorageCapacity: the remaining capacity that a storage driver reports.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, go_value};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use values::formats;

use crate::core::{amounts, node};

/// The validation and storage rules of CSIStorageCapacity.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        warnings,
        create: validate_capacity,
        update: |new, old, errors| {
            validate_capacity(new, errors);
            let (topology, class) = ("nodeTopology", "storageClassName");
            go_value::immutable(
                &new.at(topology),
                &old.at(topology),
                "meta/v1.LabelSelector",
                errors,
            );
            checks::immutable_text(&new.at(class), &old.at(class), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { unconditional_update: false, ..ResourceRule::BASE },
    ..Kind::of("storage.k8s.io", "CSIStorageCapacity")
};

fn validate_capacity(object: &At, errors: &mut FieldErrors) {
    for fault in formats::dns_subdomain(object.text_of("storageClassName")) {
        let name = object.at("storageClassName");
        name.invalid_as(errors, name.text(), fault);
    }
    amounts::validate_non_negative_quantity(&object.at("capacity"), errors);
    checks::label_selector(&object.at("nodeTopology"), errors);
}

fn warnings(capacity: &Value, _: Option<&Value>) -> Vec<String> {
    let (capacity, mut warnings) = (At::root(capacity), Vec::new());
    for expression in capacity.at("nodeTopology.matchExpressions").items() {
        let key = expression.at("key");
        if let Some(message) = node::deprecated_label_warning(key.text()) {
            warnings.push(format!("{}: {} is {message}", key.path(), key.text()));
        }
    }
    for (label, _) in capacity.at("nodeTopology.matchLabels").entries() {
        if let Some(message) = node::deprecated_label_warning(label) {
            warnings.push(format!("nodeTopology.matchLabels.{label}: {message}"));
        }
    }
    warnings
}
