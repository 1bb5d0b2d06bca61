//! Writes allocations and reservations into a pod's ResourceClaims, and reverts them.
//!
//! Order: a claim gets its finalizer before its allocation, so it cannot vanish while allocated.

use controller_runtime::error::ignore_not_found;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::{claims, pods};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use kube::ResourceExt;
use kube::api::{DeleteParams, PostParams, Preconditions};
use serde_json::{Value, json};

use super::ReservingWrites;
use crate::devices::extended;
use crate::events::PodEvent;
use crate::framework::placement::Placement;
use crate::snapshot::PodInfo;
use crate::write_error::WriteError;
use crate::writer::{SchedulerWriter, version};

/// Reserves the pod's claims, and returns them as stored.
pub(super) async fn reserve(
    writes: &mut ReservingWrites<'_>,
    placement: &Placement,
) -> Result<Vec<ResourceClaim>, WriteError> {
    let writer = writes.writer;
    let pod = &*placement.pod;
    let mut written = Vec::new();
    for (claim, allocation) in &placement.devices.claims {
        let mut claim = Box::new(match claim.metadata.uid {
            Some(_) => (**claim).clone(),
            None => create(writer, placement, claim).await?,
        });
        if allocation.is_some() && !claims::has_finalizer(&claim) {
            let patch = json!({ "metadata": { "finalizers": [claims::FINALIZER] } });
            claim = writer.edit(writer.api(pod), &*claim, &|_| Ok(Some(patch.clone()))).await?;
        }
        let build_patch = |live: &ResourceClaim| {
            reservation_patch(&claim, live, allocation.as_ref(), pod, writer.context.clock.now())
        };
        written.push(*writes.edit(&writer.objects.resource_claims, &*claim, &build_patch).await?);
    }
    Ok(written)
}

/// Waits until the cache shows the reservations and the drivers report the devices ready.
pub(super) async fn wait(
    writer: &SchedulerWriter,
    placement: &Placement,
    written: &[ResourceClaim],
) -> Result<(), WriteError> {
    let pod = &*placement.pod;
    let timeout = placement.profile.args.devices.binding_timeout.0;
    let has_conditions = |claim: &ResourceClaim| {
        claims::results(claims::allocation(claim)).iter().any(|it| it.binding_conditions.is_some())
    };
    if written.iter().any(has_conditions) {
        let note = format!("waiting for binding conditions for device on node {}", placement.node);
        writer.events.record(PodEvent::new(pod, "BindingConditionsPending", "Scheduling", note));
    }
    let all_ready = || {
        written.iter().try_fold(true, |all, claim| {
            let key = ObjectKey::of(claim);
            match writer.objects.resource_claims.get(&key) {
                None => Err(WriteError::ClaimDeleted(key)),
                Some(cached) if version(&*cached) < version(claim) => Ok(false),
                Some(cached) if claims::allocation(&cached).is_none() => {
                    Err(WriteError::ClaimDeallocated(key))
                }
                Some(cached) => {
                    Ok(claims::devices_are_ready(&cached, timeout, writer.context.clock.now())?
                        && all)
                }
            }
        })
    };
    match placement.unless_aborted(writer.wait_until(timeout, &all_ready)).await {
        Err(WriteError::Timeout) => Err(WriteError::DeviceTimeout),
        outcome => outcome,
    }
}

/// Creates the claim for the pod's extended resources, names it in the pod's status, and waits
/// until the cache has it.
async fn create(
    writer: &SchedulerWriter,
    placement: &Placement,
    claim: &ResourceClaim,
) -> Result<ResourceClaim, WriteError> {
    let pod = &*placement.pod;
    let permit = writer.begin_call().await;
    let created = writer.api(pod).create(&PostParams::default(), claim).await;
    drop(permit);
    let created = created?;
    let patch = json!({ "status": { "extendedResourceClaimStatus": {
        "resourceClaimName": claim.metadata.name,
        "requestMappings": placement.devices.mappings,
    } } });
    writer.edit(writer.api(pod), &*pod.object, &|_| Ok(Some(patch.clone()))).await?;
    let is_cached = || Ok(writer.objects.resource_claims.get(&ObjectKey::of(claim)).is_some());
    let timeout = placement.profile.args.devices.binding_timeout.0;
    placement.unless_aborted(writer.wait_until(timeout, &is_cached)).await?;
    Ok(created)
}

