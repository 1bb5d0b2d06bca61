//! Finds misspelt field names in the rules of the API server. `object["name"]` reads an absent
//! field as null, so a misspelt name would turn a rule off without an error.
//!
//! The crate `api_base` checks the paths of its own accessors when a test runs them.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::kinds::FACTS;

const CRATES: &[&str] = &["objects/admission", "objects/registry", "objects/resources"];

static FIELD_NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let fields = FACTS.lines().filter_map(|line| line.strip_prefix(' '));
    fields.filter_map(|field| field.split(' ').next()).collect()
});

/// Returns whether the argument of a JSON value's method is a field name or a JSON pointer.
pub(super) fn is_accessor(method: &syn::Ident) -> bool {
    let accessors = ["contains_key", "get", "get_mut", "pointer", "pointer_mut", "remove"];
    accessors.iter().any(|name| method == name)
}

/// Returns the name in a key or a JSON pointer that no built-in type has as a field.
pub(super) fn find_unknown<'a>(crate_folder: &str, path: &str, key: &'a str) -> Option<&'a str> {
    // The schema does not describe configuration files, nor the keys of labels and annotations.
    if !CRATES.contains(&crate_folder) || path.ends_with("/configuration.rs") || key.contains('.') {
        return None;
    }
    let is_index = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit());
    key.split('/').find(|name| !is_index(name) && !FIELD_NAMES.contains(name))
}
