//! CSIStorageCapacity: the remaining capacity that a storage driver reports.

use values::formats;

use crate::registry::kind::{GENERIC, Hooks, Kind};
use crate::registry::rules::ResourceRule;
use crate::resources::core::amounts;
use crate::status::FieldErrors;
use crate::validation::at::At;
use crate::validation::checks;
use crate::validation::metadata::NameRule;

/// The validation and storage rules of CSIStorageCapacity.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: capacity,
        update: |new, old, errors| {
            capacity(new, errors);
            for field in ["nodeTopology", "storageClassName"] {
                checks::immutable(&new.at(field), &old.at(field), errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { unconditional_update: false, ..ResourceRule::BASE },
    ..Kind::of("storage.k8s.io", "CSIStorageCapacity")
};

fn capacity(object: &At, errors: &mut FieldErrors) {
    for fault in formats::dns_subdomain(object.text_of("storageClassName")) {
        let name = object.at("storageClassName");
        name.invalid_as(errors, name.text(), fault);
    }
    for field in ["capacity", "maximumVolumeSize"] {
        amounts::validate_non_negative_quantity(&object.at(field), errors);
    }
    checks::label_selector(&object.at("nodeTopology"), errors);
}
