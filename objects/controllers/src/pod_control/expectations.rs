//! Tracks the creations and deletions that a controller has requested but not yet observed through
//! its informer.
//!
//! Invariants: while an owner has unmet expectations, its controller creates and deletes nothing
//! more, so a slow cache never causes duplicate work. Time alone meets no expectation: if an event
//! may never come, the cache is compared with the server. Expectations belong to the owner's UID,
//! so a successor with the same name does not inherit them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::error::{Error, is_rejected};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{is_being_deleted, is_controlled_by};
use controller_runtime::objects::selector::selects;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::Resource;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::OwnedPods;
use crate::own_writes::list_controlled;

/// The time after which an expected event may have been lost.
const EXPECTATIONS_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The time that a write in flight, or a lagging cache, gets before the next comparison.
const COMPARISON_DELAY: Duration = Duration::from_secs(5);
const COMPARISON_DELAY_MAX: Duration = Duration::from_secs(60);

/// The expectations of all owners of one controller.
#[derive(Debug, Default)]
pub(crate) struct Expectations {
    owners: Mutex<HashMap<ObjectKey, PendingChanges>>,
    /// The longer comparison delays of the owners whose writes keep having no effect.
    delays: Mutex<HashMap<ObjectKey, Duration>>,
}

#[derive(Debug)]
struct PendingChanges {
    owner_uid: Option<String>,
    creations: usize,
    /// The UIDs of the expected deletions. A count would not work, because a pod's deletion is
    /// observed twice: as a deletion timestamp and as its removal.
    deletions: HashSet<String>,
    since: Instant,
    /// The time of the next comparison with the server, if it is not the usual timeout.
    compare_at: Option<Instant>,
}

impl Expectations {
    /// Records that `count` creations are expected. Call this before sending the requests.
    pub(crate) fn expect_creations(
        &self,
        owner: &ObjectKey,
        owner_uid: Option<String>,
        count: usize,
    ) {
        let mut owners = self.owners.lock();
        let expected = owners.entry(owner.clone()).or_insert(PendingChanges::new(owner_uid));
        expected.creations += count;
    }

    /// Records that the deletions of these UIDs are expected. Call this before sending the
    /// requests.
    pub(crate) fn expect_deletions(
        &self,
        owner: &ObjectKey,
        owner_uid: Option<String>,
        uids: impl IntoIterator<Item = String>,
    ) {
        let mut owners = self.owners.lock();
        let expected = owners.entry(owner.clone()).or_insert(PendingChanges::new(owner_uid));
        expected.deletions.extend(uids);
    }

    /// Records that an expected creation was observed, or that it failed and will never be
    /// observed.
    pub(crate) fn creation_seen(&self, owner: &ObjectKey) {
        self.delays.lock().remove(owner);
        self.cancel_creations(owner, 1);
    }

    /// Cancels `count` expected creations that will never be observed because they were not made.
    pub(crate) fn cancel_creations(&self, owner: &ObjectKey, count: usize) {
        // Another client's creation may have been counted, so the count stops at zero.
        self.update(owner, |it| it.creations = it.creations.saturating_sub(count));
    }

    /// Records that the deletion of this object was observed, or that it failed.
    pub(crate) fn deletion_seen(&self, owner: &ObjectKey, uid: &str) {
        self.delays.lock().remove(owner);
        self.update(owner, |it| it.deletions.remove(uid));
    }

    /// Returns when the cache is to be compared with the server, or `None` if it shows all expected
    /// changes for this owner.
    pub(crate) fn pending_until<K: Resource>(&self, owner: &K) -> Option<Instant> {
        let key = ObjectKey::of(owner);
        let mut owners = self.owners.lock();
        let expected = owners.get(&key)?;
        let all_seen = expected.creations == 0 && expected.deletions.is_empty();
        if all_seen || expected.owner_uid != owner.meta().uid {
            owners.remove(&key);
            return None;
        }
        Some(expected.compare_at.unwrap_or(expected.since + EXPECTATIONS_TIMEOUT))
    }

