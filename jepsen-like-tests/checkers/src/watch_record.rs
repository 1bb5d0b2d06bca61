//! Checks one watch, response by response, against the store's order of changes.
//!
//! The watch must receive every change of its keys from its start revision on: each once, in order
//! and unaltered, with the changes of one revision together. A progress notification means that all
//! changes up to its revision were delivered. A watch that is behind a compaction is cancelled with
//! the compaction's revision. If a watch neither receives a change nor is cancelled, it has lost
//! the change.
//!
//! Invariants: the order holds every change of the watched keys from the start revision on. A
//! broken stream ends a record, and the next stream has its own record.
//!
//! Must not know: which member sent the responses.

use std::fmt;

use super::finding::{Finding, Promise, Seconds};
use super::history::StoreChange;

/// The number of preceding responses that are displayed along with a faulty one.
const PRINTED_EARLIER_RESPONSES_MAX: usize = 2;
/// The maximum number of changes displayed per response.
const PRINTED_CHANGES_MAX: usize = 3;

/// A half-open range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key of the range.
    pub from: String,
    /// The exclusive end of the range, or `None` if the range is unbounded.
    pub to: Option<String>,
}

impl KeyRange {
    /// Returns whether the range contains the key.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        *key >= *self.from && self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The content of a watch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResponseKind {
    /// The watch was created.
    Created,
    /// The response delivers these changes.
    Changes(Vec<StoreChange>),
    /// All changes up to the response's revision were delivered.
    Progress,
    /// The watch was cancelled, because the revisions that it needs were compacted at this
    /// revision.
    Compacted(i64),
}

/// A watch response and the time at which it arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseRecord {
    /// Nanoseconds since the history began.
    pub at_ns: u64,
    /// The revision in the response header.
    pub revision: i64,
    /// The content of the response.
    pub kind: ResponseKind,
}

/// The record of a watch, from its creation to the end of its stream.
#[derive(Debug, Clone)]
pub struct WatchRecord {
    /// The display name of the member that served the watch, such as `m1`.
    pub member: String,
    /// The watched keys.
    pub keys: KeyRange,
    /// The first revision that the watch must receive.
    pub start_revision: i64,
    /// If the request named no start revision: a revision that the member had before the request.
    pub requested_after: Option<i64>,
    /// All responses, in order of arrival.
    pub responses: Vec<ResponseRecord>,
    /// The revision up to which the watch must have received every change by its end, or 0 if its
    /// stream broke.
    pub complete_to: i64,
}

impl WatchRecord {
    /// Returns the revision of the last change received, or 0 if there was none.
    #[must_use]
    pub fn last_revision(&self) -> i64 {
        self.changes().next_back().map_or(0, |change| change.revision)
    }

    fn changes(&self) -> impl DoubleEndedIterator<Item = &StoreChange> {
        self.responses.iter().flat_map(|response| match &response.kind {
            ResponseKind::Changes(changes) => changes.as_slice(),
            _ => &[],
        })
    }
}

/// Checks a watch and returns the first violation, if any. `order` holds the store's changes in
/// order.
#[must_use]
pub fn check(order: &[StoreChange], watch: &WatchRecord) -> Option<Finding> {
    let finding = check_responses(order, watch)?;
    let is_concurrent = |revision| {
        revision < watch.start_revision && watch.requested_after.is_some_and(|it| it < revision)
    };
    match watch.changes().next() {
        // etcd's watches can begin early, which must not hide another violation.
        Some(first) if is_concurrent(first.revision) => {
            check_responses(order, &WatchRecord { start_revision: first.revision, ..watch.clone() })
                .or(Some(Finding { promise: Promise::WatchBeginsAfterCreation, ..finding }))
        }
        _ => Some(finding),
    }
}

