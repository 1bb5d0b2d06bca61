//! Read-your-writes tracking: a controller that wrote an object waits until its informer shows the
//! write.
//!
//! Invariant: decisions are never based on a state older than this process's own writes. The wait
//! is limited, because an informer can miss a write if the object is deleted in the meantime. A
//! write with an unknown outcome has no resource version to wait for, so the cache is compared with
//! a live list instead. A write that is stored only after that list is not noticed.
//!
//! Resource versions are compared as numbers, which Kubernetes has allowed since 1.35.

use std::collections::HashMap;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::error::{Error, is_rejected};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_controlled_by;
use controller_runtime::objects::selector::Labels;
use kube::Resource;
use kube::api::{ListParams, ObjectMeta};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The timeout after which an unobserved write is assumed to have been superseded.
const UNSEEN_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The unobserved writes of one controller to one kind, grouped by the key whose reconciliation
/// made them.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    by_key: Mutex<HashMap<ObjectKey, Writes>>,
    /// The keys for which a write has an unknown outcome, each with the newest resource version in
    /// the first list after that write.
    in_doubt: Mutex<HashMap<ObjectKey, Option<u64>>>,
}

/// The resource version and time of the last write to each object.
type Writes = HashMap<ObjectKey, (u64, Instant)>;

/// Returns an object's resource version as a number, or 0 if it is not a number.
pub(crate) fn version_of(object: &ObjectMeta) -> u64 {
    let version = object.resource_version.as_deref();
    version.and_then(|v| v.parse().ok()).unwrap_or_default()
}

impl OwnWrites {
    /// Records that the server returned `object` for a write made while reconciling `on_behalf_of`.
    pub(crate) fn wrote<K: Resource>(&self, on_behalf_of: &ObjectKey, object: &K) {
        let mut by_key = self.by_key.lock();
        let writes = by_key.entry(on_behalf_of.clone()).or_default();
        writes.insert(ObjectKey::of(object), (version_of(object.meta()), Instant::now()));
    }

    /// Records that a write failed. Unless it was rejected, it may have taken effect.
    pub(crate) fn failed(&self, on_behalf_of: &ObjectKey, error: &kube::Error) {
        if !is_rejected(error) {
            self.in_doubt.lock().insert(on_behalf_of.clone(), None);
        }
    }

    /// Checks that the cache shows the effect of each write with an unknown outcome. After such a
    /// write, `list` returns the live objects that it could have changed. Order: call this before
    /// reading the cache.
    ///
    /// *Errors*: the list fails, or the cache is behind it.
    pub(crate) async fn check_unknown_outcomes<K: Resource>(
        &self,
        on_behalf_of: &ObjectKey,
        list: impl Future<Output = kube::Result<Vec<ObjectMeta>>>,
        get_cached: impl Fn(&ObjectKey) -> Option<std::sync::Arc<K>>,
    ) -> Result<(), Error> {
        let Some(first) = self.in_doubt.lock().get(on_behalf_of).copied() else { return Ok(()) };
        let listed = list.await?;
        // Later changes do not count, or an object that keeps changing would prolong the wait.
        let newest = first.or_else(|| listed.iter().map(version_of).max()).unwrap_or_default();
        self.in_doubt.lock().insert(on_behalf_of.clone(), Some(newest));
        for live in listed {
            let (key, needed) = (ObjectKey::from_meta(&live), version_of(&live).min(newest));
            if get_cached(&key).is_none_or(|seen| version_of(seen.meta()) < needed) {
                return Err(Error::Behind(key.to_string()));
            }
        }
        self.in_doubt.lock().remove(on_behalf_of);
        Ok(())
    }

    /// Returns the key of an object whose write the cache does not show yet, if any. `get_cached`
    /// reads an object from the cache.
    pub(crate) fn unseen<K: Resource>(
        &self,
        on_behalf_of: &ObjectKey,
        get_cached: impl Fn(&ObjectKey) -> Option<std::sync::Arc<K>>,
    ) -> Option<ObjectKey> {
        let mut by_key = self.by_key.lock();
        let writes = by_key.get_mut(on_behalf_of)?;
        writes.retain(|key, (wrote, at)| {
            at.elapsed() < UNSEEN_WRITE_TIMEOUT
                && get_cached(key).is_none_or(|seen| version_of(seen.meta()) < *wrote)
        });
        let unseen = writes.keys().next().cloned();
        if unseen.is_none() {
            by_key.remove(on_behalf_of);
        }
        unseen
    }

    /// Drops the recorded writes of a deleted key.
    pub(crate) fn forget(&self, on_behalf_of: &ObjectKey) {
        self.by_key.lock().remove(on_behalf_of);
        self.in_doubt.lock().remove(on_behalf_of);
    }
}

/// Lists the metadata of the objects that an owner controls, among those that have these labels.
pub(crate) async fn list_controlled<K>(
    api: &Api<K>,
    owner: &impl Resource,
    labels: Option<&Labels>,
) -> kube::Result<Vec<ObjectMeta>> {
    let labels = labels.into_iter().flatten().map(|(name, value)| format!("{name}={value}"));
    let params = ListParams::default().labels(&Vec::from_iter(labels).join(","));
    let mut live = api.list_metadata(&params).await?;
    live.retain(|object| is_controlled_by(object, owner));
    Ok(live)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;

    fn at(version: &str) -> ConfigMap {
        let mut object = ConfigMap::default();
        object.metadata.name = Some("a".into());
        object.metadata.resource_version = Some(version.into());
        object
    }

    #[test]
    fn a_write_is_waited_for_until_the_cache_shows_it_or_something_newer() {
        let (written, owner) = (OwnWrites::default(), ObjectKey::new("n", "owner"));
        written.wrote(&owner, &at("10"));
        assert!(written.unseen(&owner, |_| None::<Arc<ConfigMap>>).is_some());
        assert!(written.unseen(&owner, |_| Some(Arc::new(at("9")))).is_some());
        assert!(written.unseen(&owner, |_| Some(Arc::new(at("11")))).is_none());
        assert!(
            written.unseen(&owner, |_| Some(Arc::new(at("9")))).is_none(),
            "an observed write stays observed"
        );
    }
}
