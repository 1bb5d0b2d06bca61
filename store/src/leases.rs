//! Leases and the keys attached to them.
//!
//! Invariants: a key is attached to at most one lease, and only while it is live and its `KeyValue`
//! has that lease's ID. The lease-to-keys and key-to-lease maps agree. The maps are persistent, so
//! a clone is cheap and never changes, and a reader sees a consistent set of attachments. This
//! module reads no clock: the leader tracks the remaining time.

use bytes::Bytes;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::format::records::LeaseRecord;
use crate::types::LeaseId;

/// The ID and TTLs of a lease, as returned to readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The lease ID.
    pub id: LeaseId,
    /// The granted TTL. *Units*: seconds.
    pub granted_ttl_s: i64,
    /// The remaining TTL at the last checkpoint. 0 means that there was no checkpoint since the
    /// last renewal, so the full TTL applies. *Units*: seconds.
    pub remaining_ttl_s: i64,
}

#[derive(Clone)]
struct LeaseEntry {
    record: LeaseRecord,
    keys: RedBlackTreeSetSync<Bytes>,
}

/// A point-in-time view of all leases.
#[derive(Clone)]
pub(crate) struct Leases {
    by_id: RedBlackTreeMapSync<LeaseId, LeaseEntry>,
    by_key: RedBlackTreeMapSync<Bytes, LeaseId>,
}

impl Default for Leases {
    fn default() -> Self {
        Self { by_id: RedBlackTreeMapSync::new_sync(), by_key: RedBlackTreeMapSync::new_sync() }
    }
}

impl Leases {
    pub(crate) fn contains(&self, id: LeaseId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.size()
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.by_id.get(&id).map(|lease| info(id, lease))
    }

    /// Returns the record of a lease, unless the lease was granted after the log index
    /// `fence_index`. An index of 0 is no condition.
    pub(crate) fn record_as_of(&self, id: LeaseId, fence_index: u64) -> Option<LeaseRecord> {
        let record = self.by_id.get(&id)?.record;
        (fence_index == 0 || record.granted_index <= fence_index).then_some(record)
    }

    /// Returns all leases, sorted by ID.
    pub(crate) fn all(&self) -> Vec<LeaseInfo> {
        self.by_id.iter().map(|(id, lease)| info(*id, lease)).collect()
    }

    /// Returns the sorted keys of a lease, or an empty list if the lease does not exist.
    pub(crate) fn keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.by_id.get(&id).map_or_else(Vec::new, |lease| lease.keys.iter().cloned().collect())
    }

    /// Returns all keys that are attached to any lease, sorted.
    pub(crate) fn attached_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.by_key.keys()
    }

    /// Returns the lease that a key is attached to, or 0 if it has none.
    pub(crate) fn lease_for_key(&self, key: &[u8]) -> LeaseId {
        if self.by_key.is_empty() {
            return LeaseId(0);
        }
        self.by_key.get(key).copied().unwrap_or_default()
    }

    /// Adds a lease without keys, or updates the TTLs of an existing lease.
    pub(crate) fn set(&mut self, id: LeaseId, record: LeaseRecord) {
        match self.by_id.get_mut(&id) {
            Some(lease) => lease.record = record,
            None => {
                self.by_id
                    .insert_mut(id, LeaseEntry { record, keys: RedBlackTreeSetSync::new_sync() });
            }
        }
    }

    /// Removes a lease. Its keys must be detached already.
    pub(crate) fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.by_id.get(&id) {
            assert!(lease.keys.is_empty(), "lease {id} is removed with its keys attached");
            self.by_id.remove_mut(&id);
        }
    }

    /// Attaches a key to a lease, detaching it from its previous lease. ID 0 only detaches the key;
    /// any other lease must exist.
    pub(crate) fn attach(&mut self, key: &[u8], id: LeaseId) {
        let before = self.lease_for_key(key);
        if before == id {
            return;
        }
        if before != LeaseId(0) {
            self.detach(key, before);
        }
        if id != LeaseId(0) {
            let lease = self.by_id.get_mut(&id).expect("callers check that the lease exists");
            // Copy the key, because a slice of the request would keep the whole request in memory.
            let key = Bytes::copy_from_slice(key);
            lease.keys.insert_mut(key.clone());
            self.by_key.insert_mut(key, id);
        }
    }

    fn detach(&mut self, key: &[u8], id: LeaseId) {
        self.by_key.remove_mut(key);
        let was_listed = self.by_id.get_mut(&id).is_some_and(|lease| lease.keys.remove_mut(key));
        assert!(was_listed, "lease {id} does not list its key {}", key.escape_ascii());
    }
}

fn info(id: LeaseId, lease: &LeaseEntry) -> LeaseInfo {
    let LeaseRecord { granted_ttl_s, remaining_ttl_s, .. } = lease.record;
    LeaseInfo { id, granted_ttl_s, remaining_ttl_s }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: LeaseRecord = LeaseRecord::new(60, 0);

    #[test]
    fn a_key_has_at_most_one_lease() {
        let mut leases = Leases::default();
        leases.set(LeaseId(1), RECORD);
        leases.set(LeaseId(2), RECORD);
        leases.attach(b"k", LeaseId(1));
        let before = leases.clone();
        leases.attach(b"k", LeaseId(2));
        assert_eq!(leases.keys(LeaseId(1)), Vec::<Bytes>::new());
        assert_eq!(leases.keys(LeaseId(2)), ["k"]);
        assert_eq!(leases.lease_for_key(b"k"), LeaseId(2));
        leases.attach(b"k", LeaseId(0));
        assert_eq!(leases.lease_for_key(b"k"), LeaseId(0));
        assert_eq!(leases.keys(LeaseId(2)), Vec::<Bytes>::new());
        assert_eq!(before.keys(LeaseId(1)), ["k"], "a clone never changes");
    }

    #[test]
    fn updating_a_lease_ttl_keeps_its_keys() {
        let mut leases = Leases::default();
        leases.set(LeaseId(-7), RECORD);
        leases.attach(b"k", LeaseId(-7));
        leases.set(LeaseId(-7), LeaseRecord { remaining_ttl_s: 3, ..RECORD });
        assert_eq!(leases.get(LeaseId(-7)).map(|lease| lease.remaining_ttl_s), Some(3));
        assert_eq!(leases.keys(LeaseId(-7)), ["k"]);
    }
}
