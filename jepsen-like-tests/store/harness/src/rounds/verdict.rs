//! Runs the checkers on the history of the clients that work on single keys.
//!
//! Must not know: which fault was injected.

use std::collections::BTreeMap;

use checkers::finding::{Finding, Promise};
use checkers::history::{ClientAction, Operation};
use checkers::linear::{self, LinearizabilityError};
use checkers::{comparison, effects, revision};

use super::client::KeyHistory;

/// The number of a key's operations to print when its history is not linearizable.
const EVIDENCE_OPERATIONS_MAX: usize = 8;

/// Returns each violation in a history, given the store's order of changes.
pub(crate) fn check_keys(order: &revision::Order, history: KeyHistory) -> Vec<Finding> {
    let KeyHistory { operations, failed, comparisons, .. } = history;
    let mut findings = effects::findings(order, &operations, &failed);
    findings.extend(comparison::findings(order, &operations, &comparisons));
    findings.extend(revision::findings(order, &operations));
    findings.extend(unlinearizable(order, operations));
    findings
}

/// Drops the writes with an unknown outcome that left no trace in the store. This keeps the
/// linearizability search small without affecting the result, because such a write need not have
/// happened.
fn drop_ineffective_operations(
    order: &revision::Order,
    key: &str,
    operations: &mut Vec<Operation>,
) {
    let is_confirmed = |operation: &&Operation| {
        matches!(operation.action, ClientAction::Delete { existed: Some(true) })
    };
    let all_confirmed = operations.iter().filter(is_confirmed).count() == order.deletes(key);
    operations.retain(|operation| match &operation.action {
        _ if operation.returned_ns.is_some() => true,
        ClientAction::Write { value } | ClientAction::Swap { value, .. } => {
            order.wrote(value).is_some()
        }
        ClientAction::Delete { .. } => !all_confirmed,
        ClientAction::Read { .. } => false,
    });
}

/// Returns each key's history, as the linearizability checker gets it.
pub(crate) fn split_by_key(
    order: &revision::Order,
    operations: Vec<Operation>,
) -> BTreeMap<String, Vec<Operation>> {
    let mut by_key: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for operation in operations {
        by_key.entry(operation.key.clone()).or_default().push(operation);
    }
    for (key, operations) in &mut by_key {
        drop_ineffective_operations(order, key, operations);
        operations.sort_by_key(|operation| operation.invoked_ns);
    }
    by_key
}

/// Returns a finding for each key whose history is not linearizable.
fn unlinearizable(order: &revision::Order, operations: Vec<Operation>) -> Vec<Finding> {
    let finding = |text, evidence| Finding { promise: Promise::OneOrder, text, evidence };
    split_by_key(order, operations)
        .iter()
        .filter_map(|(key, operations)| match linear::check(operations) {
            Ok(()) => None,
            Err(LinearizabilityError::Undecided) => {
                let text = format!("{key}: the search for an order ran out of its budget.");
                Some(finding(text, Vec::new()))
            }
            Err(LinearizabilityError::Illegal { explained, stuck_at }) => {
                let text = format!(
                    "The history of {key} has no order: {explained} of its {} operations can be \
                     ordered, but no order includes the last operation below.",
                    operations.len()
                );
                Some(finding(text, format_until(operations, &stuck_at)))
            }
        })
        .collect()
}

/// Formats the operation `last` and the few operations that were sent before it.
fn format_until(operations: &[Operation], last: &str) -> Vec<String> {
    let mut lines: Vec<String> = operations.iter().map(ToString::to_string).collect();
    let at = lines.iter().position(|operation| operation == last).map_or(lines.len(), |at| at + 1);
    lines.truncate(at);
    lines.split_off(at.saturating_sub(EVIDENCE_OPERATIONS_MAX))
}
