//! A view of the store in which every object of a custom resource has one particular version.
//!
//! Each version in use has its own cache on top of such a storage. Request handlers, selectors and
//! watches therefore do not deal with conversion, and each change is converted once for all
//! readers.
//!
//! Invariant: a failed conversion writes nothing and does not make a watch skip a change.

use std::sync::Arc;
use std::time::Duration;

use api_storage::storage::{
    ChangeBatch, CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, WatchFrom, WriteOutcome,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use schema::Value;

use super::CustomRules;

/// The maximum total size of the objects converted in one call, unless a single object is larger.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// A storage that converts custom objects between their stored version and one served version.
#[derive(Clone)]
pub(crate) struct VersionStorage {
    pub(crate) inner: Arc<dyn Storage>,
    pub(crate) rules: Arc<CustomRules>,
}

impl VersionStorage {
    /// Converts stored values in place, in batches. Values that are not JSON or have an unknown
    /// version are left unchanged, and the cache reports them.
    async fn decode(&self, mut values: Vec<&mut Bytes>) -> Result<(), StorageError> {
        let CustomRules { versions, api_version, .. } = &*self.rules;
        while !values.is_empty() {
            let mut bytes = 0;
            let too_much = values.iter().position(|value| {
                bytes += value.len();
                bytes > BATCH_BYTES_MAX
            });
            let rest = values.split_off(too_much.unwrap_or(values.len()).max(1));
            let known = |object: &Value| versions.check_known(object).is_ok();
            let objects = values.iter().map(|value| Some(parse(value)).filter(known));
            let mut objects: Vec<Value> = objects.map(Option::unwrap_or_default).collect();
            versions.decode(&mut objects, api_version).await?;
            for (value, object) in values.into_iter().zip(objects) {
                if object.is_object() {
                    *value = object.to_string().into();
                }
            }
            values = rest;
        }
        Ok(())
    }

    async fn decode_written(
        &self,
        mut written: WriteOutcome,
    ) -> Result<WriteOutcome, StorageError> {
        if let WriteOutcome::Changed { current: Some(current), .. } = &mut written {
            self.decode(vec![&mut current.value]).await?;
        }
        Ok(written)
    }

    async fn decode_batch(
        self,
        batch: Result<ChangeBatch, StorageError>,
    ) -> Result<ChangeBatch, StorageError> {
        let mut batch = batch?;
        let values = batch.changes.iter_mut().map(|change| &mut change.value).collect();
        self.decode(values).await?;
        Ok(batch)
    }

    async fn encode(&self, value: Bytes) -> Result<Bytes, StorageError> {
        if self.rules.is_stored() {
            return Ok(value);
        }
        let (versions, mut object) = (&self.rules.versions, [parse(&value)]);
        versions.convert(&mut object, &versions.stored).await?;
        Ok(object[0].to_string().into())
    }
}

fn parse(value: &[u8]) -> Value {
    serde_json::from_slice(value).unwrap_or_default()
}

#[async_trait]
#[outline::bodies]
impl Storage for VersionStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        let mut got = self.inner.get(key).await?;
        if let Some(stored) = &mut got.stored {
            let revision = stored.revision;
            // Compat: use kube-apiserver's message, although the stored object is intact.
            self.decode(vec![&mut stored.value]).await.map_err(|reason| {
                StorageError::Conversion(format!(
                    "StorageError: corrupt object, Code: 7, Key: {key}, ResourceVersion: 0, \
                     AdditionalErrorMsg: object not decodable revision={revision}: {reason}"
                ))
            })?;
        }
        Ok(got)
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        let mut response = self.inner.page(page).await?;
        let values = response.items.iter_mut().map(|stored| &mut stored.value).collect();
        self.decode(values).await?;
        Ok(response)
    }

    async fn key_revisions(
        &self,
        prefix: &str,
        revision: Revision,
    ) -> Result<Vec<(String, Revision)>, StorageError> {
        self.inner.key_revisions(prefix, revision).await
    }

    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        let value = self.encode(value).await?;
        self.decode_written(self.inner.create_if(key, value, ttl, guards).await?).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        let value = self.encode(value).await?;
        // The changed fields may not exist in the stored version, in which case the write is a
        // no-op.
        if !self.rules.is_stored()
            && let Some(stored) = self.inner.get(key).await?.stored
            && (stored.revision, &stored.value) == (expected, &value)
            && !self.inner.is_stale(key).await?
        {
            return Ok(WriteOutcome::Done { revision: expected });
        }
        self.decode_written(self.inner.replace(key, expected, value, ttl).await?).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        self.decode_written(self.inner.delete_if(key, expected).await?).await
    }

    /// Returns whether the object must be rewritten even by an update without changes, to migrate
    /// it to the current storage version and schema.
    async fn is_stale(&self, key: &str) -> Result<bool, StorageError> {
        let Some(stored) = self.inner.get(key).await?.stored else { return Ok(false) };
        let (versions, stored) = (&self.rules.versions, parse(&stored.value));
        let mut read = stored.clone();
        versions.prune_and_default(&mut read);
        let is_outdated = stored["apiVersion"] != versions.stored || read != stored;
        Ok(is_outdated || self.inner.is_stale(key).await?)
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        let watching = self.inner.watch(watch).await?;
        let tells_progress = watching.reports_progress();
        let (batches, request_progress) = watching.into_parts();
        let storage = self.clone();
        let batches = batches.then(move |batch| storage.clone().decode_batch(batch));
        let watching = StorageWatch::new(batches.boxed(), request_progress);
        Ok(if tells_progress { watching } else { watching.without_progress() })
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        self.inner.current_revision().await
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