fn check_responses(order: &[StoreChange], watch: &WatchRecord) -> Option<Finding> {
    let mut cursor = WatchCursor {
        watch,
        expected: order
            .iter()
            .filter(|change| change.revision >= watch.start_revision)
            .filter(|change| watch.keys.contains(&change.key))
            .collect(),
        delivered: 0,
        covered: 0,
    };
    for (at, response) in watch.responses.iter().enumerate() {
        let violation = match &response.kind {
            ResponseKind::Created => None,
            ResponseKind::Changes(changes) => cursor.changes(changes),
            ResponseKind::Progress => cursor.progress(response.revision),
            ResponseKind::Compacted(revision) => {
                return cursor.compacted(*revision).map(|violation| cursor.finding(violation, at));
            }
        };
        if let Some(violation) = violation {
            return Some(cursor.finding(violation, at));
        }
    }
    let missing = cursor.next().filter(|missing| missing.revision <= watch.complete_to)?;
    let text = format!("It received or waited for later changes, but never received: {missing}.");
    let last = watch.responses.len().saturating_sub(1);
    Some(cursor.finding((Promise::WatchComplete, text), last))
}

/// A violated guarantee and a description of the violation.
type WatchViolation = (Promise, String);

/// A watch's position in the changes that it must receive.
struct WatchCursor<'a> {
    watch: &'a WatchRecord,
    /// All changes that the watch must receive.
    expected: Vec<&'a StoreChange>,
    /// The number of expected changes that the watch has received.
    delivered: usize,
    /// The newest revision that a progress notification covered.
    covered: i64,
}

impl<'a> WatchCursor<'a> {
    fn next(&self) -> Option<&'a StoreChange> {
        self.expected.get(self.delivered).copied()
    }

    fn changes(&mut self, changes: &[StoreChange]) -> Option<WatchViolation> {
        for change in changes {
            if let Some(violation) = self.check_change(change) {
                return Some(violation);
            }
            self.delivered += 1;
        }
        let last = changes.last()?;
        let left = self.next().filter(|next| next.revision == last.revision)?;
        let text = format!("A response ended within a revision: {left} was left out of it.");
        Some((Promise::WatchWhole, text))
    }

    /// Checks the next received change and returns the violation, if any.
    fn check_change(&self, change: &StoreChange) -> Option<WatchViolation> {
        if change.revision < self.watch.start_revision {
            let text = format!("It received a change from before that: {change}.");
            return Some((Promise::WatchBegins, text));
        }
        if change.revision <= self.covered {
            let text = format!(
                "A progress notification had reported all changes up to revision {} as delivered; \
                 then came: {change}.",
                self.covered
            );
            return Some((Promise::ProgressCovers, text));
        }
        let Some(next) = self.next() else {
            let text = format!("It received a change that the store did not make: {change}.");
            return Some((Promise::WatchInOrder, text));
        };
        if next == change {
            return None;
        }
        if next.revision < change.revision {
            let skipped = self.expected[self.delivered..].iter();
            let skipped = skipped.filter(|expected| expected.revision < change.revision).count();
            let more = match skipped {
                1 => String::new(),
                _ => format!(" and {} more changes", skipped - 1),
            };
            let text = format!(
                "It received revision {}, but not the earlier change: {next}{more}. It was not \
                 cancelled either.",
                change.revision
            );
            return Some((Promise::WatchComplete, text));
        }
        let text = format!("It received: {change}. The next change should have been: {next}.");
        Some((Promise::WatchInOrder, text))
    }

    fn progress(&mut self, revision: i64) -> Option<WatchViolation> {
        self.covered = self.covered.max(revision);
        let missing = self.next().filter(|next| next.revision <= revision)?;
        let text = format!(
            "A progress notification reported all changes up to revision {revision} as delivered, \
             although this one was missing: {missing}."
        );
        Some((Promise::ProgressCovers, text))
    }

    /// Checks a cancellation due to compaction. It is valid only if the watch may still have needed
    /// a compacted revision.
    fn compacted(&self, revision: i64) -> Option<WatchViolation> {
        let last = self.delivered.checked_sub(1).map_or(0, |last| self.expected[last].revision);
        let needs = self.watch.start_revision.max(last + 1);
        if revision <= needs {
            let text = format!(
                "It was cancelled because of the compaction at revision {revision}, although it \
                 needed nothing older than revision {needs}."
            );
            return Some((Promise::WatchComplete, text));
        }
        (revision <= self.covered).then(|| {
            let text = format!(
                "A progress notification had reported all changes up to revision {} as delivered; \
                 then the watch was cancelled, as it still needed what was compacted at revision \
                 {revision}.",
                self.covered
            );
            (Promise::ProgressCovers, text)
        })
    }

    fn finding(&self, (promise, text): WatchViolation, at: usize) -> Finding {
        let WatchRecord { member, start_revision, responses, .. } = self.watch;
        let displayed =
            responses.iter().take(at + 1).skip(at.saturating_sub(PRINTED_EARLIER_RESPONSES_MAX));
        let opened = format!("watch on {member} from revision {start_revision}");
        Finding {
            promise,
            text: format!("A watch on {member} was opened at revision {start_revision}. {text}"),
            evidence: displayed.map(|response| format!("{opened}: {response}")).collect(),
        }
    }
}

