//! Validation shared by ConfigMap and Secret: keys, size limits and immutable data.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use values::formats;

/// The maximum size of the data in a ConfigMap or Secret. *Units*: bytes of all values, after
/// decoding.
pub(super) const DATA_BYTES_MAX: usize = 1 << 20;

pub(super) fn validate_config_key(at: &At, key: &str, errors: &mut FieldErrors) {
    for fault in formats::config_key(key) {
        at.invalid_as(errors, key, fault);
    }
}

pub(super) fn decoded_len(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

/// Validates an update of an object that has `immutable: true`: neither that flag nor the data may
/// change.
pub(super) fn validate_immutable_data(
    new: &At,
    old: &At,
    fields: &[&'static str],
    errors: &mut FieldErrors,
) {
    const MESSAGE: &str = "field is immutable when `immutable` is set";
    if !old.at("immutable").flag() {
        return;
    }
    if !new.at("immutable").flag() {
        new.at("immutable").forbidden(errors, MESSAGE);
    }
    for field in fields {
        let (new_data, old_data) = (new.at(field), old.at(field));
        if new_data.value != old_data.value && (!new_data.is_empty() || !old_data.is_empty()) {
            new_data.forbidden(errors, MESSAGE);
        }
    }
}
