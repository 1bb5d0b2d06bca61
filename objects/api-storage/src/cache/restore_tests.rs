//! Tests of caches whose store is restored from a snapshot.

use std::sync::Arc;

use super::testing::{Breakable, next_event, shape};
use super::{Cache, ListQuery, ObjectShape, Restores, WatchQuery, Watcher};
use crate::storage::{MemoryStorage, Revision, Storage};

async fn watch_from(cache: &Cache, revision: Revision) -> Watcher {
    cache.wait_for_revision(revision).await.expect("passed");
    let query = WatchQuery { resource_version: Some(revision.to_string()), ..Default::default() };
    cache.watch(query).await.expect("opened")
}

async fn assert_expires(watcher: &mut Watcher) {
    let event = next_event(watcher).await;
    assert!(event.starts_with("ERROR too old resource version"), "{event}");
}

/// Stops the store and restores it from a snapshot. New watches fail until the test allows them
/// again.
fn restore(storage: &Breakable, snapshot: &MemoryStorage) {
    storage.reject_watches(true);
    storage.cut();
    storage.memory.restore(snapshot);
}

fn snapshot_of(storage: &Breakable) -> MemoryStorage {
    let snapshot = MemoryStorage::new();
    snapshot.restore(&storage.memory);
    snapshot
}

fn app_of(cache: &Cache, name: &str) -> Option<String> {
    cache.peek(Some("a"), name).map(|object| object.labels().get("app").expect("set").to_owned())
}

#[tokio::test]
async fn restore_to_an_older_revision_reloads_every_cache() {
    let (storage, restores) = (Breakable::new(), Restores::default());
    let start = |shape| Cache::start_in_group(Arc::clone(&storage) as _, shape, restores.clone());
    let things = start(shape());
    let others = start(ObjectShape { prefix: "/others/".to_owned(), ..shape() });
    let first = storage.put("a/x", "web", "n").await;
    let mut other_watcher = watch_from(&others, first).await;
    let snapshot = snapshot_of(&storage);
    storage.delete("a/x").await;
    let last = storage.put("a/y", "web", "n").await;
    let mut watcher = watch_from(&things, last).await;
    restore(&storage, &snapshot);
    storage.reject_watches(false);
    assert_expires(&mut watcher).await;
    assert_expires(&mut other_watcher).await;
    assert_eq!((app_of(&things, "x").is_some(), app_of(&things, "y")), (true, None));
    let late = WatchQuery { resource_version: Some(last.to_string()), ..Default::default() };
    assert_expires(&mut things.watch(late).await.expect("opened")).await;
}

#[tokio::test]
async fn restore_is_detected_even_if_the_store_has_passed_the_cached_revision() {
    // The new history writes either a different key, or the same key at the same revision.
    for (relative_key, wanted) in [("a/z", None), ("a/y", Some("new".to_owned()))] {
        let storage = Breakable::new();
        let (cache, snapshot) = (storage.cache().await, snapshot_of(&storage));
        let last = storage.put("a/y", "lost", "n").await;
        let mut watcher = watch_from(&cache, last).await;
        restore(&storage, &snapshot);
        assert_eq!(storage.put(relative_key, "new", "n").await, last);
        storage.put("a/later", "new", "n").await;
        storage.reject_watches(false);
        assert_expires(&mut watcher).await;
        assert_eq!(app_of(&cache, "y"), wanted);
    }
}

#[tokio::test]
async fn consistent_list_detects_a_restore_while_watches_are_unavailable() {
    let storage = Breakable::new();
    let (cache, snapshot) = (storage.cache().await, snapshot_of(&storage));
    let mut watcher = watch_from(&cache, storage.put("a/x", "web", "n").await).await;
    restore(&storage, &snapshot);
    assert!(cache.list(ListQuery::default()).await.expect("listed").items.is_empty());
    assert_expires(&mut watcher).await;
}

#[tokio::test]
async fn reconnect_without_a_restore_keeps_watchers_open() {
    let storage = Breakable::new();
    storage.memory.create("/things/no-namespace", "{}".into(), None).await.expect("written");
    storage.memory.create("/things/b/garbage", "?".into(), None).await.expect("written");
    storage.put("a/x", "web", "n").await;
    let cache = storage.cache().await;
    let query = WatchQuery {
        namespace: Some("a".to_owned()),
        send_initial_events: Some(false),
        ..Default::default()
    };
    let mut watcher = cache.watch(query).await.expect("opened");
    storage.reject_watches(true);
    storage.cut();
    let deleted = storage.delete("a/x").await;
    storage.reject_watches(false);
    assert_eq!(next_event(&mut watcher).await, format!("DELETED a/x at {deleted}"));
}
