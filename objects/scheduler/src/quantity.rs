//! Converts quantities to the integers that the scheduler calculates with.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use values::quantity::Amount;

/// Converts a quantity to thousandths, clamped so that sums cannot overflow. An invalid quantity
/// yields 0.
pub(crate) fn thousandths(quantity: &Quantity) -> i128 {
    Amount::parse(&quantity.0).map_or(0, Amount::thousandths).clamp(0, 1 << 90)
}

/// Returns whether a quantity is below zero, where [`thousandths`] yields 0.
pub(crate) fn is_negative(quantity: &Quantity) -> bool {
    Amount::parse(&quantity.0).map_or(0, Amount::thousandths) < 0
}

/// Converts a quantity to whole units, rounding up.
pub(crate) fn units(quantity: &Quantity) -> i128 {
    (thousandths(quantity) + 999) / 1000
}
