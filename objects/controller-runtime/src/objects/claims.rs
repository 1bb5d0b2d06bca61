//! Helpers that read ResourceClaims and find the claims of a pod.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceRequestAllocationResult, ResourceClaim, ResourceClaimConsumerReference,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt;

use crate::key::ObjectKey;
use crate::objects::ownership::controller_reference;

/// The finalizer that protects a claim while it holds an allocation made by the scheduler.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The API's limit on the length of `status.reservedFor`.
pub const CONSUMERS_MAX: usize = 256;

/// Returns a pod's `spec.resourceClaims`.
pub fn entries(pod: &Pod) -> &[PodResourceClaim] {
    pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref()).unwrap_or_default()
}

/// An entry of a pod's `spec.resourceClaims`, with its claim.
pub struct ResolvedEntry<'a> {
    /// The entry in the pod's spec.
    pub entry: &'a PodResourceClaim,
    /// The key of the claim. For a template entry, this is `None` until the pod's status names the
    /// claim.
    pub key: Option<ObjectKey>,
    /// Whether the pod's status reports that the entry needs no claim.
    pub is_unneeded: bool,
}

/// Finds the claim of each entry, in time that is linear in the size of the pod.
pub fn resolve(pod: &Pod) -> Vec<ResolvedEntry<'_>> {
    let statuses = pod.status.iter().flat_map(|it| it.resource_claim_statuses.iter().flatten());
    let generated: HashMap<_, _> =
        statuses.rev().map(|it| (&it.name, it.resource_claim_name.as_ref())).collect();
    let resolved = entries(pod).iter().map(|entry| {
        let status = generated.get(&entry.name).copied();
        let name = entry.resource_claim_name.as_ref().or(status.flatten());
        let key = pod.namespace().zip(name).map(|(space, name)| ObjectKey::new(space, name));
        ResolvedEntry { entry, is_unneeded: status.is_some() && key.is_none(), key }
    });
    resolved.collect()
}

/// Builds the metadata for a claim that the pod owns.
pub fn owned_by(pod: &Pod, name_prefix: String) -> ObjectMeta {
    let owner = OwnerReference { block_owner_deletion: None, ..controller_reference(pod) };
    ObjectMeta {
        generate_name: Some(name_prefix),
        namespace: pod.namespace(),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

/// Reports whether the claim has [`FINALIZER`].
pub fn has_finalizer(claim: &ResourceClaim) -> bool {
    claim.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
}

/// Returns the claim's allocation.
pub fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

/// Returns the devices of an allocation.
pub fn results(allocation: Option<&AllocationResult>) -> &[DeviceRequestAllocationResult] {
    allocation.and_then(|it| it.devices.as_ref()?.results.as_deref()).unwrap_or_default()
}

/// Returns the claim's `status.reservedFor`.
pub fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// Builds the entry of `status.reservedFor` for a pod.
pub fn consumer(pod: &Pod) -> ResourceClaimConsumerReference {
    let (name, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
    ResourceClaimConsumerReference { api_group: None, resource: "pods".to_owned(), name, uid }
}

/// Returns the key of the pod that a claim's consumer refers to, or `None` if the consumer is not a
/// pod.
pub fn pod_key(
    claim: &ResourceClaim,
    consumer: &ResourceClaimConsumerReference,
) -> Option<ObjectKey> {
    let is_pod =
        consumer.resource == "pods" && consumer.api_group.as_ref().is_none_or(String::is_empty);
    claim.namespace().filter(|_| is_pod).map(|namespace| ObjectKey::new(namespace, &consumer.name))
}

/// Reports whether the pod is among the consumers of the claim.
pub fn is_reserved_for(claim: &ResourceClaim, pod: &Pod) -> bool {
    consumers(claim).iter().any(|consumer| Some(&consumer.uid) == pod.metadata.uid.as_ref())
}

/// The reason why the devices of a claim will not become ready. The texts are kube-scheduler's.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum DeviceBindingError {
    /// A driver set a failure condition.
    #[error("device binding failed: claim={claim}, reason={reason}, message={message:?}")]
    Failed {
        /// The name of the claim.
        claim: String,
        /// The reason of the condition.
        reason: String,
        /// The message of the condition.
        message: String,
    },
    /// The drivers of the named claim did not set the binding conditions in time.
    #[error("device binding timeout: claim={0}")]
    Timeout(String),
}

/// Returns whether the drivers have set all binding conditions of the allocated devices.
///
/// *Errors*: a driver reports a failure or takes longer than `timeout`.
pub fn devices_are_ready(
    claim: &ResourceClaim,
    timeout: Duration,
    now: Timestamp,
) -> Result<bool, DeviceBindingError> {
    let mut are_ready = true;
    for result in results(allocation(claim)) {
        let status = claim.status.iter().flat_map(|it| it.devices.iter().flatten()).find(|it| {
            (&it.driver, &it.pool, &it.device, &it.share_id)
                == (&result.driver, &result.pool, &result.device, &result.share_id)
        });
        let conditions = status.and_then(|it| it.conditions.as_deref()).unwrap_or_default();
        let find =
            |name: &String| conditions.iter().find(|it| it.type_ == *name && it.status == "True");
        if let Some(failure) = result.binding_failure_conditions.iter().flatten().find_map(find) {
            let (reason, message) = (failure.reason.clone(), failure.message.clone());
            return Err(DeviceBindingError::Failed { claim: claim.name_any(), reason, message });
        }
        are_ready &= result.binding_conditions.iter().flatten().all(|name| find(name).is_some());
    }
    let since = allocation(claim).and_then(|it| it.allocation_timestamp.as_ref());
    let deadline = since.and_then(|since| since.0.checked_add(timeout).ok());
    if !are_ready && deadline.is_some_and(|deadline| deadline < now) {
        return Err(DeviceBindingError::Timeout(claim.name_any()));
    }
    Ok(are_ready)
}
