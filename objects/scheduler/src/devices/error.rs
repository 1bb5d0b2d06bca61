//! The reasons why a claim gets no devices on a node, and the limits that they report.

use cel_rules::Failure;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::device_taints::DeviceId;

/// The API's limit on the number of devices per claim.
pub(super) const CLAIM_DEVICES_MAX: usize = 32;
/// The maximum number of devices per pod, which limits the recursion depth of the allocator.
pub(super) const POD_DEVICES_MAX: usize = 512;
/// The longest quotation of a selector's result or error, which can be longer than the selector.
pub(super) const QUOTE_BYTES_MAX: usize = 4096;
const MISSING_KEY_HINT: &str = ". consider using CEL optional chaining (.? followed by orValue()) \
                                or guarding the check with has() for optional fields";

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum AllocationError {
    /// This node has no suitable devices, but another node may.
    #[error("cannot allocate all claims")]
    NoDevices,
    /// This node has no suitable devices, and one of its pools was skipped because it is invalid.
    #[error("invalid resource pools were encountered")]
    InvalidPools,
    #[error("request {request}: device class {class} does not exist")]
    UnknownClass { request: String, class: String },
    #[error(
        "claim {claim}: number of requested devices {count} exceeds the claim limit of \
         {CLAIM_DEVICES_MAX}"
    )]
    TooManyForClaim { claim: ObjectKey, count: usize },
    #[error("a pod can get at most {POD_DEVICES_MAX} devices")]
    TooManyForPod,
    /// A request for all devices cannot be satisfied, because the devices of a pool are not known.
    #[error(
        "claim {claim}, request {request}: asks for all devices, but resource pool {pool} is \
         currently {}",
        if *.is_invalid { "invalid" } else { "being updated" }
    )]
    UnusablePool { claim: ObjectKey, request: String, pool: String, is_invalid: bool },
    #[error("claim {claim}, request {request}: {cause}")]
    InvalidRequest { claim: ObjectKey, request: String, cause: String },
    #[error("{selector}: CEL compile error: {cause}")]
    InvalidSelector { selector: String, cause: String },
    #[error("{selector} on device {device}: CEL runtime error: {cause}{hint}")]
    SelectorFailed { selector: String, device: Box<DeviceId>, cause: String, hint: &'static str },
    #[error(
        "{selector} on device {device}: CEL runtime error: CEL result {value} could not be \
         converted to bool"
    )]
    SelectorNotBoolean { selector: String, device: Box<DeviceId>, value: String },
    #[error("node {node}: timed out trying to allocate devices")]
    Timeout { node: String },
}

pub(super) fn find_hint(failure: &Failure) -> &'static str {
    if matches!(failure, Failure::NoSuchKey(_)) { MISSING_KEY_HINT } else { "" }
}
