//! The seven rules of a history. Each is a pure function of the store's history and the clients'.
//!
//! Invariant: no rule looks at a time.
//!
//! Must not know: which faults were injected.

mod contents;
mod deletions;
mod effects;
#[cfg(test)]
mod examples;
mod invariants;
mod reads;
mod updates;
mod watches;

pub(super) use invariants::check_settled;

use super::finding::{Counts, Finding};
use super::history::ApiHistory;
use super::store::StoreHistory;

type Rule = fn(&StoreHistory, &ApiHistory, &Counts) -> Vec<Finding>;

const RULES: [Rule; 7] = [
    contents::check,
    effects::check,
    updates::check,
    reads::check,
    watches::check,
    deletions::check,
    invariants::check,
];

/// Checks all rules on a complete history, and counts their work.
pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    RULES.iter().flat_map(|rule| rule(store, api, counts)).collect()
}
