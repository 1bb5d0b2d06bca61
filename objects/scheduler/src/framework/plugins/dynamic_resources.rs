//! `DynamicResources`: the node must have access to the devices of the pod's allocated
//! ResourceClaims, and have free devices for the unallocated claims.

use std::collections::HashSet;
use std::sync::Arc;

use controller_runtime::health::progress;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims;
use controller_runtime::objects::node_selector::selects_node;
use controller_runtime::objects::ownership::{is_being_deleted, is_controlled_by};
use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use kube::ResourceExt;

use super::{
    Cycle, NodeInfo, PreFilter, Rejection, RejectionReason, per_node, scale, unsuitable_if,
};
use crate::devices::allocator::allocate;
use crate::devices::extended;
use crate::devices::requests::ClaimRequests;
use crate::framework::cycle::NodeSearch;

/// The most entries that the API allows in `firstAvailable`.
const ALTERNATIVES_MAX: i64 = 8;

/// The devices that a pod's claims get on a node.
#[derive(Debug, Default)]
pub(crate) struct DevicePlan {
    /// The pod's claims, each with its allocation if the allocation is new. A claim without a UID
    /// has yet to be created.
    pub(crate) claims: Vec<(Arc<ResourceClaim>, Option<AllocationResult>)>,
    /// The mapping from containers to the requests of the extended resource claim that will be
    /// created.
    pub(crate) mappings: Vec<ContainerExtendedResourceRequest>,
}

/// The claims of a pod, and its extended resources that a DeviceClass can provide.
#[derive(Default)]
pub(crate) struct DeviceNeeds<'a> {
    allocated: Vec<Arc<ResourceClaim>>,
    unallocated: Vec<ClaimRequests>,
    /// The names of the pod's extended resources, each with its DeviceClass.
    extended: Vec<(&'a str, &'a str)>,
}

/// Returns the pod's claims, or `None` while a claim is missing, which keeps the pod in the queue.
pub(crate) fn claims_of(cycle: &Cycle<'_>) -> Option<Vec<Arc<ResourceClaim>>> {
    let (pod, mut found) = (&*cycle.pod.object, Vec::<Arc<ResourceClaim>>::new());
    let mut names = HashSet::new();
    for resolved in claims::resolve(pod).into_iter().filter(|it| !it.is_unneeded) {
        let claim = cycle.objects.resource_claims.get(&resolved.key?)?;
        let is_foreign =
            resolved.entry.resource_claim_name.is_none() && !is_controlled_by(&claim.metadata, pod);
        if is_foreign || is_being_deleted(&claim.metadata) || !cycle.devices.is_complete {
            return None;
        }
        if names.insert(claim.name_any()) {
            found.push(claim);
        }
    }
    Some(found)
}

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let needs = DeviceNeeds::from_cycle(cycle)?;
    if needs.allocated.is_empty() && needs.unallocated.is_empty() && needs.extended.is_empty() {
        return Ok(None);
    }
    let has_leftover = leftover_claim(cycle).is_some();
    per_node(move |view| {
        unsuitable_if(has_leftover, RejectionReason::LeftoverResourceClaim)?;
        needs.choose(cycle, view.node).map(drop)
    })
}

/// Prefers nodes on which device requests get the alternatives listed earlier in `firstAvailable`.
pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let needs = DeviceNeeds::from_cycle(cycle).ok()?;
    needs.unallocated.iter().flat_map(|claim| &claim.requests).find(|it| it.len() > 1)?;
    let points = nodes.iter().map(|node| {
        let plan = needs.choose(cycle, node).unwrap_or_default();
        let mut points = 0;
        for (claim, new) in &plan.claims {
            let results = claims::results(new.as_ref().or(claims::allocation(claim)));
            let spec = claim.spec.as_ref().and_then(|spec| spec.devices.as_ref());
            for request in spec.into_iter().flat_map(|it| it.requests.iter().flatten()) {
                let alternatives = request.first_available.iter().flatten();
                let mut names = alternatives.map(|it| format!("{}/{}", request.name, it.name));
                let at = names.position(|name| results.iter().any(|it| it.request == name));
                points += at.map_or(0, |at| ALTERNATIVES_MAX - at as i64);
            }
        }
        points
    });
    scale(points.collect())
}

