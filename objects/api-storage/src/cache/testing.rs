//! Test support for the cache: objects, a storage with injected faults, and watch events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Cache, Object, ObjectShape, WatchEvent, Watcher};
pub(super) use crate::storage::testing::Breakable;
use crate::storage::{Revision, Storage, StorageError, StoredValue, WriteOutcome};

/// The timeout for any wait in these tests.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the shape of a namespaced test resource whose only selectable field is `spec.node`.
pub(super) fn shape() -> ObjectShape {
    ObjectShape {
        prefix: "/things/".to_owned(),
        namespaced: true,
        fields: Some(|value| {
            vec![("spec.node", value["spec"]["node"].as_str().unwrap_or_default().to_owned())]
        }),
        reader: None,
    }
}

/// Returns the stored JSON of a test object.
pub(super) fn value(name: &str, app: &str, node: &str) -> Bytes {
    let object = serde_json::json!({
        "kind": "Thing", "apiVersion": "v1",
        "metadata": {"name": name, "uid": format!("uid-{name}"), "labels": {"app": app}},
        "spec": {"node": node},
    });
    Bytes::from(object.to_string())
}

/// Builds a cached object with the given relative key and revision.
pub(super) fn object(relative_key: &str, revision: u64) -> Arc<Object> {
    let stored = StoredValue {
        key: format!("/things/{relative_key}"),
        value: value(relative_key, "web", "n1"),
        revision: Revision(revision),
        create_revision: Revision(revision),
    };
    Object::read(&shape(), &stored).expect("a valid object")
}

impl Breakable {
    /// Starts a cache over this storage and waits until the cache is filled.
    pub(super) async fn cache(self: &Arc<Self>) -> Arc<Cache> {
        let cache = Cache::start(Arc::clone(self) as Arc<dyn Storage>, shape());
        cache.ready().await.expect("filled in time");
        cache
    }

    /// Creates or overwrites an object.
    pub(super) async fn put(&self, relative_key: &str, app: &str, node: &str) -> Revision {
        let key = format!("/things/{relative_key}");
        let before = self.memory.get(&key).await.expect("memory").stored;
        let expected = before.map_or(Revision::NONE, |stored| stored.revision);
        let name = relative_key.rsplit('/').next().unwrap_or(relative_key);
        written_revision(self.memory.replace(&key, expected, value(name, app, node), None).await)
    }

    /// Removes an object.
    pub(super) async fn delete(&self, relative_key: &str) -> Revision {
        let key = format!("/things/{relative_key}");
        let before = self.memory.get(&key).await.expect("memory").stored.expect("it exists");
        written_revision(self.memory.delete_if(&key, before.revision).await)
    }
}

fn written_revision(written: Result<WriteOutcome, StorageError>) -> Revision {
    match written {
        Ok(WriteOutcome::Done { revision }) => revision,
        other => panic!("not written: {other:?}"),
    }
}

/// Returns a summary of the watcher's next event, such as `ADDED a/x at 5`.
pub(super) async fn next_event(watcher: &mut Watcher) -> String {
    let event = tokio::time::timeout(TEST_TIMEOUT, watcher.next()).await.expect("an event in time");
    let (kind, object) = match event {
        None => return "END".to_owned(),
        Some(WatchEvent::Added(object)) => ("ADDED", object),
        Some(WatchEvent::Modified(object)) => ("MODIFIED", object),
        Some(WatchEvent::Deleted(object)) => ("DELETED", object),
        Some(WatchEvent::Bookmark { revision, initial_events_end }) => {
            return format!("BOOKMARK at {revision} end={initial_events_end}");
        }
        Some(WatchEvent::Error(error)) => return format!("ERROR {error}"),
    };
    let line: serde_json::Value = serde_json::from_slice(&object.line()).expect("JSON");
    assert_eq!(line["type"], kind);
    let object = object.object();
    let written = &line["object"]["metadata"]["resourceVersion"];
    assert_eq!(written.as_str(), Some(object.revision().to_string().as_str()));
    format!("{kind} {} at {}", object.relative_key(), object.revision())
}
