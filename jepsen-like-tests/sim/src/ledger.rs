//! The single history that all members must agree on, recorded from the first member to reach each
//! point.
//!
//! Invariants: a log position has one digest, a revision has one set of changes, revisions have no
//! gaps, and a term has one leader. Records never change, so a committed entry that a crash loses
//! shows up as a contradiction.
//!
//! Must not know: anything about members except what they report.

use std::collections::BTreeMap;
use std::ops::Bound;

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use checkers::history::StoreChange;
use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest};
use proto::mvccpb::KeyValue;
use store::{Digest, EventKind, LogId, RevisionEvents};

/// The changes of one revision.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RevisionChanges {
    pub(crate) changes: Vec<StoreChange>,
    /// The same changes in full. A deletion has version 0.
    pub(crate) key_values: Vec<KeyValue>,
    /// The encoded key-values, which must be byte-identical on all members.
    encoded: Vec<Bytes>,
}

impl RevisionChanges {
    fn equals(&self, other: &RevisionEvents) -> bool {
        let own = self.encoded.iter().zip(self.changes.iter().map(|it| it.value.is_none()));
        own.eq(other.events.iter().map(|event| (&event.kv, event.kind == EventKind::Delete)))
    }
}

/// The agreed history of entries, revisions and leaders.
#[derive(Default)]
pub(crate) struct Ledger {
    entries: BTreeMap<u64, (LogId, Digest)>,
    revisions: BTreeMap<i64, RevisionChanges>,
    /// The changes of each key, in order.
    versions: BTreeMap<Bytes, Vec<KeyValue>>,
    leaders: BTreeMap<u64, u64>,
    /// The successive sets of active alarms, each with the index of the entry that made it.
    alarms: Vec<(u64, Vec<AlarmMember>)>,
    /// The newest entry whose requests for alarms are recorded.
    alarm_requests_index: u64,
    /// The highest log index at which authentication was disabled.
    last_index_without_auth: u64,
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
        match self.revisions.get(&revision) {
            Some(known) if known.equals(events) => Ok(()),
            Some(known) => Err(anyhow!(
                "revision {revision} changed {:?}, but it had changed {:?}",
                written(events)?.changes,
                known.changes
            )),
            None if revision == self.newest() + 1 => {
                self.append(written(events)?);
                Ok(())
            }
            None => Err(anyhow!("revision {revision} was made after {}", self.newest())),
        }
    }

    /// Records the further revisions of a source, which its standby must then reproduce.
    pub(crate) fn copy_revisions(&mut self, source: &Self, last: i64) {
        for (_, changes) in
            source.revisions.range(self.newest() + 1..).take_while(|it| *it.0 <= last)
        {
            self.append(changes.clone());
        }
    }

    fn append(&mut self, changes: RevisionChanges) {
        for kv in &changes.key_values {
            self.versions.entry(kv.key.clone()).or_default().push(kv.clone());
        }
        self.revisions.insert(self.newest() + 1, changes);
    }

    /// Records or checks the leader of a term. Returns true if the term is new.
    pub(crate) fn leads(&mut self, term: u64, leader: u64) -> Result<bool> {
        match self.leaders.insert(term, leader) {
            None => Ok(true),
            Some(known) if known == leader => Ok(false),
            Some(known) => Err(anyhow!("term {term} is led by {leader:x} and by {known:x}")),
        }
    }

    pub(crate) fn leader_of(&self, term: u64) -> Option<u64> {
        self.leaders.get(&term).copied()
    }

    /// Records the alarms that are active after an entry, if it is the newest entry.
    pub(crate) fn record_alarms(&mut self, index: u64, alarms: Vec<AlarmMember>) {
        if index == self.newest_index() && self.alarms.last().is_none_or(|it| it.1 != alarms) {
            self.alarms.push((index, alarms));
        }
    }

    /// Records the sets of alarms within an entry, which may raise an alarm and disarm it again.
    pub(crate) fn record_alarm_requests(&mut self, index: u64, requests: &[AlarmRequest]) {
        if index != self.newest_index() || index == self.alarm_requests_index {
            return;
        }
        self.alarm_requests_index = index;
        let after = self.alarms.pop_if(|it| it.0 == index);
        for request in requests {
            let named = AlarmMember { member_id: request.member_id, alarm: request.alarm };
            let mut alarms = self.alarms.last().map(|it| it.1.clone()).unwrap_or_default();
            alarms.retain(|it| *it != named || request.action() == AlarmAction::Get);
            alarms.extend((request.action() == AlarmAction::Activate).then_some(named));
            alarms.sort_by_key(|it| (it.member_id, it.alarm));
            self.record_alarms(index, alarms);
        }
        self.alarms.extend(after);
    }

    /// Records that authentication is disabled after an entry.
    pub(crate) fn record_disabled_auth(&mut self, index: u64) {
        self.last_index_without_auth = self.last_index_without_auth.max(index);
    }

    /// Returns whether authentication was enabled at this log index, and has been ever since.
    pub(crate) fn has_auth_since(&self, index: u64) -> bool {
        self.last_index_without_auth < index
    }

    /// Returns the highest log index that any member has applied.
    pub(crate) fn newest_index(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Returns how often the active alarms have changed.
    pub(crate) fn alarm_changes(&self) -> usize {
        self.alarms.len().saturating_sub(1)
    }

    /// Checks that exactly these alarms were active at some time after `changes` changes.
    pub(crate) fn check_alarms(&self, changes: usize, alarms: &[AlarmMember]) -> Result<()> {
        let possible = &self.alarms[changes..];
        ensure!(
            possible.iter().any(|it| it.1 == alarms),
            "got {alarms:?}, not one of {possible:?}"
        );
        Ok(())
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

    /// Returns all changes of a key, in order. A deletion has version 0.
    pub(crate) fn versions(&self, key: &[u8]) -> &[KeyValue] {
        self.versions.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns a key as it was at `revision`, or `None` if it did not exist then.
    pub(crate) fn get(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        version_at(self.versions(key), revision)
    }

    /// Returns the keys of a range as they were at `revision`, in order.
    pub(crate) fn range(&self, start: &[u8], end: &[u8], revision: i64) -> Vec<&KeyValue> {
        let later = self.versions.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        let keys = later.take_while(|(key, _)| is_in_range(key, start, end));
        keys.filter_map(|(_, versions)| version_at(versions, revision)).collect()
    }

    /// Returns all recorded puts and deletions, in revision order.
    pub(crate) fn changes(&self) -> Vec<StoreChange> {
        self.revisions.values().flat_map(|written| written.changes.clone()).collect()
    }
}

/// Returns whether a key is in a range, which is given as in etcd's requests.
pub(crate) fn is_in_range(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => key >= start,
        _ => (start..end).contains(&key),
    }
}

fn version_at(versions: &[KeyValue], revision: i64) -> Option<&KeyValue> {
    let known = versions.partition_point(|kv| kv.mod_revision <= revision);
    versions[..known].last().filter(|kv| kv.version > 0)
}

fn written(events: &RevisionEvents) -> Result<RevisionChanges> {
    let mut changes = Vec::with_capacity(events.events.len());
    let mut key_values = Vec::with_capacity(events.events.len());
    for event in events.events.iter() {
        let kv = KeyValue::decode(event.kv.clone())
            .map_err(|error| anyhow!("an event is not a valid key-value: {error}"))?;
        changes.push(change(&kv, event.kind == EventKind::Delete));
        key_values.push(kv);
    }
    let encoded = events.events.iter().map(|event| event.kv.clone()).collect();
    Ok(RevisionChanges { changes, key_values, encoded })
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
            version: revision - 1,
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
        let changed_at = |revision| ledger.get(b"k", revision).map(|kv| kv.mod_revision);
        assert_eq!([1, 2, 9].map(changed_at), [None, Some(2), Some(3)]);
    }

    #[test]
    fn a_term_has_one_leader() {
        let mut ledger = Ledger::default();
        assert_eq!(ledger.leads(1, 5).ok(), Some(true));
        assert_eq!(ledger.leads(1, 5).ok(), Some(false));
        assert!(ledger.leads(1, 6).is_err());
    }
}
