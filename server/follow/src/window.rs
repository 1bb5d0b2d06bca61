//! Decides which revisions the replay may have in flight, and which of them each request offers.
//!
//! etcd reorders requests that arrive together. A request therefore offers the last few revisions,
//! and writes the one that the source needs next, if it has that one.
//!
//! Invariant: in whichever order the requests in flight arrive, the conditions of a revision hold
//! only while the source is at the revision before it.

use std::collections::{BTreeMap, VecDeque};

use proto::mvccpb::KeyValue;

use crate::revision::{OfferedRevision, is_self_contained, is_written};

/// The limits of all requests in flight.
const REQUESTS_MAX: usize = 128;
const BYTES_MAX: usize = 4 << 20;
/// The limits of a request that offers several revisions. Each is one more level of a transaction,
/// and the source logs them all.
const OFFERED_CHANGES_MAX: usize = 12;
const OFFERED_BYTES_MAX: usize = 4 << 10;

/// The requests of a replay whose responses are still due.
pub(crate) struct ReplayWindow {
    /// The source has at least this revision.
    replayed: i64,
    /// The revisions that have been sent, from the first that the oldest request can precede.
    revisions: BTreeMap<i64, Vec<KeyValue>>,
    requests: VecDeque<SentRequest>,
    /// Whether the source needs a revision that no request in flight may offer.
    is_stalled: bool,
}

struct SentRequest {
    /// The least revision at which the request can find the source.
    floor: i64,
    first_offered: i64,
}

impl ReplayWindow {
    pub(crate) fn new(replayed: i64) -> Self {
        Self { replayed, revisions: BTreeMap::new(), requests: VecDeque::new(), is_stalled: false }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns the revision that the source needs if each request in flight writes one.
    pub(crate) fn next(&self) -> i64 {
        self.replayed + 1 + self.requests.len() as i64
    }

    /// Returns the revision that the primary must have before the next request is sent.
    ///
    /// The newest revision is sent alone. Once the source has it, a switch back can follow, and
    /// must leave no request behind that could create a key again.
    pub(crate) fn awaited(&self) -> i64 {
        self.next() + i64::from(!self.is_empty())
    }

    /// Returns whether the changes of the next revision can be sent before another response.
    pub(crate) fn admits(&self, changes: &[KeyValue]) -> bool {
        let sent = || self.revisions.values().flatten();
        // No comparison tells a key that is deleted from one that is not yet created.
        let undoes_creation = |kv: &KeyValue| {
            kv.version == 0 && sent().any(|other| other.version == 1 && other.key == kv.key)
        };
        self.is_empty()
            || !self.is_stalled
                && self.requests.len() < REQUESTS_MAX
                && count_bytes(sent().chain(changes)) <= BYTES_MAX
                && is_self_contained(changes)
                && self.revisions.values().all(|it| is_self_contained(it))
                && !changes.iter().any(undoes_creation)
    }

    /// Adds a request for the next revision. Returns the revisions that it offers, newest first.
    pub(crate) fn push(&mut self, changes: Vec<KeyValue>) -> Vec<OfferedRevision> {
        let next = self.next();
        self.revisions.insert(next, changes);
        let mut offered = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        for (&revision, changes) in self.revisions.range(self.replayed + 1..=next).rev() {
            count += changes.len();
            bytes += count_bytes(changes);
            if revision < next && (count > OFFERED_CHANGES_MAX || bytes > OFFERED_BYTES_MAX) {
                break;
            }
            let predecessor = self.revisions.range(self.replayed + 1..revision).next_back();
            let condition = predecessor.and_then(|(_, changes)| changes.last()).map(is_written);
            offered.push(OfferedRevision { changes: changes.clone(), condition });
        }
        let first_offered = next + 1 - offered.len() as i64;
        self.requests.push_back(SentRequest { floor: self.replayed, first_offered });
        offered
    }

    /// Records the response to the oldest request.
    pub(crate) fn pop(&mut self, has_written: bool) {
        let request = self.requests.pop_front().expect("each response has a request");
        self.is_stalled |= !has_written && self.replayed + 1 < request.first_offered;
        self.replayed += i64::from(has_written);
        match self.requests.front() {
            Some(oldest) => self.revisions = self.revisions.split_off(&(oldest.floor + 1)),
            None => *self = Self::new(self.replayed),
        }
    }
}

fn count_bytes<'a>(changes: impl IntoIterator<Item = &'a KeyValue>) -> usize {
    changes.into_iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a revision with one change. Version 0 stands for a deletion.
    fn change(key: &'static str, version: i64, bytes: usize) -> Vec<KeyValue> {
        let value = vec![0; bytes].into();
        vec![KeyValue { key: key.into(), value, version, ..Default::default() }]
    }

    #[test]
    fn request_offers_as_many_revisions_as_are_safe_and_fit() {
        let update = change("a", 2, 1);
        let large = change("a", 2, OFFERED_BYTES_MAX);
        for (case, in_flight, next, expected) in [
            ("the first", vec![], &update, Some(1)),
            ("the third", vec![&update; 2], &update, Some(3)),
            ("a later one", vec![&update; 50], &update, Some(OFFERED_CHANGES_MAX)),
            ("a large one", vec![&update], &large, Some(1)),
            ("after a large one", vec![&large, &update], &update, Some(2)),
            ("an old key's deletion", vec![&update], &change("a", 0, 0), Some(2)),
            ("a new key's deletion", vec![&change("a", 1, 1), &update], &change("a", 0, 0), None),
            ("after one without changes", vec![&Vec::new()], &update, None),
            ("too many bytes", vec![&change("a", 2, BYTES_MAX)], &update, None),
            ("too many requests", vec![&update; REQUESTS_MAX], &update, None),
        ] {
            let mut window = ReplayWindow::new(1);
            in_flight.into_iter().for_each(|changes| drop(window.push(changes.clone())));
            let offered = window.admits(next).then(|| window.push(next.clone()).len());
            assert_eq!(offered, expected, "{case}");
        }
    }

    #[test]
    fn deletion_waits_for_every_request_that_offers_the_creation() {
        let mut window = ReplayWindow::new(1);
        window.push(change("a", 1, 1));
        window.push(change("b", 2, 1));
        window.pop(true);
        window.push(change("b", 3, 1));
        assert!(!window.admits(&change("a", 0, 0)));
        window.pop(true);
        assert!(window.admits(&change("a", 0, 0)));
    }

    #[test]
    fn newest_revision_waits_for_all_responses() {
        let mut window = ReplayWindow::new(1);
        window.push(change("a", 1, 1));
        assert_eq!((window.next(), window.awaited()), (3, 4));
        window.pop(true);
        assert_eq!((window.next(), window.awaited()), (3, 3));
    }
}
