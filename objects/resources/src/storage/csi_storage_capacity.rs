//! CSIStorageCapacity: the remaining capacity that a storage driver reports.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use values::formats;

use crate::core::amounts;

/// The validation and storage rules of CSIStorageCapacity.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: validate_capacity,
        update: |new, old, errors| {
            validate_capacity(new, errors);
            for field in ["nodeTopology", "storageClassName"] {
                checks::immutable(&new.at(field), &old.at(field), errors);
            }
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
    for field in ["capacity", "maximumVolumeSize"] {
        amounts::validate_non_negative_quantity(&object.at(field), errors);
    }
    checks::label_selector(&object.at("nodeTopology"), errors);
}
