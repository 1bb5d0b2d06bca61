//! Dynamic resource allocation (`resource.k8s.io`): its two controllers, and the allocator by which
//! the scheduler picks devices for ResourceClaims.

mod allocation;
pub(crate) mod allocator;
mod capacity;
pub mod claim_controller;
pub(crate) mod claims;
pub(crate) mod extended;
pub(crate) mod inventory;
mod pool;
pub(crate) mod requests;
pub mod taint_eviction;
mod taints;
#[cfg(test)]
mod tests;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use values::quantity::Amount;

/// A quantity in thousandths, limited so that sums cannot overflow. An invalid one is 0.
pub(crate) fn thousandths(quantity: &Quantity) -> i128 {
    Amount::parse(&quantity.0).map_or(0, Amount::thousandths).clamp(0, 1 << 90)
}

/// A quantity in whole units, rounded up.
pub(crate) fn units(quantity: &Quantity) -> i128 {
    (thousandths(quantity) + 999) / 1000
}
