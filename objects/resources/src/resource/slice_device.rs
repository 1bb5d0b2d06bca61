//! Validation of one device of a ResourceSlice, and of the counters that devices share.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use schema::Value;
use values::formats;

use super::devices::{self, check_max_items};
use super::{capacity, names};

/// The limits for one device. *Source*: the limits of the Kubernetes API.
const PROPERTIES_MAX: usize = 32;
const ATTRIBUTE_VALUES_MAX: usize = 48;
const ATTRIBUTE_BYTES_MAX: usize = 64;
const TAINTS_MAX: usize = 16;
const CONSUMED_SETS_MAX: usize = 2;
const COUNTERS_MAX: usize = 32;
/// The maximum length of a valid key of an attribute or a capacity. *Units*: bytes.
const KEY_MAX: usize = 96;

/// Validates a device, except for its nodes. `old` is the stored device of the same name.
pub(super) fn validate(device: &At, old: Option<&At>, errors: &mut FieldErrors) {
    checks::format(&device.at("name"), errors, formats::dns_label);
    let (attributes, capacities) = (device.at("attributes"), device.at("capacity"));
    for (count, what, most) in [
        (attributes.len() + capacities.len(), "attributes and capacities", PROPERTIES_MAX),
        (attributes.len(), "attribute values", ATTRIBUTE_VALUES_MAX),
    ] {
        if count > most {
            let message = format!("the total number of {what} must not exceed {most}");
            device.invalid_as(errors, Value::from(count), message);
        }
    }
    for (key, attribute) in attributes.entries() {
        names::validate_attribute_key(&attributes, key, errors);
        validate_attribute_text(&attributes.key(&shorten_key(key)).with(attribute.value), errors);
        validate_attribute_type(&attribute, errors);
    }
    let is_changed = |field| old.is_none_or(|old| old.at(field).value != device.at(field).value);
    if is_changed("capacity") {
        let is_shareable = device.at("allowMultipleAllocations").flag();
        for (key, one) in capacities.entries() {
            names::validate_attribute_key(&capacities, key, errors);
            let key = shorten_key(key);
            capacity::validate(&capacities.key(&key).with(one.value), is_shareable, errors);
        }
    }
    let taints = device.at("taints");
    if is_changed("taints") && check_max_items(&taints, TAINTS_MAX, errors) {
        taints.items().for_each(|taint| devices::validate_taint(&taint, None, errors));
    }
    let consumed = device.at("consumesCounters");
    if check_max_items(&consumed, CONSUMED_SETS_MAX, errors) {
        validate_counter_sets(&consumed, "DeviceCounterConsumption", "counterSet", errors);
    }
    devices::validate_binding_conditions(device, errors);
}

/// Validates a list of shared or consumed counter sets. The field `key` holds a set's name.
pub(super) fn validate_counter_sets(
    sets: &At,
    type_name: &str,
    key: &'static str,
    errors: &mut FieldErrors,
) {
    for set in sets.items() {
        checks::required_format(&set.at(key), errors, formats::short_name);
        let counters = set.at("counters");
        checks::required(&counters, errors);
        check_max_items(&counters, COUNTERS_MAX, errors);
        for (name, _) in counters.entries() {
            names::report_faults(&counters, name, "", formats::short_name(name), errors);
        }
    }
    devices::check_unique_by(sets, type_name, key, errors);
}

/// Cuts the middle out of a key that is too long to be valid, for the path of an error.
fn shorten_key(key: &str) -> String {
    if key.len() <= KEY_MAX {
        return key.to_owned();
    }
    let (start, end) = (&key.as_bytes()[..47], &key.as_bytes()[key.len() - 46..]);
    format!("{}...{}", String::from_utf8_lossy(start), String::from_utf8_lossy(end))
}

fn validate_attribute_text(attribute: &At, errors: &mut FieldErrors) {
    let version = attribute.at("version");
    if version.is_set() && !is_semantic_version(version.text()) {
        version.invalid(errors, "must be a string compatible with semver.org spec 2.0.0");
    }
    names::check_max_bytes(&version, ATTRIBUTE_BYTES_MAX, errors);
    names::check_max_bytes(&attribute.at("string"), ATTRIBUTE_BYTES_MAX, errors);
}

fn validate_attribute_type(attribute: &At, errors: &mut FieldErrors) {
    const TYPES: [&str; 8] =
        ["int", "bool", "string", "version", "ints", "bools", "strings", "versions"];
    let given: Vec<_> = TYPES.into_iter().filter(|name| attribute.has(name)).collect();
    let all = || TYPES.map(|name| format!("`{name}`")).join(", ");
    match given.len() {
        0 => attribute.invalid_as(errors, "", format!("must specify one of: {}", all())),
        1 => {}
        _ => {
            let message = format!("must specify exactly one of: {}", all());
            attribute.invalid_as(errors, format!("{{{}}}", given.join(", ")), message);
        }
    }
}

/// Returns whether a text has the syntax of a semantic version. Its numbers may have any size.
fn is_semantic_version(text: &str) -> bool {
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_digits = |part: &str| is_word(part) && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_number = |part: &str| is_digits(part) && (part == "0" || !part.starts_with('0'));
    let (text, build) = text.split_once('+').unwrap_or((text, "0"));
    let (numbers, prerelease) = text.split_once('-').unwrap_or((text, "0"));
    numbers.split('.').map(is_number).eq([true; 3])
        && prerelease.split('.').all(|part| is_number(part) || is_word(part) && !is_digits(part))
        && build.split('.').all(is_word)
}
