//! How much of a device's capacities one request consumes.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{CapacityRequestPolicy, Device, ExactDeviceRequest};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use values::quantity;

use crate::quantity::thousandths;

pub(super) type CapacityShare = BTreeMap<String, Quantity>;

/// Returns how much of each capacity the request consumes, or `None` if even the unused device
/// cannot satisfy it.
pub(super) fn share_of(device: &Device, request: &ExactDeviceRequest) -> Option<CapacityShare> {
    let wanted = request.capacity.as_ref().and_then(|capacity| capacity.requests.as_ref());
    let mut share = CapacityShare::new();
    for (name, capacity) in device.capacity.iter().flatten() {
        let amount = match (wanted.and_then(|it| it.get(name)), capacity.request_policy.as_ref()) {
            (Some(amount), Some(policy)) => round_up(amount, policy)?,
            (Some(amount), None) => amount.clone(),
            (None, policy) => {
                policy.and_then(|it| it.default.as_ref()).unwrap_or(&capacity.value).clone()
            }
        };
        if thousandths(&amount) > thousandths(&capacity.value) {
            return None;
        }
        share.insert(name.clone(), amount);
    }
    wanted.into_iter().flatten().all(|(name, _)| share.contains_key(name)).then_some(share)
}

/// Returns whether the device has enough capacity for all of these shares.
pub(super) fn has_capacity(device: &Device, shares: &[&CapacityShare]) -> bool {
    device.capacity.iter().flatten().all(|(name, capacity)| {
        let amounts = shares.iter().filter_map(|share| share.get(name));
        amounts.map(thousandths).sum::<i128>() <= thousandths(&capacity.value)
    })
}

/// Returns the smallest amount that the policy allows and that covers the request.
fn round_up(amount: &Quantity, policy: &CapacityRequestPolicy) -> Option<Quantity> {
    let wanted = thousandths(amount);
    if let Some(values) = &policy.valid_values {
        return values.iter().find(|value| thousandths(value) >= wanted).cloned();
    }
    let Some(range) = &policy.valid_range else { return Some(amount.clone()) };
    let above_min = wanted - thousandths(&range.min);
    if above_min <= 0 {
        return Some(range.min.clone());
    }
    let gap = (-above_min).rem_euclid(range.step.as_ref().map_or(1, thousandths).max(1));
    // Add to the requested quantity, so that the result keeps its notation.
    let mut sum = quantity::Quantity::parse(&amount.0).ok()?;
    sum += &quantity::Quantity::parse(&format!("{gap}m")).ok()?;
    let is_allowed = range.max.as_ref().is_none_or(|max| wanted + gap <= thousandths(max));
    is_allowed.then(|| Quantity(sum.to_string()))
}
