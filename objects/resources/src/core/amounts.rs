//! Validation of the names and quantities of resources such as CPU, memory, storage and devices.
//!
//! Must not know: which kind of object requests the resources.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks::NEGATIVE;
use api_base::validation::edit;
use schema::Value;
use values::formats;
use values::quantity::Amount;
pub(crate) use values::usage::is_extended;
use values::usage::is_native;

// The standard resource names are the three lists below, plus the huge pages of each size.

/// The names of the compute resources that containers request and use.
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

/// The names of the storage resource: the first as a claim requests it, the second as a quota
/// limits it.
const STORAGE: [&str; 2] = ["storage", "requests.storage"];

/// The resource names for object counts, whose quantities must be integers.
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

/// Validates a resource name, which must be a standard name or have a domain prefix.
pub(crate) fn validate_resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    let faults = formats::qualified_name(name);
    if faults.is_empty() && !name.contains('/') && !is_standard(name) {
        at.invalid_as(errors, name, "must be a standard resource type or fully qualified");
    }
    for fault in faults {
        at.invalid_as(errors, name, fault);
    }
}

/// Validates the name of a resource that a container requests.
pub(crate) fn validate_container_resource_name(name: &str, at: &At, errors: &mut FieldErrors) {
    validate_resource_name(name, at, errors);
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

/// Validates a resource quantity: it must not be negative, and must be an integer for object counts
/// and extended resources.
pub(crate) fn validate_resource_quantity(name: &str, at: &At, errors: &mut FieldErrors) {
    validate_non_negative_quantity(at, errors);
    let whole = COUNTED.contains(&name) || is_extended(name);
    // Compat: Kubernetes tests for an integer in milli-units, which must fit in 64 bits.
    let is_whole = |amount: Amount| amount.is_whole() && amount.has_thousandths();
    if whole && !Amount::from_json(at.value).is_none_or(is_whole) {
        at.invalid_as(errors, format_quantity(at.value), "must be an integer");
    }
}

/// Rounds the quantities in the resource list at the dot-separated path `fields` up to milli-units,
/// as Kubernetes does for every resource list in the core group.
pub(crate) fn round_up(object: &mut Value, fields: &'static str) {
    const THOUSANDTHS: i64 = -3;
    let Some(Value::Object(amounts)) = edit::find(object, fields) else { return };
    for amount in amounts.values_mut() {
        // Only a string that contains one of these characters can be more precise than a
        // milli-unit.
        let text = amount.as_str().filter(|text| text.contains(['n', 'u', '.', '-']));
        let Some(Ok(mut rounded)) = text.map(values::quantity::Quantity::parse) else { continue };
        if !rounded.round_up(THOUSANDTHS) {
            *amount = Value::String(rounded.to_string());
        }
    }
}

/// Rounds the resource limits and requests of a container or a claim up to milli-units.
pub(crate) fn round_up_requirements(object: &mut Value) {
    round_up(object, "resources.limits");
    round_up(object, "resources.requests");
}

/// Validates that a quantity is not negative.
pub(crate) fn validate_non_negative_quantity(at: &At, errors: &mut FieldErrors) {
    if Amount::from_json(at.value).is_some_and(Amount::is_negative) {
        at.invalid_as(errors, format_quantity(at.value), NEGATIVE);
    }
}

/// Returns whether a resource can be overcommitted, so that its request may be lower than its
/// limit.
pub(crate) fn can_be_overcommitted(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

/// Formats a quantity as a string.
pub(crate) fn format_quantity(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn is_standard(name: &str) -> bool {
    [&COMPUTE[..], &STORAGE, &COUNTED].iter().any(|names| names.contains(&name))
        || ["hugepages-", "requests.hugepages-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether a name is a standard resource name that a ResourceQuota can limit.
pub(crate) fn is_quota_name(name: &str) -> bool {
    is_standard(name) && name != "storage"
}

/// Returns whether a resource is a pod count or a compute resource of pods, which a scoped quota
/// can limit for a subset of pods.
pub(crate) fn is_pod_resource(name: &str) -> bool {
    (COMPUTE.contains(&name) && !name.ends_with("ephemeral-storage")) || name == "pods"
}

/// Rejects a negative capacity. Compat: the error reports the value as an integer, rounded away
/// from zero.
pub(crate) fn validate_capacity(amount: &At, errors: &mut FieldErrors) {
    if let Some(negative) = Amount::from_json(amount.value).filter(|it| it.is_negative()) {
        let whole = i64::try_from(negative.thousandths().div_euclid(1000)).unwrap_or(i64::MIN);
        amount.invalid_as(errors, whole, "must be a valid resource quantity");
    }
}

/// Adds a warning if a quantity of bytes is not an integer.
pub(crate) fn warn_fractional_bytes(amount: &At, warnings: &mut Vec<String>) {
    if !Amount::from_json(amount.value).is_none_or(Amount::is_whole) {
        let message =
            format!("fractional byte value \"{}\" is invalid", format_quantity(amount.value));
        warnings.push(format!("{}: {message}, must be an integer", amount.path()));
    }
}
