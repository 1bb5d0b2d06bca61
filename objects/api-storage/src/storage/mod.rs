//! The API server's storage interface. It has etcd's semantics and needs only features that every
//! etcd v3 offers.
//!
//! Invariants:
//! - Keys are paths that begin with `/` and are relative to the prefix of the storage: an object of
//!   `/registry/pods/default/web` is `/pods/default/web` here.
//! - A write happens only when the key is still at the revision the caller names; nothing is
//!   written blindly, and a write whose outcome is unknown is reported as such and never repeated.
//! - Revisions come from the store: one sequence for its resources, shared by all API servers.
//! - A watch delivers every change from its first revision on, once, in order, or ends with an
//!   error.
//!
//!
//! Must not know: Kubernetes kinds, JSON, HTTP. Values are bytes.

mod compaction;
mod error;
mod etcd;
mod measured;
#[cfg(any(test, feature = "testing"))]
mod memory;
#[cfg(any(test, feature = "testing"))]
pub mod suite;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod types;
mod write_progress;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

pub use compaction::{CompactionRound, Compactor};
pub use error::{StorageError, WriteCertainty};
pub use etcd::{EtcdOptions, EtcdStorage, EtcdTls, GrpcService, ServiceError};
pub use measured::MeasuredStorage;
#[cfg(any(test, feature = "testing"))]
pub use memory::MemoryStorage;
pub use types::{
    ChangeBatch, ChangeKind, KeyChange, KeyGuard, KeyState, PageRequest, PageResponse, Revision,
    StorageWatch, StoredValue, WatchFrom, WatchingParts, WriteOutcome,
};
pub use write_progress::WriteProgress;

/// The operations that the API server needs from its storage.
///
/// *Cancellation*: dropping the future of a read has no effect; dropping the future of a write
/// leaves its outcome unknown.
#[async_trait]
pub trait Storage: Send + Sync + 'static {
    /// Returns the latest state of a key. The read is linearizable.
    async fn get(&self, key: &str) -> Result<KeyState, StorageError>;

    /// Returns one page of a key range in key order, read at a single revision.
    ///
    /// *Errors*: [`StorageError::Compacted`] or [`StorageError::FutureRevision`] if the requested
    /// revision is not available.
    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError>;

    /// Returns the keys under a prefix at a revision, in order, each with the revision of its last
    /// write. The read is linearizable.
    ///
    /// *Errors*: those of [`Storage::page`].
    async fn key_revisions(
        &self,
        prefix: &str,
        revision: Revision,
    ) -> Result<Vec<(String, Revision)>, StorageError> {
        let all = self.page(PageRequest { prefix, start: None, limit: 0, revision }).await?;
        Ok(all.items.into_iter().map(|stored| (stored.key, stored.revision)).collect())
    }

    /// Creates a key that does not exist yet. With `ttl`, the store deletes the key after that
    /// time, or a little later.
    async fn create(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        self.create_if(key, value, ttl, &[]).await
    }

    /// Creates a key like [`Storage::create`], in one transaction with the checks of `guards`. If
    /// only a guard fails, the result is [`WriteOutcome::Changed`] without a current value.
    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError>;

    /// Replaces the value of a key that is at revision `expected`.
    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError>;

    /// Removes a key that is at revision `expected`; [`WriteOutcome::Done`] has the deletion's
    /// revision.
    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError>;

    /// Returns whether the stored value of a key must be rewritten even if an update does not
    /// change it.
    async fn is_stale(&self, _key: &str) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Opens a watch of all keys under a prefix. See [`StorageWatch`].
    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError>;

    /// Returns the latest revision. The read is linearizable: the result is at least the revision
    /// of every write acknowledged before the call. Concurrent calls share one read.
    async fn current_revision(&self) -> Result<Revision, StorageError>;

    /// Discards the history below a revision.
    async fn compact(&self, revision: Revision) -> Result<(), StorageError>;

    /// Takes part in the protocol by which the API servers of a store agree on which server
    /// compacts next. See [`CompactionRound`].
    async fn compaction_round(
        &self,
        known: CompactionRound,
    ) -> Result<CompactionRound, StorageError>;
}

impl std::fmt::Debug for dyn Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Storage")
    }
}