    /// Drops the expectations of an owner.
    pub(crate) fn forget(&self, owner: &ObjectKey) {
        self.owners.lock().remove(owner);
        self.delays.lock().remove(owner);
    }

    fn comparison_delay(&self, owner: &ObjectKey) -> Duration {
        self.delays.lock().get(owner).copied().unwrap_or(COMPARISON_DELAY)
    }

    fn update<T>(&self, owner: &ObjectKey, change: impl FnOnce(&mut PendingChanges) -> T) {
        self.owners.lock().get_mut(owner).map(change);
    }
}

impl PendingChanges {
    fn new(owner_uid: Option<String>) -> Self {
        let since = Instant::now();
        Self { owner_uid, creations: 0, deletions: HashSet::new(), since, compare_at: None }
    }
}

impl OwnedPods {
    /// Returns whether the cache shows the owner's earlier creations and deletions. Order: call
    /// this before reading the pods, and before expecting more changes.
    pub(crate) async fn is_current<K: Resource>(
        &self,
        owner: &K,
        selector: &LabelSelector,
        pods: &Informer<Pod>,
    ) -> Result<bool, Error> {
        let Some(due) = self.expectations.pending_until(owner) else { return Ok(true) };
        if Instant::now() < due {
            return Ok(false);
        }
        let key = ObjectKey::of(owner);
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        let live = list_controlled(&api, owner, selector.match_labels.as_ref()).await?;
        let staying = |pod: &ObjectMeta| {
            let is_own = is_controlled_by(pod, owner) && selects(selector, pod.labels.as_ref());
            pod.uid.clone().filter(|_| is_own && !is_being_deleted(pod))
        };
        let cached = pods.controlled_by(owner.meta());
        let cached: HashSet<_> = cached.iter().filter_map(|pod| staying(&pod.metadata)).collect();
        if cached != live.iter().filter_map(staying).collect() {
            self.compare_later(&key);
            return Ok(false);
        }
        // The queue's backoff does not apply, because each wait counts as a success.
        let delay = (self.expectations.comparison_delay(&key) * 2).min(COMPARISON_DELAY_MAX);
        self.expectations.forget(&key);
        self.expectations.delays.lock().insert(key, delay);
        Ok(true)
    }

    /// Returns whether a failed write may have taken effect, and so must stay expected. If so,
    /// schedules a comparison with the server.
    pub(crate) fn keep_expecting(&self, owner: &ObjectKey, error: &kube::Error) -> bool {
        if is_rejected(error) {
            return false;
        }
        self.compare_later(owner);
        true
    }

    fn compare_later(&self, owner: &ObjectKey) {
        let delay = self.expectations.comparison_delay(owner);
        let due = Instant::now() + delay;
        self.expectations.update(owner, |it| it.compare_at = Some(due));
        self.queue.add_after(owner.clone(), delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_waits_for_its_own_creations_and_deletions() {
        let (expectations, key) = (Expectations::default(), ObjectKey::default());
        expectations.expect_creations(&key, None, 2);
        expectations.expect_deletions(&key, None, ["u".to_owned()]);
        expectations.creation_seen(&key);
        expectations.creation_seen(&key);
        expectations.deletion_seen(&key, "another");
        assert!(expectations.pending_until(&Pod::default()).is_some());
        expectations.deletion_seen(&key, "u");
        expectations.deletion_seen(&key, "u");
        assert!(expectations.pending_until(&Pod::default()).is_none());
    }

    #[test]
    fn a_surplus_creation_does_not_count_towards_later_expectations() {
        let (expectations, key) = (Expectations::default(), ObjectKey::default());
        expectations.expect_creations(&key, None, 1);
        expectations.creation_seen(&key);
        expectations.creation_seen(&key);
        expectations.expect_creations(&key, None, 1);
        assert!(expectations.pending_until(&Pod::default()).is_some());
    }
}