fn reservation_patch(
    before: &ResourceClaim,
    claim: &ResourceClaim,
    new: Option<&AllocationResult>,
    pod: &PodInfo,
    time: Timestamp,
) -> Result<Option<Value>, WriteError> {
    let key = ObjectKey::of(claim);
    let mut patch = json!({ "status": { "reservedFor": [claims::consumer(&pod.object)] } });
    match (new, claims::allocation(claim)) {
        _ if is_being_deleted(&claim.metadata) => return Err(WriteError::ClaimDeleted(key)),
        (Some(_), Some(_)) => return Err(WriteError::ClaimAllocated(key)),
        (None, current) if current != claims::allocation(before) => {
            return Err(WriteError::ClaimDeallocated(key));
        }
        (None, _) => {}
        (Some(_), None) if !claims::has_finalizer(claim) => {
            return Err(WriteError::ClaimDeallocated(key));
        }
        (Some(new), None) => {
            let allocation = &mut patch["status"]["allocation"];
            *allocation = json!(new);
            allocation["allocationTimestamp"] = json!(values::time::text(time));
        }
    }
    Ok(Some(patch))
}

/// Removes the pod's reservations from its claims. If this fails, the reservations are reused by
/// the pod's next attempt or removed with the pod. Each removal is followed like a reservation, so
/// that a late removal cannot undo the reservation of the next attempt.
pub(super) async fn unreserve(writes: &mut ReservingWrites<'_>, placement: &Placement) {
    let (writer, pod) = (writes.writer, &*placement.pod);
    let newest = writer.objects.pods.get(&pod.key).filter(|it| it.uid() == pod.object.uid());
    // A bound pod needs its reservations. After a pod has ended, the claim controller removes them
    // and frees the devices.
    if newest.is_none_or(|it| {
        pods::node_name(&it).is_some() || pods::is_finished(&it) || is_being_deleted(&it.metadata)
    }) {
        return;
    }
    let cache = &writer.objects.resource_claims;
    let patch = json!({ "status": { "reservedFor": [{ "$patch": "delete", "uid": pod.uid }] } });
    for (claim, _) in &placement.devices.claims {
        // The binding of an earlier attempt may have taken effect, and then needs its reservation.
        if claims::is_reserved_for(claim, &pod.object) {
            continue;
        }
        let key = ObjectKey::of(&**claim);
        let Some(cached) = cache.get(&key) else { continue };
        if let Err(error) = writes.edit(cache, &*cached, &|_| Ok(Some(patch.clone()))).await {
            tracing::debug!(%key, %error, "cannot remove a reservation");
        }
    }
}

/// Deallocates a claim unless another pod uses it or it has been allocated anew. Then deletes it if
/// the scheduler created it.
pub(crate) async fn free_claim(
    writer: &SchedulerWriter,
    pod: &PodInfo,
    claim: &ResourceClaim,
) -> Result<(), WriteError> {
    let build_patch = |live: &ResourceClaim| {
        let is_unused = claims::consumers(live).iter().all(|consumer| consumer.uid == pod.uid)
            && claims::allocation(live) == claims::allocation(claim);
        let status = json!({ "allocation": null, "reservedFor": null, "devices": null });
        Ok(is_unused.then(|| json!({ "status": status })))
    };
    let stored = writer.edit(writer.api(pod), claim, &build_patch).await?;
    if claims::allocation(&stored).is_none()
        && claim.annotations().contains_key(extended::ANNOTATION)
    {
        let _permit = writer.begin_call().await;
        let api = writer.api::<ResourceClaim>(pod);
        let same = Preconditions { uid: claim.uid(), resource_version: None };
        let params = DeleteParams::default().preconditions(same);
        let deleted = api.delete(&claim.name_any(), &params).await;
        ignore_not_found(deleted)?;
    }
    Ok(())
}
