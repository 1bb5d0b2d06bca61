//! A panic or a failed write affects its own request and no other.

use std::sync::atomic::{AtomicUsize, Ordering};

use api_storage::storage::{
    CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, WatchFrom, WriteOutcome,
};
use tokio::sync::Barrier;

use super::*;

type Stored<T> = Result<T, StorageError>;

/// A storage that passes the key of each new object to a hook first.
pub(crate) struct FaultyStorage<F>(pub(crate) MemoryStorage, pub(crate) F);

#[async_trait::async_trait]
impl<F, R> Storage for FaultyStorage<F>
where
    F: Fn(String) -> R + Send + Sync + 'static,
    R: Future<Output = Stored<()>> + Send,
{
    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Stored<WriteOutcome> {
        self.1(key.to_owned()).await?;
        self.0.create_if(key, value, ttl, guards).await
    }

    async fn get(&self, key: &str) -> Stored<KeyState> {
        self.0.get(key).await
    }

    async fn page(&self, page: PageRequest<'_>) -> Stored<PageResponse> {
        self.0.page(page).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Stored<WriteOutcome> {
        self.0.replace(key, expected, value, ttl).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Stored<WriteOutcome> {
        self.0.delete_if(key, expected).await
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Stored<StorageWatch> {
        self.0.watch(watch).await
    }

    async fn current_revision(&self) -> Stored<Revision> {
        self.0.current_revision().await
    }

    async fn compact(&self, revision: Revision) -> Stored<()> {
        self.0.compact(revision).await
    }

    async fn compaction_round(&self, known: CompactionRound) -> Stored<CompactionRound> {
        self.0.compaction_round(known).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_panic_in_a_handler_returns_500_and_later_requests_succeed() {
    let storage = FaultyStorage(MemoryStorage::default(), |key: String| async move {
        assert!(!key.ends_with("/faulty"), "this panic is part of the test");
        Ok(())
    });
    let server = TestServer::with_storage(Arc::new(storage), |_| {}).await;
    let create = async |name: &str, bytes: usize| {
        let data = serde_json::json!({"key": "x".repeat(bytes)});
        let object = serde_json::json!({"metadata": {"name": name}, "data": data});
        let path = "/api/v1/namespaces/default/configmaps";
        server.request("POST", path, &[JSON], object.to_string()).await.code
    };
    // Four large requests would use up the user's budget if a panic kept its share.
    for bytes in [1, 1_000_000, 1_000_000, 1_000_000, 1_000_000] {
        assert_eq!(create("faulty", bytes).await, 500);
    }
    assert_eq!((create("small", 1).await, create("large", 1_000_000).await), (201, 201));
    assert_eq!(server.get("/livez").await.code, 200);
}

#[tokio::test]
async fn failed_system_object_does_not_cancel_the_creation_of_the_kubernetes_service() {
    let shared = Arc::new((AtomicUsize::new(0), Barrier::new(2)));
    let storage = FaultyStorage(MemoryStorage::default(), move |key: String| {
        let shared = Arc::clone(&shared);
        async move {
            let (arrivals, both) = &*shared;
            let is_service = key.ends_with("services/specs/default/kubernetes");
            let takes_part = is_service || key.ends_with("/extension-apiserver-authentication");
            if !takes_part || arrivals.fetch_add(1, Ordering::SeqCst) >= 2 {
                return Ok(());
            }
            // The ConfigMap fails when the Service has its address, but is not written yet.
            both.wait().await;
            if !is_service {
                return Err(StorageError::NoSpace);
            }
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            Ok(())
        }
    });
    let server = TestServer::with_storage(Arc::new(storage), |_| {}).await;
    assert_eq!(server.get("/api/v1/namespaces/default/services/kubernetes").await.code, 200);
}

#[tokio::test]
async fn write_that_times_out_gets_no_retry_after() {
    let storage = FaultyStorage(MemoryStorage::default(), |key: String| async move {
        if key.ends_with("/slow") { std::future::pending().await } else { Ok(()) }
    });
    let server = TestServer::with_storage(Arc::new(storage), |_| {}).await;
    let path = "/api/v1/namespaces/default/configmaps?timeout=200ms";
    let response = server.request("POST", path, &[JSON], r#"{"metadata":{"name":"slow"}}"#).await;
    assert_eq!(response.code, 504);
    assert!(!response.headers.contains_key("retry-after"));
}
