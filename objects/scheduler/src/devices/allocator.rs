//! Picks devices on one node for all requests of a set of claims, or reports that no combination
//! fits.
//!
//! The search is depth-first: requests in order, alternatives by preference, and devices in the
//! order of their pools. Each set of devices is tried once, not once per permutation. Invariants:
//! the search modifies nothing, and its depth and duration are limited.

use std::collections::BTreeMap;
use std::ptr;
use std::time::{Duration, Instant};

use controller_runtime::objects::device_taints::tolerates;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::resource::v1::AllocationResult;
use kube::ResourceExt;

use super::allocation::describe;
use super::capacity::{CapacityShare, has_capacity, share_of};
use super::error::{AllocationError, CLAIM_DEVICES_MAX, POD_DEVICES_MAX};
use super::inventory::DeviceInventory;
use super::pool::{DevicePool, PoolDevice};
use super::requests::{ClaimRequests, RequestAlternative};

/// A device that matches a request.
pub(super) struct DeviceCandidate<'a> {
    claim: &'a ClaimRequests,
    pool: &'a DevicePool,
    pub(super) request: &'a RequestAlternative,
    pub(super) device: &'a PoolDevice,
    pub(super) share: CapacityShare,
}

/// The candidate devices on a node for one alternative of a request.
struct DeviceOffer<'a> {
    count: usize,
    candidates: Vec<DeviceCandidate<'a>>,
    /// The error of a selector that failed on the next device. It is reported only if the
    /// candidates found so far do not suffice.
    error: Option<AllocationError>,
}

struct DeviceSearch<'a> {
    inventory: &'a DeviceInventory,
    node: &'a Node,
    pools: Vec<&'a DevicePool>,
    deadline: Option<Instant>,
}

type DevicePicks<'a> = Vec<&'a DeviceCandidate<'a>>;

/// Returns one allocation for each claim. A timeout of zero disables the timeout.
pub(crate) fn allocate(
    inventory: &DeviceInventory,
    node: &Node,
    claims: &[&ClaimRequests],
    timeout: Duration,
) -> Result<Vec<AllocationResult>, AllocationError> {
    let deadline = Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero());
    let search = DeviceSearch { inventory, node, pools: inventory.pools_for(node), deadline };
    let mut requests = Vec::new();
    for claim in claims {
        let mut fewest = 0_usize;
        for alternatives in &claim.requests {
            let offers = alternatives.iter().map(|request| search.offer(claim, request));
            let offers = offers.collect::<Result<Vec<_>, _>>()?;
            fewest = fewest.saturating_add(offers.iter().map(|it| it.count).min().unwrap_or(0));
            requests.push(offers);
        }
        if fewest > CLAIM_DEVICES_MAX {
            let claim = claim.key.clone();
            return Err(AllocationError::TooManyForClaim { claim, count: fewest });
        }
    }
    let is_hopeless =
        |offer: &DeviceOffer<'_>| offer.candidates.len() < offer.count && offer.error.is_none();
    let mut picks = Vec::new();
    if requests.iter().any(|offers| offers.iter().all(is_hopeless))
        || !search.satisfy(&requests, &mut picks)?
    {
        let has_invalid_pool = search.pools.iter().any(|pool| pool.is_invalid);
        return Err(if has_invalid_pool {
            AllocationError::InvalidPools
        } else {
            AllocationError::NoDevices
        });
    }
    Ok(claims.iter().map(|claim| describe(claim, &picks_for_claim(&picks, claim), node)).collect())
}

impl<'a> DeviceCandidate<'a> {
    /// Returns the candidate if the request selects the device, and the unused device has enough
    /// capacity. *Errors*: a selector fails, or the requested capacity is invalid.
    fn select(
        claim: &'a ClaimRequests,
        request: &'a RequestAlternative,
        pool: &'a DevicePool,
        device: &'a PoolDevice,
    ) -> Result<Option<Self>, AllocationError> {
        if !request.selects(device)? {
            return Ok(None);
        }
        let share = share_of(device.spec(), &request.spec).map_err(|cause| {
            // Compat: a request for all devices names the device without its pool.
            let id = &device.id;
            let name = if request.count().is_some() { id.to_string() } else { id.name.clone() };
            reject(claim, request, format!("checking capacity for device {name}: {cause}"))
        })?;
        Ok(share.map(|share| Self { claim, pool, request, device, share }))
    }
}

