//! The objects of a cache, parsed once and kept by name, for code that looks at all of them
//! whenever one changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::{Cache, FollowEvent, Object};

/// Parsed objects by their names.
pub(crate) type ByName<T> = BTreeMap<String, Arc<T>>;

/// See the module's page.
pub(crate) struct Mirror<T>(Mutex<Option<ByName<T>>>);

impl<T: DeserializeOwned> Mirror<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// The objects; none until the cache was read once.
    pub(crate) fn now(&self) -> Option<ByName<T>> {
        self.0.lock().clone()
    }

    /// Follows a cache for ever, and notifies after each change.
    pub(crate) async fn follow(&self, cache: &Cache, changed: &Notify) {
        let parse = |object: &Arc<Object>| {
            let parsed = serde_json::from_slice(&object.json()).ok()?;
            Some((object.place().to_owned(), Arc::new(parsed)))
        };
        let take = |change| {
            let mut objects = self.0.lock();
            let objects = objects.get_or_insert_default();
            match change {
                FollowEvent::All(all) => *objects = all.iter().filter_map(parse).collect(),
                FollowEvent::Put(object) => objects.extend(parse(&object)),
                FollowEvent::Gone(object) => drop(objects.remove(object.place())),
            }
            changed.notify_one();
        };
        cache.follow(take).await;
    }
}
