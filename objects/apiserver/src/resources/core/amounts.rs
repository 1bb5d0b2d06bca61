//! Names and amounts of resources: cpu, memory, storage, devices.
//!
//! Must not know: who asks for them.

use schema::Value;
use values::formats;
use values::quantity::Amount;
pub(crate) use values::usage::is_extended;
use values::usage::is_native;

use crate::status::FieldErrors;
use crate::validation::at::At;
use crate::validation::checks::NEGATIVE;
use crate::validation::edit;

// The standard resources are these three lists and the huge pages of each size.

/// What the containers of pods use and ask for.
const COMPUTE: [&str; 9] = [
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
];

/// What volumes hold. The first is what a claim asks for, the second how a quota calls it.
const STORAGE: [&str; 2] = ["storage", "requests.storage"];

/// Numbers of objects, of which parts have no meaning.
const COUNTED: [&str; 9] = [
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
];

/// The name of a resource: a standard one, or one with a domain.
pub(crate) fn resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    let faults = formats::qualified_name(name);
    if faults.is_empty() && !name.contains('/') && !is_standard(name) {
        at.invalid_as(errors, name, "must be a standard resource type or fully qualified");
    }
    for fault in faults {
        at.invalid_as(errors, name, fault);
    }
}

/// The name of a resource that a container can use.
pub(crate) fn container_resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    resource_name(name, at, errors);
    if name.contains('/') {
        if !is_native(name) && !is_extended(name) {
            at.invalid_as(errors, name, "doesn't follow extended resource name standard");
        }
    } else if !matches!(name, "cpu" | "memory" | "ephemeral-storage")
        && !name.starts_with("hugepages-")
    {
        at.invalid_as(errors, name, "must be a standard resource for containers");
    }
}

/// An amount of a resource: not negative, whole where parts have no meaning.
pub(crate) fn resource_quantity(name: &str, at: &At, errors: &mut FieldErrors) {
    non_negative(at, errors);
    let whole = COUNTED.contains(&name) || is_extended(name);
    // Compat: wholeness is looked for in thousandths, which have 64 bits.
    let is_whole = |amount: Amount| amount.is_whole() && amount.has_thousandths();
    if whole && !Amount::of_json(at.value).is_none_or(is_whole) {
        at.invalid_as(errors, shown(at.value), "must be an integer");
    }
}

/// Rounds the amounts at fields joined by dots up to whole thousandths, as all lists of resources
/// of the core group have them.
pub(crate) fn round_up(object: &mut Value, fields: &'static str) {
    const THOUSANDTHS: i64 = -3;
    let Some(Value::Object(amounts)) = edit::find(object, fields) else { return };
    for amount in amounts.values_mut() {
        // Only a text with one of these can say less than a thousandth.
        let text = amount.as_str().filter(|text| text.contains(['n', 'u', '.', '-']));
        let Some(Ok(mut rounded)) = text.map(values::quantity::Quantity::parse) else { continue };
        if !rounded.round_up(THOUSANDTHS) {
            *amount = Value::String(rounded.to_string());
        }
    }
}

/// What a container or a claim uses at most, and what it asks for.
pub(crate) fn round_up_requirements(object: &mut Value) {
    round_up(object, "resources.limits");
    round_up(object, "resources.requests");
}

/// The quantity here is not negative.
pub(crate) fn non_negative(at: &At, errors: &mut FieldErrors) {
    if Amount::of_json(at.value).is_some_and(Amount::is_negative) {
        at.invalid_as(errors, shown(at.value), NEGATIVE);
    }
}

/// Whether more can be promised than there is.
pub(crate) fn can_be_overcommitted(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

/// A quantity as text.
pub(crate) fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn is_standard(name: &str) -> bool {
    [&COMPUTE[..], &STORAGE, &COUNTED].iter().any(|names| names.contains(&name))
        || ["hugepages-", "requests.hugepages-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a quota can limit it by this name.
pub(crate) fn is_quota_name(name: &str) -> bool {
    is_standard(name) && name != "storage"
}

/// Whether it is pods that use it, or are counted, so that a quota can limit it for some of them.
pub(crate) fn is_of_pods(name: &str) -> bool {
    COMPUTE.contains(&name) || name == "pods"
}

/// Refuses a negative capacity. Compat: it is shown as a whole number, rounded away from zero.
pub(crate) fn valid_capacity(amount: &At, errors: &mut FieldErrors) {
    if let Some(negative) = Amount::of_json(amount.value).filter(|it| it.is_negative()) {
        let whole = i64::try_from(negative.thousandths().div_euclid(1000)).unwrap_or(i64::MIN);
        amount.invalid_as(errors, whole, "must be a valid resource quantity");
    }
}

/// The warning of an amount of bytes that is not whole.
pub(crate) fn part_of_a_byte(amount: &At, warnings: &mut Vec<String>) {
    if !Amount::of_json(amount.value).is_none_or(Amount::is_whole) {
        let words = format!("fractional byte value \"{}\" is invalid", shown(amount.value));
        warnings.push(format!("{}: {words}, must be an integer", amount.path()));
    }
}
