//! How much of a device's capacities one request consumes.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{CapacityRequestPolicy, Device, ExactDeviceRequest};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use values::quantity;

use crate::quantity::{is_negative, thousandths, units};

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
    let rounded = match &range.step {
        _ if wanted < thousandths(&range.min) || is_negative(amount) => range.min.clone(),
        None => amount.clone(),
        Some(step) => {
            // Compat: steps are counted in whole units, and the result has the step's notation.
            let gap = (units(&range.min) - units(amount)).rem_euclid(units(step).max(1));
            let rest = (units(amount) + gap) * 1000 - thousandths(step);
            let mut sum = quantity::Quantity::parse(&step.0).ok()?;
            sum += &quantity::Quantity::parse(&format!("{rest}m")).ok()?;
            Quantity(sum.to_string())
        }
    };
    range
        .max
        .as_ref()
        .is_none_or(|max| thousandths(&rounded) <= thousandths(max))
        .then_some(rounded)
}
