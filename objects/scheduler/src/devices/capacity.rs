//! How much of a device's capacities one request consumes.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{CapacityRequestPolicy, Device, ExactDeviceRequest};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use values::quantity;

use crate::quantity::{is_negative, thousandths, units};

pub(super) type CapacityShare = BTreeMap<String, Quantity>;

const UNREPRESENTABLE: &str =
    "capacity request cannot be represented in the device's range arithmetic";

/// The reason why a request for a capacity is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum CapacityError {
    #[error("capacity {name:?}: capacity value is negative")]
    Negative { name: String },
    #[error("capacity {name:?}: {UNREPRESENTABLE}: request {amount} exceeds MaxInt64")]
    TooLarge { name: String, amount: String },
    #[error(
        "capacity {name:?}: {UNREPRESENTABLE}: rounding request {amount} up to the next step \
         passes MaxInt64"
    )]
    TooLargeToRound { name: String, amount: String },
}

/// Returns how much of each capacity the request consumes, or `None` if even the unused device
/// cannot satisfy it.
pub(super) fn share_of(
    device: &Device,
    request: &ExactDeviceRequest,
) -> Result<Option<CapacityShare>, CapacityError> {
    let wanted = request.capacity.as_ref().and_then(|capacity| capacity.requests.as_ref());
    let is_offered = |name| device.capacity.as_ref().is_some_and(|it| it.contains_key(name));
    if !wanted.into_iter().flatten().all(|(name, _)| is_offered(name)) {
        return Ok(None);
    }
    let (mut share, mut fits) = (CapacityShare::new(), true);
    for (name, capacity) in device.capacity.iter().flatten() {
        let amount = match (wanted.and_then(|it| it.get(name)), capacity.request_policy.as_ref()) {
            (Some(amount), Some(policy)) => {
                check_steps(name, amount, policy)?;
                round_up(amount, policy)
            }
            (Some(amount), None) => Some(amount.clone()),
            (None, policy) => {
                Some(policy.and_then(|it| it.default.as_ref()).unwrap_or(&capacity.value).clone())
            }
        };
        match amount {
            Some(amount) if is_negative(&amount) => {
                return Err(CapacityError::Negative { name: name.clone() });
            }
            Some(amount) if thousandths(&amount) <= thousandths(&capacity.value) => {
                share.insert(name.clone(), amount);
            }
            _ => fits = false,
        }
    }
    Ok(fits.then_some(share))
}

/// Rejects an amount that does not fit into 64 bits once it is rounded to the policy's step.
fn check_steps(
    name: &str,
    amount: &Quantity,
    policy: &CapacityRequestPolicy,
) -> Result<(), CapacityError> {
    let Some(range) = &policy.valid_range else { return Ok(()) };
    let Some(step) = &range.step else { return Ok(()) };
    // `units` clamps its result, so it cannot show that an amount is too large.
    let parse = |text: &str| quantity::Amount::parse(text).ok();
    let is_too_large = parse(&amount.0) > parse(&i64::MAX.to_string());
    if !is_too_large && round_to_step(amount, &range.min, step) <= i64::MAX.into() {
        return Ok(());
    }
    let (name, amount) = (name.to_owned(), amount.0.clone());
    Err(if is_too_large {
        CapacityError::TooLarge { name, amount }
    } else {
        CapacityError::TooLargeToRound { name, amount }
    })
}

/// Rounds an amount up to the next step after `min`. Compat: steps are counted in whole units.
fn round_to_step(amount: &Quantity, min: &Quantity, step: &Quantity) -> i128 {
    units(amount) + (units(min) - units(amount)).rem_euclid(units(step).max(1))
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
            // Compat: the result has the step's notation.
            let rest = round_to_step(amount, &range.min, step) * 1000 - thousandths(step);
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