impl<'a> DeviceSearch<'a> {
    fn offer(
        &self,
        claim: &'a ClaimRequests,
        request: &'a RequestAlternative,
    ) -> Result<DeviceOffer<'a>, AllocationError> {
        let wants_all = request.count().is_none();
        if wants_all
            && let Some(pool) = self.pools.iter().find(|it| it.is_incomplete || it.is_invalid)
        {
            return Err(AllocationError::UnusablePool {
                claim: claim.key.clone(),
                request: request.short_name(),
                pool: pool.name.clone(),
                is_invalid: pool.is_invalid,
            });
        }
        let mut offer = DeviceOffer {
            count: request.count().unwrap_or(0),
            candidates: Vec::new(),
            error: None,
        };
        let devices = self.pools.iter().flat_map(|pool| pool.devices.iter().map(|it| (*pool, it)));
        for (pool, device) in devices.filter(|(_, device)| device.is_reachable_from(self.node)) {
            self.check_time()?;
            let is_taken =
                !request.is_admin() && self.inventory.uses(device).any(|it| it.share_id.is_none());
            if pool.is_incomplete || pool.is_invalid || (is_taken && !wants_all) {
                continue;
            }
            // Order: a selector's error counts also on a device that is tainted or too small.
            match DeviceCandidate::select(claim, request, pool, device) {
                Ok(Some(candidate)) => {
                    let is_free = self.is_tolerated(&candidate) && self.is_free(&candidate, &[]);
                    offer.count += usize::from(wants_all);
                    offer.candidates.extend(is_free.then_some(candidate));
                }
                Ok(None) => {}
                Err(error) if wants_all => return Err(error),
                Err(error) => return Ok(DeviceOffer { error: Some(error), ..offer }),
            }
        }
        // The allocation mode `All` requires at least one device.
        Ok(DeviceOffer { count: offer.count.max(1), ..offer })
    }

    /// Tries to satisfy the requests in order. If it returns `false`, `picks` is unchanged.
    fn satisfy(
        &self,
        requests: &'a [Vec<DeviceOffer<'a>>],
        picks: &mut DevicePicks<'a>,
    ) -> Result<bool, AllocationError> {
        let Some((offers, later)) = requests.split_first() else { return Ok(true) };
        for offer in offers {
            if self.pick(offer.count, &offer.candidates, later, picks)? {
                return Ok(true);
            } else if let Some(error) = &offer.error {
                return Err(error.clone());
            }
        }
        Ok(false)
    }

    /// Picks `count` of the candidates such that the later requests can also be satisfied.
    fn pick(
        &self,
        count: usize,
        mut candidates: &'a [DeviceCandidate<'a>],
        later: &'a [Vec<DeviceOffer<'a>>],
        picks: &mut DevicePicks<'a>,
    ) -> Result<bool, AllocationError> {
        if count == 0 {
            return self.satisfy(later, picks);
        }
        if picks.len() == POD_DEVICES_MAX {
            return Err(AllocationError::TooManyForPod);
        }
        while candidates.len() >= count
            && let Some(candidate) = candidates.split_off_first()
        {
            self.check_time()?;
            let siblings = picks_for_claim(picks, candidate.claim);
            if siblings.len() + count > CLAIM_DEVICES_MAX || !self.is_free(candidate, picks) {
                continue;
            }
            if meets_constraints(candidate, &siblings) {
                picks.push(candidate);
                if self.pick(count - 1, candidates, later, picks)? {
                    return Ok(true);
                }
                picks.pop();
            } else if candidate.request.count().is_none() {
                let cause = format!(
                    "cannot add device {} because a claim constraint would not be satisfied",
                    candidate.device.id
                );
                return Err(reject(candidate.claim, candidate.request, cause));
            }
        }
        Ok(false)
    }

    fn is_tolerated(&self, candidate: &DeviceCandidate<'_>) -> bool {
        self.inventory.taints(candidate.device).all(|taint| {
            !matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute")
                || candidate
                    .request
                    .spec
                    .tolerations
                    .iter()
                    .flatten()
                    .any(|it| tolerates(it, taint))
        })
    }

    /// Returns whether other claims and the picks so far leave enough of the device's capacity and
    /// shared counters for the candidate.
    fn is_free(&self, candidate: &DeviceCandidate<'_>, picks: &[&DeviceCandidate<'_>]) -> bool {
        let DeviceCandidate { device, pool, .. } = *candidate;
        let mut same = picks.iter().filter(|pick| ptr::eq(pick.device, device));
        if candidate.request.is_admin() {
            return device.is_shareable() || same.all(|pick| !ptr::eq(pick.claim, candidate.claim));
        }
        let is_used = |device: &PoolDevice| {
            self.inventory.uses(device).next().is_some()
                || picks.iter().any(|pick| ptr::eq(pick.device, device))
        };
        if is_used(device) {
            let stored = self.inventory.uses(device).filter_map(|it| it.consumed_capacity.as_ref());
            let shares = stored.chain(same.map(|pick| &pick.share)).chain([&candidate.share]);
            return device.is_shareable()
                && self.inventory.uses(device).all(|it| it.share_id.is_some())
                && has_capacity(device.spec(), &shares.collect::<Vec<_>>());
        }
        if device.consumes.is_empty() {
            return true;
        }
        // Compat: a counter that is exceeded also blocks the devices that use other counters.
        let mut consumed = BTreeMap::<_, i128>::new();
        let users = pool.devices.iter().filter(|it| ptr::eq(*it, device) || is_used(it));
        for (name, amount) in users.flat_map(|it| &it.consumes) {
            *consumed.entry(name).or_default() += amount;
        }
        consumed.into_iter().all(|(name, sum)| pool.counters.get(name).is_some_and(|it| sum <= *it))
    }

    fn check_time(&self) -> Result<(), AllocationError> {
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(AllocationError::Timeout { node: self.node.name_any() });
        }
        Ok(())
    }
}

fn reject(claim: &ClaimRequests, request: &RequestAlternative, cause: String) -> AllocationError {
    AllocationError::InvalidRequest {
        claim: claim.key.clone(),
        request: request.short_name(),
        cause,
    }
}

fn picks_for_claim<'a>(picks: &DevicePicks<'a>, claim: &ClaimRequests) -> DevicePicks<'a> {
    picks.iter().copied().filter(|pick| ptr::eq(pick.claim, claim)).collect()
}

/// Returns whether the candidate meets its claim's attribute constraints. `siblings` are the
/// devices already picked for the same claim.
fn meets_constraints(candidate: &DeviceCandidate<'_>, siblings: &DevicePicks<'_>) -> bool {
    let constraints = candidate.claim.spec.constraints.iter().flatten();
    constraints.filter(|it| candidate.request.is_among(&it.requests)).all(|constraint| {
        let must_match = constraint.match_attribute.is_some();
        let name = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref());
        let name = name.map_or("", String::as_str);
        let value = candidate.device.attribute(name);
        let mut others = siblings.iter().filter(|pick| pick.request.is_among(&constraint.requests));
        value.is_some() && others.all(|pick| (pick.device.attribute(name) == value) == must_match)
    })
}
