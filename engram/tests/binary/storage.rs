//! Tests the API server's storage on Engram's store: the suite that every storage must pass, and
//! watch caches over three members.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api_storage::cache::{Cache, ListQuery, ObjectShape, WatchEvent, WatchQuery, Watcher};
use api_storage::storage::{
    EtcdOptions, EtcdStorage, Revision, Storage, StorageError, WriteCertainty, WriteOutcome, suite,
};

use crate::quorum::{leader, quorum};
use crate::support::*;

fn storage(ports: &[u16]) -> Arc<EtcdStorage> {
    let endpoints: Vec<String> =
        ports.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    let storage = EtcdStorage::remote(&endpoints, EtcdOptions::default());
    Arc::new(storage.expect("the endpoints are fine"))
}

fn cache(storage: &Arc<EtcdStorage>) -> Arc<Cache> {
    let shape =
        ObjectShape { prefix: "/things/".to_owned(), namespaced: true, fields: None, reader: None };
    Cache::start(Arc::clone(storage) as Arc<dyn Storage>, shape)
}

#[tokio::test]
async fn the_store_passes_the_storage_suite() {
    let (_folder, server) = new_member("").await;
    suite::run(storage(&[server.port])).await;
}

/// Creates a key, retrying until it is known to exist.
async fn create(storage: &EtcdStorage, key: &str) -> Revision {
    let name = key.rsplit('/').next().unwrap_or(key);
    let value = format!(r#"{{"kind":"Thing","metadata":{{"name":"{name}"}}}}"#);
    let mut backoff = Backoff::start();
    loop {
        match storage.create(key, value.clone().into(), None).await {
            Ok(WriteOutcome::Done { revision }) => return revision,
            // An earlier attempt with an unknown outcome was applied after all.
            Ok(WriteOutcome::Changed { current: Some(current), .. }) => return current.revision,
            Err(StorageError::Unavailable { outcome, .. }) => {
                assert!(matches!(outcome, WriteCertainty::Unknown | WriteCertainty::NotApplied));
            }
            other => panic!("{other:?}"),
        }
        backoff.pause(&format!("{key} is not written")).await;
    }
}

async fn added(watcher: &mut Watcher) -> (String, Revision) {
    match in_time("an event in time", watcher.next()).await {
        Some(WatchEvent::Added(created)) => {
            (created.object().name().to_owned(), created.object().revision())
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn caches_on_three_members_stay_consistent_when_the_leader_is_killed() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = quorum(folder.path(), 3).await;
    let ports: Vec<u16> = members.iter().map(|member| member.port).collect();
    // Each cache prefers a different member, as three API servers do.
    let turned = |first: usize| -> Vec<u16> { (0..3).map(|at| ports[(first + at) % 3]).collect() };
    let storages: Vec<_> = (0..3).map(|first| storage(&turned(first))).collect();
    let caches: Vec<_> = storages.iter().map(cache).collect();
    let mut watchers = Vec::new();
    for cache in &caches {
        cache.ready().await.expect("filled");
        watchers.push(cache.watch(WatchQuery::default()).await.expect("opened"));
    }
    let mut written = Vec::new();
    for number in 0..60 {
        if number == 20 {
            let at = leader(&members).await;
            members[at].kill().await;
        }
        let name = format!("x{number:02}");
        let revision = create(&storages[number % 3], &format!("/things/a/{name}")).await;
        written.push((name, revision));
        let reader = &caches[(number + 1) % 3];
        let listed = retry("a list", async || Ok(reader.list(ListQuery::default()).await?)).await;
        assert_eq!(listed.items.len(), number + 1, "an acknowledged write is listed");
    }
    for watcher in &mut watchers {
        for wanted in &written {
            assert_eq!(&added(watcher).await, wanted);
        }
    }
}

#[tokio::test]
async fn a_cache_resumes_its_watch_after_the_store_restarts() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let start = async |data_dir: &Path| start_member(data_dir, port, "").await;
    let mut server = start(folder.path()).await;
    let storage = storage(&[port]);
    let cache = cache(&storage);
    cache.ready().await.expect("filled");
    let mut watcher = cache.watch(WatchQuery::default()).await.expect("opened");
    let first = create(&storage, "/things/a/x").await;
    assert_eq!(added(&mut watcher).await, ("x".to_owned(), first));
    server.kill().await;
    let query = ListQuery { resource_version: Some("0".to_owned()), ..ListQuery::default() };
    let stale = cache.list(query).await.expect("the cache needs no store for that");
    assert_eq!(stale.items.len(), 1);
    let _server = start(folder.path()).await;
    let second = create(&storage, "/things/a/y").await;
    assert_eq!(added(&mut watcher).await, ("y".to_owned(), second));
    cache.wait_for_revision(second).await.expect("passed");
    let quiet = tokio::time::timeout(Duration::from_millis(50), watcher.next()).await;
    assert!(quiet.is_err(), "no event is repeated: {quiet:?}");
}
