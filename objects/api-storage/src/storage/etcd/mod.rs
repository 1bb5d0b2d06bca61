//! The storage over etcd's gRPC API: any etcd v3, remote or in this process.
//!
//! The steps of a call: prefix the key → pick an endpoint → send with a deadline → map the response
//! or the error. A remote endpoint has lazily connected channels; a store in this process is one
//! boxed gRPC service, so both take the same path.
//!
//! Invariants: a read is retried on the next endpoint until its deadline; a write is retried only
//! when it certainly was not applied. With several endpoints, `monitor` finds the endpoints that
//! calls and watches must avoid.
//!
//! Must not know: how the store works, Kubernetes.

mod calls;
mod dial;
mod endpoints;
#[cfg(test)]
mod failover_tests;
mod leases;
mod messages;
mod monitor;
mod shared_read;
mod watching;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use proto::etcdserverpb::{CompactionRequest, RangeRequest, TxnRequest};

pub use dial::EtcdTls;
pub use endpoints::{GrpcService, ServiceError};

use self::calls::Calls;
use self::endpoints::Endpoints;
use self::leases::LeasePool;
use self::messages::KeyPrefix;
use self::shared_read::SharedRead;
use super::compaction::RECORD_KEY;
use super::{
    CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, WatchFrom, WriteOutcome,
};

/// The page size for reads that fetch only keys.
const KEYS_PAGE: usize = 10_000;

/// The options for connecting to a store.
#[derive(Debug, Clone)]
pub struct EtcdOptions {
    /// The prefix of all keys: kube-apiserver's `--etcd-prefix`.
    pub prefix: String,
    /// The timeout of a call, including its retries on all endpoints.
    pub deadline: Duration,
    /// The TLS files for `https` endpoints.
    pub tls: EtcdTls,
}

impl Default for EtcdOptions {
    fn default() -> Self {
        EtcdOptions {
            prefix: "/registry".to_owned(),
            deadline: Duration::from_secs(10),
            tls: EtcdTls::default(),
        }
    }
}

/// A storage over etcd's gRPC API. Clones share everything.
#[derive(Clone)]
pub struct EtcdStorage(Arc<StorageParts>);

struct StorageParts {
    keys: KeyPrefix,
    calls: Calls,
    leases: LeasePool,
    revision: SharedRead,
}

impl EtcdStorage {
    /// Creates a storage for remote endpoints: `http://host:port`, `https://host:port`, `host:port`
    /// or `unix://path`. It connects lazily.
    ///
    /// *Errors*: no endpoint, or an invalid one.
    pub fn remote(endpoints: &[String], options: EtcdOptions) -> Result<Self, StorageError> {
        Ok(Self::with_endpoints(Endpoints::remote(endpoints, &options.tls)?, options))
    }

    /// Creates a storage that calls the services of a store in this process.
    #[must_use]
    pub fn in_process(service: GrpcService, options: EtcdOptions) -> Self {
        Self::with_endpoints(Endpoints::single(service), options)
    }

    fn with_endpoints(endpoints: Endpoints, options: EtcdOptions) -> Self {
        EtcdStorage(Arc::new(StorageParts {
            keys: KeyPrefix::new(&options.prefix),
            calls: Calls::new(endpoints, options.deadline),
            leases: LeasePool::default(),
            revision: SharedRead::default(),
        }))
    }
}

impl StorageParts {
    async fn range(&self, request: RangeRequest) -> Result<PageResponse, StorageError> {
        let requested = Revision::from_signed(request.revision);
        let response = self.calls.range(request).await?;
        Ok(self.keys.page(response, requested))
    }

    /// Sends a conditional write. If its lease no longer exists, nothing was written, so it is
    /// retried once with a new lease.
    async fn write(
        &self,
        key: &str,
        expected: Revision,
        value: Option<Bytes>,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        let mut may_retry = true;
        loop {
            let lease = match ttl {
                Some(ttl) => self.leases.lease(&self.calls, ttl).await?,
                None => 0,
            };
            let mut request = match &value {
                Some(value) => self.keys.put(key, expected, value.clone(), lease),
                None => self.keys.delete(key, expected),
            };
            request.compare.extend(guards.iter().map(|it| self.keys.compare(&it.key, it.revision)));
            super::WriteProgress::mark_started();
            match self.calls.txn(request).await {
                Err(StorageError::LeaseNotFound) if may_retry => {
                    may_retry = false;
                    self.leases.forget(lease).await;
                }
                response => return Ok(self.keys.write_outcome(response?)),
            }
        }
    }

    async fn round(&self, known: CompactionRound) -> Result<CompactionRound, StorageError> {
        let request: TxnRequest = messages::record(RECORD_KEY, known);
        Ok(messages::round(self.calls.txn(request).await?, known))
    }
}

#[async_trait]
#[outline::bodies]
impl Storage for EtcdStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        let response = self.0.range(self.0.keys.get(key)).await?;
        Ok(KeyState { stored: response.items.into_iter().next(), revision: response.revision })
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        self.0.range(self.0.keys.range(page)).await
    }

    async fn key_revisions(
        &self,
        prefix: &str,
        revision: Revision,
    ) -> Result<Vec<(String, Revision)>, StorageError> {
        let (mut keys, mut start) = (Vec::new(), None::<String>);
        loop {
            let page = PageRequest { prefix, start: start.as_deref(), limit: KEYS_PAGE, revision };
            let request = RangeRequest { keys_only: true, ..self.0.keys.range(page) };
            let response = self.0.range(request).await?;
            start = response.items.last().map(|last| format!("{}\0", last.key));
            keys.extend(response.items.into_iter().map(|stored| (stored.key, stored.revision)));
            if !response.more {
                return Ok(keys);
            }
        }
    }

    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        self.0.write(key, Revision::NONE, Some(value), ttl, guards).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        self.0.write(key, expected, Some(value), ttl, &[]).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        self.0.write(key, expected, None, None, &[]).await
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        watching::open(&self.0.calls, self.0.keys.clone(), watch).await
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        let inner = Arc::clone(&self.0);
        self.0
            .revision
            .read(async move { Ok(inner.range(inner.keys.revision()).await?.revision) })
            .await
    }

    async fn compact(&self, revision: Revision) -> Result<(), StorageError> {
        let request = CompactionRequest { revision: revision.signed(), physical: false };
        self.0.calls.compact(request).await.map(drop)
    }

    async fn compaction_round(
        &self,
        known: CompactionRound,
    ) -> Result<CompactionRound, StorageError> {
        self.0.round(known).await
    }
}
