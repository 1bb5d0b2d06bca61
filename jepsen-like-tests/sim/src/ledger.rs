//! The single history that all members must agree on, recorded from the first member to reach each
//! point.
//!
//! Invariants: a log position has one digest, a revision has one set of changes, revisions have no
//! gaps, and a term has one leader. Records never change, so a committed entry that a crash loses
//! shows up as a contradiction.
//!
//! Must not know: anything about members except what they report.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use checkers::history::StoreChange;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use store::{Digest, EventKind, LogId, RevisionEvents};

/// The changes of one revision.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RevisionChanges {
    pub(crate) changes: Vec<StoreChange>,
    /// The encoded key-values, which must be byte-identical on all members.
    encoded: Vec<bytes::Bytes>,
}

/// The agreed history of entries, revisions and leaders.
#[derive(Default)]
pub(crate) struct Ledger {
    entries: BTreeMap<u64, (LogId, Digest)>,
    revisions: BTreeMap<i64, RevisionChanges>,
    leaders: BTreeMap<u64, u64>,
}

/// The revision of the first write. A new store starts at revision 1.
const FIRST_REVISION: i64 = 2;

impl Ledger {
    /// Records or checks an applied entry. Returns true if the entry is new.
    pub(crate) fn applied(&mut self, log_id: LogId, digest: Digest) -> Result<bool> {
        match self.entries.get(&log_id.index) {
            None => {
                self.entries.insert(log_id.index, (log_id, digest));
                Ok(true)
            }
            Some(known) if *known == (log_id, digest) => Ok(false),
            Some((known, right)) => Err(anyhow!(
                "entry {log_id} was applied with digest {digest}, but it was {known} with {right}"
            )),
        }
    }

    /// Records a published revision, or checks it against the earlier record.
    pub(crate) fn published(&mut self, events: &RevisionEvents) -> Result<()> {
        let revision = events.revision.0;
        let written = written(events)?;
        match self.revisions.get(&revision) {
            Some(known) if *known == written => Ok(()),
            Some(known) => Err(anyhow!(
                "revision {revision} changed {:?}, but it had changed {:?}",
                written.changes,
                known.changes
            )),
            None if revision == self.newest() + 1 => {
                self.revisions.insert(revision, written);
                Ok(())
            }
            None => Err(anyhow!("revision {revision} was made after {}", self.newest())),
        }
    }

    /// Records or checks the leader of a term. Returns true if the term is new.
    pub(crate) fn leads(&mut self, term: u64, leader: u64) -> Result<bool> {
        match self.leaders.insert(term, leader) {
            None => Ok(true),
            Some(known) if known == leader => Ok(false),
            Some(known) => Err(anyhow!("term {term} is led by {leader:x} and by {known:x}")),
        }
    }

    /// Returns the newest revision that any member has published.
    pub(crate) fn newest(&self) -> i64 {
        self.revisions.last_key_value().map_or(FIRST_REVISION - 1, |(revision, _)| *revision)
    }

    /// Returns the number of log entries that were applied.
    pub(crate) fn entries(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of terms that had a leader.
    pub(crate) fn terms(&self) -> usize {
        self.leaders.len()
    }

    /// Returns the changes of a revision.
    pub(crate) fn at(&self, revision: i64) -> Option<&RevisionChanges> {
        self.revisions.get(&revision)
    }

    /// Returns the value that `key` had at `revision`, with the revision that wrote the value.
    /// Returns `None` if the key did not exist then.
    pub(crate) fn value(&self, key: &str, revision: i64) -> Option<(i64, &str)> {
        let earlier = self.revisions.range(..=revision).rev();
        let mut changes = earlier.flat_map(|(at, written)| {
            written.changes.iter().rev().map(move |change| (*at, change))
        });
        let (at, change) = changes.find(|(_, change)| change.key == key)?;
        change.value.as_deref().map(|value| (at, value))
    }

    /// Returns all recorded puts and deletions, in revision order.
    pub(crate) fn changes(&self) -> Vec<StoreChange> {
        self.revisions.values().flat_map(|written| written.changes.clone()).collect()
    }
}

fn written(events: &RevisionEvents) -> Result<RevisionChanges> {
    let mut changes = Vec::with_capacity(events.events.len());
    for event in events.events.iter() {
        let kv = KeyValue::decode(event.kv.clone())
            .map_err(|error| anyhow!("an event is not a valid key-value: {error}"))?;
        changes.push(change(&kv, event.kind == EventKind::Delete));
    }
    let encoded = events.events.iter().map(|event| event.kv.clone()).collect();
    Ok(RevisionChanges { changes, encoded })
}

/// Converts the key-value pair of a watch event into a record of a put or a deletion.
pub(crate) fn change(kv: &KeyValue, is_delete: bool) -> StoreChange {
    StoreChange {
        revision: kv.mod_revision,
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        value: (!is_delete).then(|| String::from_utf8_lossy(&kv.value).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::KeyValue;
    use store::{Event, LeaseId, Revision};

    use super::*;

    fn put(revision: i64, value: &str) -> RevisionEvents {
        let kv = KeyValue {
            key: bytes::Bytes::from_static(b"k"),
            value: bytes::Bytes::copy_from_slice(value.as_bytes()),
            mod_revision: revision,
            ..KeyValue::default()
        };
        let event = Event {
            kind: EventKind::Put,
            key: kv.key.clone(),
            kv: kv.encode_to_vec().into(),
            created: false,
            lease: LeaseId(0),
        };
        RevisionEvents { revision: Revision(revision), events: [event].into() }
    }

    fn at(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    #[test]
    fn a_position_has_one_digest_and_one_term() {
        let mut ledger = Ledger::default();
        assert_eq!(ledger.applied(at(1, 1), Digest(7)).ok(), Some(true));
        assert_eq!(ledger.applied(at(1, 1), Digest(7)).ok(), Some(false));
        assert!(ledger.applied(at(1, 1), Digest(8)).is_err());
        assert!(ledger.applied(at(2, 1), Digest(7)).is_err());
    }

    #[test]
    fn revisions_follow_one_another_and_never_change() {
        let mut ledger = Ledger::default();
        assert!(ledger.published(&put(3, "a")).is_err());
        ledger.published(&put(2, "a")).expect("no violation");
        ledger.published(&put(2, "a")).expect("no violation");
        assert!(ledger.published(&put(2, "b")).is_err());
        ledger.published(&put(3, "b")).expect("no violation");
        assert_eq!(ledger.value("k", 2), Some((2, "a")));
        assert_eq!(ledger.value("k", 9), Some((3, "b")));
        assert_eq!(ledger.value("k", 1), None);
    }

    #[test]
    fn a_term_has_one_leader() {
        let mut ledger = Ledger::default();
        assert_eq!(ledger.leads(1, 5).ok(), Some(true));
        assert_eq!(ledger.leads(1, 5).ok(), Some(false));
        assert!(ledger.leads(1, 6).is_err());
    }
}
