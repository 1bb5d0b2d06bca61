//! StorageClass: describes how volumes are provisioned.

use std::collections::{BTreeMap, BTreeSet};

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{boolean_or, present_or, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::fill;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::formats;

use crate::core::node;
use crate::default_class;

/// The defaults, validation, storage rules and table columns of StorageClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |object| {
            fill(object, "reclaimPolicy", "Delete");
            fill(object, "volumeBindingMode", "Immediate");
        },
        warnings,
        create: |class, errors| {
            validate_storage(class, errors);
            checks::required(&class.at("provisioner"), errors);
        },
        update: |new, old, errors| {
            validate_storage(new, errors);
            checks::required(&new.at("provisioner"), errors);
            for field in ["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"] {
                checks::immutable_without_value(&new.at(field), &old.at(field), errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "StorageClass")
};

fn warnings(class: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    for term in At::root(class).at("allowedTopologies").items() {
        for expression in term.at("matchLabelExpressions").items() {
            let key = expression.at("key");
            let message = node::deprecated_label_warning(key.text());
            warnings.extend(message.map(|message| format!("{}: {message}", key.path())));
        }
    }
    warnings
}

/// Validates the name of a provisioner or driver, unless it is empty.
pub(super) fn validate_provisioner(provisioner: &At, errors: &mut FieldErrors) {
    let lower = provisioner.text().to_lowercase();
    if !lower.is_empty() {
        for fault in formats::qualified_name(&lower) {
            provisioner.invalid_as(errors, lower.as_str(), fault);
        }
    }
}

fn validate_storage(class: &At, errors: &mut FieldErrors) {
    validate_provisioner(&class.at("provisioner"), errors);
    validate_parameters(&class.at("parameters"), errors);
    checks::optional_one_of(&class.at("reclaimPolicy"), errors, &["Delete", "Retain"]);
    let binding = class.at("volumeBindingMode");
    if binding.is_set() {
        checks::one_of(&binding, errors, &["Immediate", "WaitForFirstConsumer"]);
    }
    validate_topologies(&class.at("allowedTopologies"), errors);
}

/// The maximum total size of all parameter keys and values. *Units*: bytes.
const PARAMETERS_BYTES_MAX: usize = 256 * 1024;

const PARAMETERS_MAX: usize = 512;

pub(super) fn validate_parameters(map: &At, errors: &mut FieldErrors) {
    if map.len() > PARAMETERS_MAX {
        map.too_long(errors, PARAMETERS_MAX);
        return;
    }
    let mut bytes = 0;
    for (key, value) in map.entries() {
        if key.is_empty() {
            map.invalid_as(errors, key, "field can not be empty.");
        }
        bytes += key.len() + value.text().len();
    }
    if bytes > PARAMETERS_BYTES_MAX {
        map.too_long(errors, PARAMETERS_BYTES_MAX);
    }
}

/// The label values that a topology term requires, by label key.
type TermValues<'v> = BTreeMap<&'v str, BTreeSet<&'v str>>;

/// Validates `allowedTopologies`, in which no two terms may be equal.
fn validate_topologies(terms: &At, errors: &mut FieldErrors) {
    // Compat: an empty term is reported as a duplicate.
    let mut seen = BTreeSet::from([TermValues::new()]);
    for term in terms.items() {
        let required = validate_topology_term(&term, errors);
        if !seen.insert(required) {
            term.at("matchLabelExpressions").duplicate_as(errors, "");
        }
    }
}

fn validate_topology_term<'v>(term: &At<'_, 'v>, errors: &mut FieldErrors) -> TermValues<'v> {
    let mut required = TermValues::new();
    for expression in term.at("matchLabelExpressions").items() {
        let (key, values) = (expression.at("key"), expression.at("values"));
        checks::required(&values, errors);
        let mut different = BTreeSet::new();
        for value in values.items() {
            if !different.insert(value.text()) {
                value.duplicate(errors);
            }
        }
        checks::format(&key, errors, formats::qualified_name);
        if required.insert(key.text(), different).is_some() {
            key.duplicate(errors);
        }
    }
    required
}

const COLUMNS: Printer = Printer {
    default_of: Some(|classes| default_class::default_index(classes, &DEFAULT)),
    ..Printer::of(&[
        NAME,
        Column::string("Provisioner", "The provisioner of the volumes.", |object, _| {
            json!(text(object, "provisioner"))
        }),
        Column::string("ReclaimPolicy", "How released volumes are reclaimed.", |object, _| {
            json!(present_or(object, "reclaimPolicy", "Delete"))
        }),
        Column::string("VolumeBindingMode", "When volumes are created and bound.", |object, _| {
            json!(present_or(object, "volumeBindingMode", "Immediate"))
        }),
        Column::string("AllowVolumeExpansion", "Whether volumes can grow.", |object, _| {
            json!(boolean_or(object, "allowVolumeExpansion", false))
        }),
        AGE,
    ])
};

/// The annotations that mark a class as the default for claims that do not specify a class. Either
/// is sufficient.
pub const DEFAULT: [&str; 2] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
];
