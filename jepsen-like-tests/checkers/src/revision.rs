//! Checks client observations against the order of revisions. This check is fast and pinpoints what
//! is wrong.
//!
//! Every response must agree with the store's own order of changes, as a watch from the first
//! revision delivers it. An acknowledged write must appear at its revision, a read must show the
//! key as it was at the response's revision, and no response may be older than one that arrived
//! before its request was sent.
//!
//! Must not know: where the order came from.

use std::collections::{BTreeMap, HashMap};

use super::finding::{Finding, Promise};
use super::history::{ClientAction, Operation, ReadValue, StoreChange, SwapOutcome};

/// An index of a store's changes from its first revision on.
#[derive(Debug)]
pub struct Order {
    by_revision: BTreeMap<i64, Vec<StoreChange>>,
    by_key: HashMap<String, Vec<(i64, Option<String>)>>,
    by_value: HashMap<String, i64>,
}

/// A change is out of order, or revisions before it are missing.
#[derive(Debug, thiserror::Error)]
#[error("revision {revision} follows {previous}")]
pub struct RevisionGap {
    revision: i64,
    previous: i64,
}

impl Order {
    /// Indexes the changes. They must be in order, with no revision missing after the first.
    pub fn new(changes: &[StoreChange]) -> Result<Self, RevisionGap> {
        Self::build(changes, 1)
    }

    /// Indexes the changes of a subset of the keys. Revisions that changed other keys may be
    /// missing.
    pub fn of_some_keys(changes: &[StoreChange]) -> Result<Self, RevisionGap> {
        Self::build(changes, i64::MAX)
    }

    fn build(changes: &[StoreChange], step_max: i64) -> Result<Self, RevisionGap> {
        let mut order =
            Self { by_revision: BTreeMap::new(), by_key: HashMap::new(), by_value: HashMap::new() };
        let mut last: Option<i64> = None;
        for change in changes {
            let follows = |last: &i64| (0..=step_max).contains(&(change.revision - last));
            if let Some(last) = last.filter(|last| !follows(last)) {
                return Err(RevisionGap { revision: change.revision, previous: last });
            }
            last = Some(change.revision);
            order.by_revision.entry(change.revision).or_default().push(change.clone());
            let states = order.by_key.entry(change.key.clone()).or_default();
            states.push((change.revision, change.value.clone()));
            if let Some(value) = &change.value {
                order.by_value.insert(value.clone(), change.revision);
            }
        }
        Ok(order)
    }

    /// Returns the revision that wrote this unique value, if any.
    #[must_use]
    pub fn wrote(&self, value: &str) -> Option<i64> {
        self.by_value.get(value).copied()
    }

    /// Returns how many times the key was deleted.
    #[must_use]
    pub fn deletes(&self, key: &str) -> usize {
        self.changes_of(key).iter().filter(|(_, value)| value.is_none()).count()
    }

    /// Returns each change of the key as its revision and its value, which a deletion lacks.
    pub(crate) fn changes_of(&self, key: &str) -> &[(i64, Option<String>)] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the key's value as of the revision.
    pub(crate) fn at(&self, key: &str, revision: i64) -> Option<ReadValue> {
        let states = self.by_key.get(key)?;
        let until = states.partition_point(|(at, _)| *at <= revision);
        let (mod_revision, value) = states.get(until.checked_sub(1)?)?;
        Some(ReadValue { value: value.clone()?, mod_revision: *mod_revision })
    }

    fn changed(&self, key: &str, revision: i64) -> Option<&StoreChange> {
        self.by_revision.get(&revision)?.iter().find(|change| change.key == key)
    }
}

/// Returns a description of each operation that contradicts the order. The result is empty if all
/// agree.
#[must_use]
pub fn check(order: &Order, operations: &[Operation]) -> Vec<String> {
    findings(order, operations).iter().map(Finding::to_string).collect()
}

/// Returns each contradiction of the order, with the operations that demonstrate it.
#[must_use]
pub fn findings(order: &Order, operations: &[Operation]) -> Vec<Finding> {
    let completed = operations.iter().filter(|operation| operation.returned_ns.is_some());
    let mut findings: Vec<Finding> = completed
        .filter_map(|operation| {
            let text = disagreement(order, operation)?;
            let evidence = vec![operation.to_string()];
            Some(Finding { promise: Promise::ResponsesMatchRevision, text, evidence })
        })
        .collect();
    findings.extend(check_real_time(operations));
    findings
}

fn disagreement(order: &Order, operation: &Operation) -> Option<String> {
    let Operation { key, revision, action, .. } = operation;
    let change = || order.changed(key, *revision);
    match action {
        ClientAction::Read { found } => differs(order, key, *revision, found.as_ref()),
        ClientAction::Write { value } => match change() {
            Some(change) if change.value.as_ref() == Some(value) => None,
            found => Some(lost_change_message("write", *revision, found)),
        },
        ClientAction::Delete { existed: Some(true) } => match change() {
            Some(change) if change.value.is_none() => None,
            found => Some(lost_change_message("delete", *revision, found)),
        },
        ClientAction::Delete { .. } => differs(order, key, *revision, None),
        ClientAction::Swap { expected, value, outcome: Some(SwapOutcome::Done) } => {
            let before = order.at(key, revision - 1).map(|found| found.value);
            let after = change().and_then(|change| change.value.as_ref());
            (before != *expected || after != Some(value)).then(|| {
                format!(
                    "A conditional put succeeded, although the key was {before:?} before and \
                     {after:?} after it."
                )
            })
        }
        ClientAction::Swap { outcome: Some(SwapOutcome::Mismatch(found)), .. } => {
            differs(order, key, *revision, found.as_ref())
        }
        ClientAction::Swap { outcome: None, .. } => None,
    }
}

