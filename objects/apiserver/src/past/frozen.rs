//! A read-only storage with the keys of one point in time.

use std::time::Duration;

use api_storage::storage::{
    CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, StoredValue, WatchFrom, WriteOutcome,
};
use archive::{Journal, KeyVersion};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;

pub(super) struct FrozenStorage {
    /// A journal without a period, which has one version of each key.
    pub(super) journal: Journal,
    pub(super) prefix: String,
}

pub(super) fn read_stored(
    journal: &Journal,
    key: &str,
    version: &KeyVersion,
) -> Result<StoredValue, StorageError> {
    Ok(StoredValue {
        key: key.to_owned(),
        value: journal
            .value(version)
            .map_err(|it| StorageError::Rejected { reason: it.to_string() })?,
        revision: Revision(version.revision.unsigned_abs()),
        create_revision: Revision(version.create_revision.unsigned_abs()),
    })
}

impl FrozenStorage {
    fn revision(&self) -> Revision {
        Revision(self.journal.end.revision.unsigned_abs())
    }

    fn full_key(&self, key: &str) -> Vec<u8> {
        format!("{}{key}", self.prefix).into()
    }
}

fn reject_write<T>() -> Result<T, StorageError> {
    Err(StorageError::Rejected { reason: "the past is read-only".to_owned() })
}

#[async_trait]
#[outline::bodies]
impl Storage for FrozenStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        let stored = self
            .journal
            .keys
            .get(&self.full_key(key))
            .map(|it| read_stored(&self.journal, key, &it[0]));
        Ok(KeyState { stored: stored.transpose()?, revision: self.revision() })
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        let (revision, prefix) = (self.revision(), self.full_key(page.prefix));
        if ![Revision::NONE, revision].contains(&page.revision) {
            return Err(StorageError::Compacted { compacted: revision });
        }
        tokio::task::yield_now().await;
        let start = self.full_key(page.start.unwrap_or_default().max(page.prefix));
        let range =
            self.journal.keys.range(start..).take_while(|(key, _)| key.starts_with(&prefix));
        let count = range.clone().count();
        let items =
            range.take(if page.limit == 0 { count } else { page.limit }).map(|(key, versions)| {
                read_stored(
                    &self.journal,
                    &String::from_utf8_lossy(&key[self.prefix.len()..]),
                    &versions[0],
                )
            });
        let items = items.collect::<Result<Vec<_>, _>>()?;
        Ok(PageResponse { more: items.len() < count, items, count, revision })
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        if watch.revision <= self.revision() {
            return Err(StorageError::Compacted { compacted: self.revision() });
        }
        Ok(StorageWatch::new(futures::stream::pending().boxed(), || ()))
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        Ok(self.revision())
    }

    async fn create_if(
        &self,
        _: &str,
        _: Bytes,
        _: Option<Duration>,
        _: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        reject_write()
    }

    async fn replace(
        &self,
        _: &str,
        _: Revision,
        _: Bytes,
        _: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        reject_write()
    }

    async fn delete_if(&self, _: &str, _: Revision) -> Result<WriteOutcome, StorageError> {
        reject_write()
    }

    async fn compact(&self, _: Revision) -> Result<(), StorageError> {
        reject_write()
    }

    async fn compaction_round(&self, _: CompactionRound) -> Result<CompactionRound, StorageError> {
        reject_write()
    }
}
