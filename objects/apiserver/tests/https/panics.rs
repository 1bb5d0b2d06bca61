//! A panic in a handler fails its own request and no other.

use api_storage::storage::{
    CompactionRound, KeyState, PageRequest, PageResponse, Revision, Storage, StorageError,
    StorageWatch, WatchFrom, WriteOutcome,
};

use super::*;

type Stored<T> = Result<T, StorageError>;

/// A storage that panics when an object named `faulty` is created.
#[derive(Default)]
struct FaultyStorage(MemoryStorage);

#[async_trait::async_trait]
impl Storage for FaultyStorage {
    async fn create(&self, key: &str, value: Bytes, ttl: Option<Duration>) -> Stored<WriteOutcome> {
        assert!(!key.ends_with("/faulty"), "this panic is part of the test");
        self.0.create(key, value, ttl).await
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
    let server = TestServer::with_storage(Arc::new(FaultyStorage::default()), |_| {}).await;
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