impl fmt::Display for ResponseRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ", Seconds(self.at_ns))?;
        match &self.kind {
            ResponseKind::Created => write!(out, "created at revision {}", self.revision),
            ResponseKind::Progress => write!(out, "progress up to revision {}", self.revision),
            ResponseKind::Compacted(at) => write!(out, "cancelled, compacted at revision {at}"),
            ResponseKind::Changes(changes) => {
                let displayed: Vec<_> =
                    changes.iter().take(PRINTED_CHANGES_MAX).map(StoreChange::to_string).collect();
                out.write_str(&displayed.join("; "))?;
                match changes.len().saturating_sub(PRINTED_CHANGES_MAX) {
                    0 => Ok(()),
                    more => write!(out, "; and {more} more"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the changes of revisions 2 to 5. Revision 4 changes two keys.
    fn order() -> Vec<StoreChange> {
        [(2, "a"), (3, "b"), (4, "a"), (4, "b"), (5, "a")].map(change).to_vec()
    }

    fn change((revision, key): (i64, &str)) -> StoreChange {
        let value = (revision != 5).then(|| format!("{key}{revision}"));
        StoreChange { revision, key: key.into(), value }
    }

    fn response_of(changes: &[(i64, &str)]) -> ResponseKind {
        ResponseKind::Changes(changes.iter().copied().map(change).collect())
    }

    fn watch(start_revision: i64, kinds: &[ResponseKind], complete_to: i64) -> WatchRecord {
        let response =
            |kind: &ResponseKind| ResponseRecord { at_ns: 0, revision: 4, kind: kind.clone() };
        WatchRecord {
            member: "m1".into(),
            keys: KeyRange { from: String::new(), to: None },
            start_revision,
            requested_after: None,
            responses: kinds.iter().map(response).collect(),
            complete_to,
        }
    }

    fn violated_promise(start_revision: i64, kinds: &[ResponseKind]) -> Option<Promise> {
        check(&order(), &watch(start_revision, kinds, 5)).map(|finding| finding.promise)
    }

    #[test]
    fn watch_that_received_every_change_is_accepted() {
        let kinds = [
            ResponseKind::Created,
            response_of(&[(3, "b"), (4, "a"), (4, "b")]),
            ResponseKind::Progress,
            response_of(&[(5, "a")]),
        ];
        assert_eq!(violated_promise(3, &kinds), None);
        let mut of_one_key = watch(2, &[response_of(&[(3, "b")]), response_of(&[(4, "b")])], 5);
        of_one_key.keys.from = "b".into();
        assert_eq!(check(&order(), &of_one_key), None);
    }

    #[test]
    fn event_before_the_start_revision_is_a_violation() {
        let kinds = [response_of(&[(3, "b")]), response_of(&[(4, "a"), (4, "b")])];
        assert_eq!(violated_promise(4, &kinds), Some(Promise::WatchBegins));
    }

    #[test]
    fn skipped_event_is_a_violation() {
        assert_eq!(violated_promise(2, &[response_of(&[(3, "b")])]), Some(Promise::WatchComplete));
        // The delete at the end is missing.
        let short = [response_of(&[(4, "a"), (4, "b")])];
        assert_eq!(violated_promise(4, &short), Some(Promise::WatchComplete));
        assert_eq!(check(&order(), &watch(4, &short, 4)), None);
    }

    #[test]
    fn duplicate_reordered_and_invented_events_are_violations() {
        let twice = [response_of(&[(2, "a")]), response_of(&[(2, "a")])];
        let swapped = [response_of(&[(4, "b"), (4, "a")])];
        let invented = [response_of(&[(5, "a")]), response_of(&[(6, "a")])];
        for (start, kinds) in [(2, &twice[..]), (4, &swapped[..]), (5, &invented[..])] {
            assert_eq!(violated_promise(start, kinds), Some(Promise::WatchInOrder), "{kinds:?}");
        }
    }

    #[test]
    fn revision_split_across_two_responses_is_a_violation() {
        let kinds = [response_of(&[(4, "a")]), response_of(&[(4, "b")])];
        assert_eq!(violated_promise(4, &kinds), Some(Promise::WatchWhole));
    }

    #[test]
    fn progress_notification_ahead_of_its_events_is_a_violation() {
        let early = [response_of(&[(3, "b")]), ResponseKind::Progress];
        assert_eq!(violated_promise(3, &early), Some(Promise::ProgressCovers));
    }

    #[test]
    fn only_a_watch_that_is_behind_a_compaction_may_be_cancelled_for_it() {
        assert_eq!(
            violated_promise(2, &[response_of(&[(2, "a")]), ResponseKind::Compacted(5)]),
            None
        );
        let ahead = [response_of(&[(4, "a"), (4, "b")]), ResponseKind::Compacted(5)];
        assert_eq!(violated_promise(4, &ahead), Some(Promise::WatchComplete));
        // A progress notification covered revision 4, so a compaction at that revision must not
        // cancel the watch.
        let of_no_key = KeyRange { from: "c".into(), to: None };
        let covered = [ResponseKind::Progress, ResponseKind::Compacted(4)];
        let record = WatchRecord { keys: of_no_key, ..watch(2, &covered, 0) };
        let finding = check(&order(), &record).expect("it is wrong");
        assert_eq!(finding.promise, Promise::ProgressCovers);
    }

    #[test]
    fn change_from_before_the_creation_breaks_its_own_guarantee_and_hides_no_other() {
        let violated = |requested_after, changes: &[_]| {
            let kinds = [ResponseKind::Created, response_of(changes)];
            let record = WatchRecord { requested_after, ..watch(5, &kinds, 5) };
            check(&order(), &record).map(|finding| finding.promise)
        };
        let early = [(4, "a"), (4, "b"), (5, "a")];
        assert_eq!(violated(Some(3), &early), Some(Promise::WatchBeginsAfterCreation));
        assert_eq!(violated(Some(4), &early), Some(Promise::WatchBegins));
        assert_eq!(violated(None, &early), Some(Promise::WatchBegins));
        assert_eq!(violated(Some(2), &[(3, "b"), (5, "a")]), Some(Promise::WatchComplete));
        assert_eq!(violated(Some(2), &[(5, "a")]), None);
    }

    #[test]
    fn finding_describes_the_violation_and_lists_the_responses() {
        let kinds = [ResponseKind::Created, response_of(&[(3, "b")])];
        let finding = check(&order(), &watch(4, &kinds, 0)).expect("it is wrong");
        let text = "A watch on m1 was opened at revision 4. It received a change from before that: \
                    put \"b\" = \"b3\" at revision 3.";
        assert_eq!(finding.text, text);
        assert_eq!(finding.evidence.len(), 2);
    }
}
