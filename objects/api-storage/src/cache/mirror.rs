//! Keeps a parsed copy of a cache's objects by name, for code that examines all objects whenever
//! one changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::{Cache, FollowEvent, Object};

/// Parsed objects, keyed by name.
pub type ByName<T> = BTreeMap<String, Arc<T>>;

/// A parsed copy of all objects in a cache.
#[derive(Debug)]
pub struct Mirror<T>(Mutex<Option<ByName<T>>>);

impl<T> Default for Mirror<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: DeserializeOwned> Mirror<T> {
    /// Returns the current objects, or `None` while the cache is not filled.
    pub fn current(&self) -> Option<ByName<T>> {
        self.0.lock().clone()
    }

    /// Follows a cache forever, and signals `changed` after each change.
    pub async fn follow(&self, cache: &Cache, changed: &Notify) {
        let parse = |object: &Arc<Object>| {
            if object.is_placeholder() {
                return None;
            }
            let parsed = serde_json::from_slice(&object.json()).ok()?;
            Some((object.relative_key().to_owned(), Arc::new(parsed)))
        };
        let apply_change = |change| {
            let mut known = self.0.lock();
            let objects = known.get_or_insert_default();
            match change {
                FollowEvent::All(all) => *objects = all.iter().filter_map(parse).collect(),
                FollowEvent::Put(object) if !object.is_placeholder() => {
                    objects.extend(parse(&object))
                }
                FollowEvent::Put(object) | FollowEvent::Gone(object) => {
                    drop(objects.remove(object.relative_key()))
                }
                FollowEvent::Stale => *known = None,
            }
            changed.notify_one();
        };
        cache.follow(apply_change).await;
    }
}
