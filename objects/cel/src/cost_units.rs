//! The units of cost that estimates and running evaluations share.
//!
//! *Source*: `common/cost.go` of cel-go.

/// The cost per character of traversing a string.
pub(crate) const TEXT_FACTOR: f64 = 0.1;

/// The cost factor per character of a regular expression.
pub(crate) const PATTERN_FACTOR: f64 = 0.25;

/// Multiplies a size by a factor, rounding up and saturating at `u64::MAX`.
pub(crate) fn by_factor(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// Returns the cost of traversing a string of this size once.
pub(crate) fn text_cost(size: u64) -> u64 {
    by_factor(size, TEXT_FACTOR)
}

/// Returns the cost of matching a regular expression against a string. The string counts as one
/// character longer, so an empty string is not free.
pub(crate) fn regex_cost(text_size: u64, pattern_size: u64) -> u64 {
    let text = text_cost(text_size.saturating_add(1));
    text.saturating_mul(by_factor(pattern_size, PATTERN_FACTOR))
}

/// Returns the cost of parsing a selector, which may have one requirement for every two characters.
pub(crate) fn selector_cost(size: u64) -> u64 {
    let requirements = by_factor(by_factor(size, 0.5), 50.0);
    text_cost(size).saturating_add(requirements).saturating_add(10)
}
