//! The `etcd_request*` metrics. Compat: the names, labels and buckets are kube-apiserver's.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use api_base::metrics::{Family, Histogram, IntCounter, REQUEST_BUCKETS_SECONDS};
use async_trait::async_trait;
use bytes::Bytes;
use schema::types::Name;

use super::{
    CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, WatchFrom, WriteOutcome,
};

/// The limit for each metric, because the series of a deleted custom resource remain.
const SERIES_MAX: usize = 10_000;

/// A storage that counts and times the requests of one resource.
pub struct MeasuredStorage {
    inner: Arc<dyn Storage>,
    group: Name,
    resource: Name,
}

struct StorageMetrics {
    requests: &'static Family<IntCounter, 3>,
    errors: &'static Family<IntCounter, 3>,
    durations: &'static Family<Histogram, 3>,
}

static METRICS: LazyLock<StorageMetrics> = LazyLock::new(|| {
    let labels = ["operation", "group", "resource"];
    let counter = |name, help| Family::counter(name, help, labels).limit(SERIES_MAX).register();
    let (name, help) = ("etcd_request_duration_seconds", "Duration of requests to the store.");
    let durations = Family::histogram(name, help, labels, &REQUEST_BUCKETS_SECONDS);
    StorageMetrics {
        requests: counter("etcd_requests_total", "Requests to the store."),
        errors: counter("etcd_request_errors_total", "Requests to the store that failed."),
        durations: durations.limit(SERIES_MAX).register(),
    }
});

impl MeasuredStorage {
    /// Wraps a storage, and labels its requests with a group and a plural name.
    pub fn wrap(inner: Arc<dyn Storage>, group: &str, resource: &str) -> Arc<dyn Storage> {
        Arc::new(Self { inner, group: group.into(), resource: resource.into() })
    }

    async fn measure<T>(
        &self,
        operation: &str,
        request: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let labels = [operation, &self.group, &self.resource];
        let mut running = RunningRequest { labels, began: Instant::now(), has_succeeded: false };
        let outcome = request.await;
        running.has_succeeded = outcome.is_ok();
        drop(running);
        outcome
    }
}

/// A guard that records a request when it is dropped, so that a cancelled request is an error.
struct RunningRequest<'a> {
    labels: [&'a str; 3],
    began: Instant,
    has_succeeded: bool,
}

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        METRICS.durations.series(self.labels).observe(self.began.elapsed().as_secs_f64());
        METRICS.requests.series(self.labels).inc();
        if !self.has_succeeded {
            METRICS.errors.series(self.labels).inc();
        }
    }
}

#[async_trait]
#[outline::bodies]
impl Storage for MeasuredStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        self.measure("get", self.inner.get(key)).await
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        self.measure("list", self.inner.page(page)).await
    }

    async fn key_revisions(
        &self,
        prefix: &str,
        revision: Revision,
    ) -> Result<Vec<(String, Revision)>, StorageError> {
        self.measure("listOnlyKeys", self.inner.key_revisions(prefix, revision)).await
    }

    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        self.measure("create", self.inner.create_if(key, value, ttl, guards)).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        self.measure("update", self.inner.replace(key, expected, value, ttl)).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        self.measure("delete", self.inner.delete_if(key, expected)).await
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        self.measure("getCurrentResourceVersion", self.inner.current_revision()).await
    }

    async fn is_stale(&self, key: &str) -> Result<bool, StorageError> {
        self.inner.is_stale(key).await
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        self.inner.watch(watch).await
    }

    async fn compact(&self, revision: Revision) -> Result<(), StorageError> {
        self.inner.compact(revision).await
    }

    async fn compaction_round(
        &self,
        known: CompactionRound,
    ) -> Result<CompactionRound, StorageError> {
        self.inner.compaction_round(known).await
    }
}