fn differs(order: &Order, key: &str, revision: i64, found: Option<&ReadValue>) -> Option<String> {
    let expected = order.at(key, revision);
    (expected.as_ref() != found).then(|| match expected {
        None => format!("The key was not there at revision {revision}."),
        Some(ReadValue { value, mod_revision }) => {
            format!("At revision {revision} the key was {value:?}, of revision {mod_revision}.")
        }
    })
}

fn lost_change_message(what: &str, revision: i64, found: Option<&StoreChange>) -> String {
    let found = found.map_or_else(|| "no change of this key".to_owned(), StoreChange::to_string);
    format!("An acknowledged {what} is lost: revision {revision} holds {found}.")
}

/// The highest revision that any response had shown, at each time.
pub(crate) struct NewestResponses<'a>(Vec<(u64, &'a Operation)>);

impl<'a> NewestResponses<'a> {
    pub(crate) fn new(operations: &'a [Operation]) -> Self {
        let mut returned: Vec<(u64, &Operation)> =
            operations.iter().filter_map(|op| op.returned_ns.map(|at| (at, op))).collect();
        returned.sort_unstable_by_key(|(at, _)| *at);
        // Replace each entry with the operation that had returned the highest revision by then.
        let mut newest: Option<&Operation> = None;
        for (_, operation) in &mut returned {
            if newest.is_none_or(|newest| newest.revision < operation.revision) {
                newest = Some(*operation);
            }
            *operation = newest.unwrap_or(*operation);
        }
        Self(returned)
    }

    /// Returns the operation with the highest revision among those that returned before this time.
    pub(crate) fn before(&self, at_ns: u64) -> Option<&'a Operation> {
        let earlier = self.0.partition_point(|(at, _)| *at < at_ns);
        Some(self.0.get(earlier.checked_sub(1)?)?.1)
    }
}

/// Finds responses whose revision is lower than one that was returned before their request was
/// sent.
fn check_real_time(operations: &[Operation]) -> Vec<Finding> {
    let newest = NewestResponses::new(operations);
    let completed = operations.iter().filter(|operation| operation.returned_ns.is_some());
    completed
        .filter_map(|operation| {
            let known = newest.before(operation.invoked_ns)?;
            (operation.revision < known.revision).then(|| Finding {
                promise: Promise::RevisionRises,
                text: format!(
                    "The store returned revision {}, although it had returned revision {} \
                     before this request was sent.",
                    operation.revision, known.revision
                ),
                evidence: vec![known.to_string(), operation.to_string()],
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Order, check, findings};
    use crate::finding::Promise;
    use crate::history::{ClientAction, Operation, ReadValue, StoreChange};

    fn order() -> Order {
        let change = |revision, value: Option<&str>| StoreChange {
            revision,
            key: "k".into(),
            value: value.map(str::to_owned),
        };
        Order::new(&[change(2, Some("a")), change(3, Some("b")), change(4, None)]).expect("no gap")
    }

    fn operation(from: u64, to: u64, revision: i64, action: ClientAction) -> Operation {
        let key = "k".into();
        Operation { client: 0, key, invoked_ns: from, returned_ns: Some(to), revision, action }
    }

    fn read(from: u64, to: u64, revision: i64, found: Option<(&str, i64)>) -> Operation {
        let found =
            found.map(|(value, mod_revision)| ReadValue { value: value.into(), mod_revision });
        operation(from, to, revision, ClientAction::Read { found })
    }

    #[test]
    fn responses_consistent_with_the_order_are_accepted() {
        let write = operation(0, 1, 2, ClientAction::Write { value: "a".into() });
        let history = [write, read(2, 3, 3, Some(("b", 3))), read(4, 5, 4, None)];
        assert_eq!(check(&order(), &history), Vec::<String>::new());
    }

    #[test]
    fn lost_acknowledged_write_is_reported() {
        let lost = operation(0, 1, 2, ClientAction::Write { value: "z".into() });
        assert_eq!(check(&order(), &[lost]).len(), 1);
    }

    #[test]
    fn read_with_a_value_from_another_revision_is_reported() {
        assert_eq!(check(&order(), &[read(0, 1, 3, Some(("a", 2)))]).len(), 1);
    }

    #[test]
    fn response_with_a_lower_revision_than_an_earlier_one_is_reported() {
        let history = [read(0, 1, 3, Some(("b", 3))), read(2, 3, 2, Some(("a", 2)))];
        assert_eq!(check(&order(), &history).len(), 1);
    }

    #[test]
    fn revision_regression_finding_includes_both_responses() {
        let history = [read(0, 1, 3, Some(("b", 3))), read(2, 3, 2, Some(("a", 2)))];
        let found = findings(&order(), &history);
        assert_eq!(found[0].promise, Promise::RevisionRises);
        assert_eq!(found[0].evidence, history.each_ref().map(ToString::to_string));
    }

    #[test]
    fn gap_in_the_revisions_is_reported() {
        let change = |revision| StoreChange { revision, key: "k".into(), value: None };
        assert!(Order::new(&[change(2), change(4)]).is_err());
        assert!(Order::of_some_keys(&[change(2), change(4)]).is_ok());
        assert!(Order::of_some_keys(&[change(4), change(2)]).is_err());
    }
}
