//! Checks that each change of a key has a request that may have caused it: no write takes effect
//! twice, and none takes effect after its client was told that it would not.
//!
//! A value identifies its write. A deletion has no value, so deletions are counted for each key.
//! The check needs no search, and its time is linear in the size of the history.
//!
//! Invariant: the history has every request that changed its keys.
//!
//! Must not know: which errors promise that a write has no effect.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

use crate::finding::{Finding, Promise};
use crate::history::{ClientAction, Operation};
use crate::revision::Order;

/// A write that ended with an error that promises that the write has no effect.
#[derive(Debug, Clone)]
pub struct FailedWrite {
    /// The request, which has no response.
    pub operation: Operation,
    /// The error that the client received.
    pub error: String,
}

impl fmt::Display for FailedWrite {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}, but the error {:?}", self.operation, self.error)
    }
}

/// The requests for one key.
#[derive(Default)]
struct KeyRequests<'a> {
    operations: Vec<&'a Operation>,
    failed: Vec<&'a FailedWrite>,
}

/// Returns a finding for each change that the requests do not explain.
#[must_use]
pub fn findings(order: &Order, operations: &[Operation], failed: &[FailedWrite]) -> Vec<Finding> {
    let mut by_key: BTreeMap<&str, KeyRequests> = BTreeMap::new();
    for operation in operations {
        by_key.entry(&operation.key).or_default().operations.push(operation);
    }
    for write in failed {
        by_key.entry(&write.operation.key).or_default().failed.push(write);
    }
    let mut findings = Vec::new();
    for (key, requests) in by_key {
        let mut by_value: HashMap<&str, Vec<i64>> = HashMap::new();
        let mut deletions = Vec::new();
        for (revision, value) in order.changes_of(key) {
            match value {
                Some(value) => by_value.entry(value).or_default().push(*revision),
                None => deletions.push(*revision),
            }
        }
        findings.extend(requests.check_puts(&by_value));
        findings.extend(requests.check_deletions(key, &deletions));
    }
    findings
}

impl KeyRequests<'_> {
    fn check_puts(&self, by_value: &HashMap<&str, Vec<i64>>) -> Vec<Finding> {
        let revisions_of = |operation: &Operation| by_value.get(operation.written_value()?);
        let failed = self.failed.iter().filter_map(|write| {
            let revisions = revisions_of(&write.operation)?;
            Some(Finding {
                promise: Promise::FailedWriteHasNoEffect,
                text: format!("A write failed, but took effect at revision {}.", revisions[0]),
                evidence: vec![write.to_string()],
            })
        });
        let others = self.operations.iter().filter_map(|operation| {
            let revisions = revisions_of(operation)?;
            let text = if !operation.action.writes() {
                let revision = revisions[0];
                format!("A comparison failed, but its put took effect at revision {revision}.")
            } else if revisions.len() > 1 {
                format!("One write took effect at each of the revisions {revisions:?}.")
            } else {
                return None;
            };
            let evidence = vec![operation.to_string()];
            Some(Finding { promise: Promise::WriteOnce, text, evidence })
        });
        failed.chain(others).collect()
    }

    /// Checks that the deletions that no response reported are no more than the deletions with an
    /// unknown outcome.
    fn check_deletions(&self, key: &str, revisions: &[i64]) -> Option<Finding> {
        let with_result = |existed| {
            let action = ClientAction::Delete { existed };
            self.operations.iter().filter(move |operation| operation.action == action)
        };
        let reported: HashSet<i64> = with_result(Some(true)).map(|it| it.revision).collect();
        let unreported = Vec::from_iter(revisions.iter().filter(|it| !reported.contains(it)));
        let unknown = with_result(None).count();
        if unreported.len() <= unknown {
            return None;
        }
        let failed = self.failed.iter().filter(|write| write.operation.written_value().is_none());
        let evidence: Vec<String> = failed.map(ToString::to_string).collect();
        let promise =
            if evidence.is_empty() { Promise::WriteOnce } else { Promise::FailedWriteHasNoEffect };
        let text = format!(
            "No response reported the deletions of {key:?} at the revisions {unreported:?}, and \
             only {unknown} deletions have an unknown outcome. A deletion took effect twice, or \
             although it had failed."
        );
        Some(Finding { promise, text, evidence })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{StoreChange, SwapOutcome};

    /// Returns a request with a response at `revision`, or without one if `revision` is 0.
    fn request(revision: i64, action: ClientAction) -> Operation {
        let returned_ns = (revision > 0).then_some(1);
        Operation { client: 0, key: "k".into(), invoked_ns: 0, returned_ns, revision, action }
    }

    fn put(revision: i64, value: &str) -> Operation {
        request(revision, ClientAction::Write { value: value.into() })
    }

    fn delete(revision: i64) -> Operation {
        request(revision, ClientAction::Delete { existed: (revision > 0).then_some(true) })
    }

    /// Checks requests against these values of the key, from revision 2 on. "-" is a deletion.
    fn violated(values: &[&str], operations: &[Operation], failed: &[Operation]) -> Vec<Promise> {
        let changes = (2..).zip(values).map(|(revision, value)| StoreChange {
            revision,
            key: "k".into(),
            value: (*value != "-").then(|| (*value).to_owned()),
        });
        let order = Order::new(&Vec::from_iter(changes)).unwrap();
        let fail = |it: &Operation| FailedWrite { operation: it.clone(), error: "no".into() };
        let found = findings(&order, operations, &Vec::from_iter(failed.iter().map(fail)));
        found.iter().map(|finding| finding.promise).collect()
    }

    #[test]
    fn write_with_an_unknown_outcome_may_take_effect_once_or_never() {
        let history = [put(2, "a"), put(0, "b"), put(0, "c"), delete(0), delete(0)];
        assert_eq!(violated(&["a", "-", "b"], &history, &[put(0, "d"), delete(0)]), []);
    }

    #[test]
    fn write_that_takes_effect_twice_is_a_violation() {
        for revision in [0, 2, 3] {
            assert_eq!(violated(&["a", "a"], &[put(revision, "a")], &[]), [Promise::WriteOnce]);
        }
        for revision in [0, 3] {
            let history = [put(2, "a"), delete(revision), put(4, "b")];
            assert_eq!(violated(&["a", "-", "b", "-"], &history, &[]), [Promise::WriteOnce]);
        }
    }

    #[test]
    fn conditional_put_that_is_repeated_and_reports_its_own_value_is_a_violation() {
        let outcome = Some(SwapOutcome::Mismatch(None));
        let swap = request(2, ClientAction::Swap { expected: None, value: "a".into(), outcome });
        assert_eq!(violated(&["a"], &[swap], &[]), [Promise::WriteOnce]);
    }

    #[test]
    fn failed_write_that_takes_effect_is_a_violation() {
        let broken = [Promise::FailedWriteHasNoEffect];
        assert_eq!(violated(&["a"], &[], &[put(0, "a")]), broken);
        assert_eq!(violated(&["a", "-"], &[put(2, "a")], &[delete(0)]), broken);
    }
}