/// Returns a claim that no other pod uses and whose allocation blocks scheduling, with the message
/// for the pod's condition.
pub(crate) fn claim_to_free(
    cycle: &Cycle<'_>,
    search: &NodeSearch<'_>,
) -> Option<(Arc<ResourceClaim>, &'static str)> {
    if let Some(claim) = leftover_claim(cycle) {
        return Some((claim, "deletion of ResourceClaim completed"));
    }
    let claim = claims_of(cycle)?.into_iter().find(|claim| {
        let mut blocked = search.rejections.iter().filter(|(_, rejection)| {
            matches!(rejection.reasons[..], [RejectionReason::ResourceClaimUnavailable])
        });
        claims::consumers(claim).iter().all(|consumer| consumer.uid == cycle.pod.uid)
            && !may_be_in_use(cycle, claim)
            && blocked.any(|(node, _)| !is_available(cycle, claim, node))
    })?;
    Some((claim, "deallocation of ResourceClaim completed"))
}

/// Returns the extended resource claim left over from an earlier failed attempt.
fn leftover_claim(cycle: &Cycle<'_>) -> Option<Arc<ResourceClaim>> {
    extended_claim(cycle).filter(|claim| !may_be_in_use(cycle, claim))
}

/// Returns whether the pod may run with this claim, after a binding whose outcome is unknown.
fn may_be_in_use(cycle: &Cycle<'_>, claim: &ResourceClaim) -> bool {
    cycle.earlier_node().is_some() && claims::is_reserved_for(claim, &cycle.pod.object)
}

fn extended_claim(cycle: &Cycle<'_>) -> Option<Arc<ResourceClaim>> {
    let owned = cycle.objects.resource_claims.controlled_by(&cycle.pod.object.metadata);
    owned.into_iter().find(|claim| claim.annotations().contains_key(extended::ANNOTATION))
}

impl<'a> DeviceNeeds<'a> {
    pub(crate) fn from_cycle(cycle: &Cycle<'a>) -> Result<Self, Rejection> {
        let mut needs = Self::default();
        for claim in claims_of(cycle)
            .ok_or_else(|| Rejection::unsuitable(RejectionReason::ResourceClaimUnavailable))?
        {
            let key = ObjectKey::of(&*claim);
            if claims::allocation(&claim).is_some() {
                let is_full = claims::consumers(&claim).len() >= claims::CONSUMERS_MAX;
                let is_consumer = claims::is_reserved_for(&claim, &cycle.pod.object);
                unsuitable_if(is_full && !is_consumer, RejectionReason::ResourceClaimInUse)?;
                needs.allocated.push(claim);
            } else if cycle.devices.is_pending(&key) {
                let reason = RejectionReason::ResourceClaimPending { claim: key };
                return Err(Rejection::unsuitable(reason));
            } else {
                needs.unallocated.push(ClaimRequests::new(claim, cycle.devices)?);
            }
        }
        if let Some(claim) = extended_claim(cycle).filter(|claim| may_be_in_use(cycle, claim)) {
            needs.allocated.push(claim);
            return Ok(needs);
        }
        for (name, _) in cycle.pod.requests.iter() {
            needs.extended.extend(cycle.devices.class_for(name).map(|class| (name, class)));
        }
        needs.extended.sort_unstable();
        Ok(needs)
    }

    pub(crate) fn choose(
        &self,
        cycle: &Cycle<'_>,
        node: &NodeInfo,
    ) -> Result<DevicePlan, Rejection> {
        let (mut plan, mut generated) = (DevicePlan::default(), None);
        let mut resources = self.extended.clone();
        // A node that advertises the resource provides it through a device plugin, so no claim is
        // needed.
        resources.retain(|(name, _)| node.allocatable.get(name) == 0);
        if !resources.is_empty() {
            let (claim, mappings) = extended::claim_for(&cycle.pod.object, &resources);
            generated = Some(ClaimRequests::new(Arc::new(claim), cycle.devices)?);
            plan.mappings = mappings;
        }
        let open: Vec<_> = self.unallocated.iter().chain(&generated).collect();
        if !open.is_empty() {
            // The search can take seconds on each node.
            progress::report();
            let timeout = cycle.profile.args.devices.filter_timeout.0;
            let found = allocate(cycle.devices, &node.object, &open, timeout)?;
            plan.claims
                .extend(open.iter().zip(found).map(|(it, new)| (it.claim.clone(), Some(new))));
        }
        for claim in &self.allocated {
            unsuitable_if(
                !is_available(cycle, claim, node),
                RejectionReason::ResourceClaimUnavailable,
            )?;
            plan.claims.push((claim.clone(), None));
        }
        Ok(plan)
    }
}

fn is_available(cycle: &Cycle<'_>, claim: &ResourceClaim, node: &NodeInfo) -> bool {
    let selector = claims::allocation(claim).and_then(|it| it.node_selector.as_ref());
    selector.is_none_or(|selector| selects_node(selector, &node.object))
        && claims::devices_are_ready(claim, cycle.profile.args.devices.binding_timeout.0, cycle.now)
            .is_ok()
}
