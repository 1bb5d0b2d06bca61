//! Tests the storage against etcd: the suite that every implementation must pass, and failures that
//! need real processes and sockets.

mod cores;
mod etcd;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use engram_api_storage::storage::{
    EtcdOptions, EtcdStorage, Revision, Storage, StorageError, WatchFrom, WriteCertainty,
    WriteOutcome, suite,
};
use etcd::Etcd;

/// The timeout for any step in these tests.
const TIMEOUT: Duration = Duration::from_secs(20);

fn options() -> EtcdOptions {
    EtcdOptions { deadline: Duration::from_secs(5), ..EtcdOptions::default() }
}

fn storage(endpoints: &[String]) -> EtcdStorage {
    EtcdStorage::remote(endpoints, options()).expect("endpoints are fine")
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn etcd_passes_the_storage_suite() {
    let etcd = Etcd::start();
    let storage = storage(&[etcd.url()]);
    etcd.ready(&storage).await;
    suite::run(Arc::new(storage)).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn keys_are_stored_under_the_prefix_and_prefixes_are_isolated() {
    let etcd = Etcd::start();
    let prefixed = storage(&[etcd.url()]);
    etcd.ready(&prefixed).await;
    let bare = EtcdOptions { prefix: String::new(), ..options() };
    let bare = EtcdStorage::remote(&[etcd.url()], bare).expect("fine");
    let key = "/configmaps/default/a";
    prefixed.create(key, Bytes::from_static(b"{}"), None).await.expect("written");
    let full = bare.get("/registry/configmaps/default/a").await.expect("read");
    assert!(full.stored.is_some());
    let other = EtcdOptions { prefix: "other/".to_owned(), ..options() };
    let other = EtcdStorage::remote(&[etcd.url()], other).expect("fine");
    assert_eq!(other.get(key).await.expect("read").stored, None);
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn calls_fail_over_from_a_dead_endpoint() {
    let etcd = Etcd::start();
    let port = rig::free_ports(1).expect("a free port")[0];
    let dead = format!("http://127.0.0.1:{port}");
    let storage = storage(&[dead, etcd.url()]);
    etcd.ready(&storage).await;
    // No request can reach the dead endpoint, so even writes may fail over to the next endpoint.
    let written = storage.create("/a", Bytes::from_static(b"1"), None).await;
    assert!(matches!(written, Ok(WriteOutcome::Done { .. })), "{written:?}");
    let from = WatchFrom { prefix: "/", revision: Revision(1) };
    let mut watching = storage.watch(from).await.expect("opened");
    let first = watching.next().await.expect("open").expect("a batch");
    assert_eq!(first.changes[0].key, "/a");
    assert!(watching.reports_progress(), "this etcd reports progress");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_store_outage_is_reported_in_time_and_calls_recover_after_a_restart() {
    let mut etcd = Etcd::start();
    let storage = storage(&[etcd.url()]);
    etcd.ready(&storage).await;
    storage.create("/a", Bytes::from_static(b"1"), None).await.expect("written");
    let revision = storage.current_revision().await.expect("read");
    let from = WatchFrom { prefix: "/", revision: revision.next() };
    let mut watching = storage.watch(from).await.expect("opened");

    etcd.kill();
    let end = tokio::time::timeout(TIMEOUT, watching.next()).await.expect("fails in time");
    assert!(matches!(end, Some(Err(StorageError::Unavailable { .. }))), "{end:?}");
    let began = Instant::now();
    let failed = storage.get("/a").await;
    assert!(
        matches!(
            failed,
            Err(StorageError::Unavailable { outcome: WriteCertainty::NotApplied, .. })
        ),
        "{failed:?}"
    );
    assert!(began.elapsed() < 2 * options().deadline, "all attempts share one deadline");

    etcd.restart();
    etcd.ready(&storage).await;
    assert!(storage.get("/a").await.expect("read").stored.is_some());
    let mut watching = storage.watch(from).await.expect("opened");
    let second = storage.create("/b", Bytes::from_static(b"2"), None).await.expect("written");
    let batch = watching.next().await.expect("open").expect("a batch");
    assert!(
        matches!(second, WriteOutcome::Done { revision } if revision == batch.changes[0].revision)
    );
}
