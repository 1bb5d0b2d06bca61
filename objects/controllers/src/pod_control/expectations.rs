//! Tracks the creations and deletions that a controller has requested but not yet observed through
//! its informer.
//!
//! Invariant: while an owner has unmet expectations, its controller creates and deletes nothing
//! more, so a slow cache never causes duplicate work. Expectations expire after a while, so a lost
//! event only delays the controller and never blocks it.
//!
//! Must not know: kinds. The owner is a key, and the expected objects are UIDs or plain counts.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use controller_runtime::key::ObjectKey;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The timeout after which an expected event is considered lost.
const EXPECTATIONS_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The expectations of all owners of one controller.
#[derive(Debug, Default)]
pub(crate) struct Expectations {
    owners: Mutex<HashMap<ObjectKey, PendingChanges>>,
}

#[derive(Debug)]
struct PendingChanges {
    creations: i64,
    /// The UIDs of the expected deletions. A count would not work, because a pod's deletion is
    /// observed twice: as a deletion timestamp and as its removal.
    deletions: HashSet<String>,
    since: Instant,
}

impl Default for PendingChanges {
    fn default() -> Self {
        Self { creations: 0, deletions: HashSet::new(), since: Instant::now() }
    }
}

impl Expectations {
    /// Records that `count` creations are expected. Call this before sending the requests.
    pub(crate) fn expect_creations(&self, owner: &ObjectKey, count: usize) {
        let mut owners = self.owners.lock();
        let expected = owners.entry(owner.clone()).or_default();
        expected.creations += i64::try_from(count).expect("a count of pods fits");
        expected.since = Instant::now();
    }

    /// Records that the deletions of these UIDs are expected. Call this before sending the
    /// requests.
    pub(crate) fn expect_deletions(
        &self,
        owner: &ObjectKey,
        uids: impl IntoIterator<Item = String>,
    ) {
        let mut owners = self.owners.lock();
        let expected = owners.entry(owner.clone()).or_default();
        expected.deletions.extend(uids);
        expected.since = Instant::now();
    }

    /// Records that an expected creation was observed, or that it failed and will never be
    /// observed.
    pub(crate) fn creation_seen(&self, owner: &ObjectKey) {
        self.cancel_creations(owner, 1);
    }

    /// Cancels `count` expected creations that will never be observed because they were not made.
    pub(crate) fn cancel_creations(&self, owner: &ObjectKey, count: usize) {
        if let Some(expected) = self.owners.lock().get_mut(owner) {
            // Another client's creation may have been counted, so the count stops at zero.
            let count = i64::try_from(count).expect("a count of pods fits");
            expected.creations = (expected.creations - count).max(0);
        }
    }

    /// Records that the deletion of this object was observed, or that it failed.
    pub(crate) fn deletion_seen(&self, owner: &ObjectKey, uid: &str) {
        if let Some(expected) = self.owners.lock().get_mut(owner) {
            expected.deletions.remove(uid);
        }
    }

    /// Returns whether the cache shows all expected changes for this owner, or the expectations
    /// have expired.
    pub(crate) fn met(&self, owner: &ObjectKey) -> bool {
        let mut owners = self.owners.lock();
        let is_met = owners.get(owner).is_none_or(|expected| {
            assert!(expected.creations >= 0, "a creation is counted off at most once");
            let all_seen = expected.creations == 0 && expected.deletions.is_empty();
            all_seen || expected.since.elapsed() > EXPECTATIONS_TIMEOUT
        });
        if is_met {
            // Drop expired expectations too, so that a lost event does not also delay the next
            // changes.
            owners.remove(owner);
        }
        is_met
    }

    /// Drops the expectations of a deleted owner.
    pub(crate) fn forget(&self, owner: &ObjectKey) {
        self.owners.lock().remove(owner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_owner_waits_for_its_own_creations_and_deletions() {
        let expectations = Expectations::default();
        let (a, b) = (ObjectKey::new("n", "a"), ObjectKey::new("n", "b"));
        expectations.expect_creations(&a, 2);
        expectations.expect_deletions(&a, ["u".to_owned()]);
        assert!(!expectations.met(&a) && expectations.met(&b));
        expectations.creation_seen(&a);
        expectations.creation_seen(&a);
        expectations.deletion_seen(&a, "another");
        assert!(!expectations.met(&a), "the deletion was not seen");
        expectations.deletion_seen(&a, "u");
        expectations.deletion_seen(&a, "u");
        assert!(expectations.met(&a));
    }

    #[tokio::test(start_paused = true)]
    async fn a_surplus_creation_does_not_count_towards_later_expectations() {
        let expectations = Expectations::default();
        let owner = ObjectKey::new("n", "a");
        expectations.expect_creations(&owner, 1);
        expectations.creation_seen(&owner);
        expectations.creation_seen(&owner);
        expectations.expect_creations(&owner, 1);
        assert!(!expectations.met(&owner));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "a creation is counted off at most once")]
    async fn a_negative_number_of_expected_creations_panics() {
        let expectations = Expectations::default();
        let owner = ObjectKey::new("n", "a");
        expectations.owners.lock().entry(owner.clone()).or_default().creations = -1;
        expectations.met(&owner);
    }

    #[tokio::test(start_paused = true)]
    async fn expectations_expire_if_an_event_is_lost() {
        let expectations = Expectations::default();
        let owner = ObjectKey::new("n", "a");
        expectations.expect_creations(&owner, 1);
        assert!(!expectations.met(&owner));
        tokio::time::advance(EXPECTATIONS_TIMEOUT + Duration::from_secs(1)).await;
        assert!(expectations.met(&owner));
    }
}
