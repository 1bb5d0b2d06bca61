//! A storage wrapper that encrypts values.
//!
//! Must not know: the underlying storage, or where the encryption rules come from.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;

use super::configuration::EncryptionConfiguration;
use super::rules::{DecryptError, DecryptedValue, GroupResource};
use crate::storage::{
    ChangeBatch, CompactionRound, KeyGuard, KeyState, PageRequest, PageResponse, Revision, Storage,
    StorageError, StorageWatch, StoredValue, WatchFrom, WriteOutcome,
};

/// The interval at which the configuration file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maps a key prefix to its resource, for resources whose prefix does not reveal the group and
/// name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreFolder {
    /// The key prefix, such as `/minions/`.
    pub folder: String,
    /// The API group in which the objects are stored. Empty for the core group.
    pub group: String,
    /// The plural name of the resource.
    pub resource: String,
}

/// A storage that encrypts values on write and decrypts them on read. Clones share the encryption
/// rules.
#[derive(Clone)]
pub struct EncryptedStorage {
    inner: Arc<dyn Storage>,
    encryptor: ValueEncryptor,
}

/// The encryption rules and key layout that are needed to encrypt and decrypt the values of a
/// store.
#[derive(Clone)]
struct ValueEncryptor {
    /// The prefix of all keys in the store, such as `/registry`. Encryption binds a value to its
    /// full key, including this prefix.
    prefix: String,
    folders: Arc<Vec<StoreFolder>>,
    rules: Arc<ArcSwap<EncryptionConfiguration>>,
}

impl std::fmt::Debug for EncryptedStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EncryptedStorage")
            .field("prefix", &self.encryptor.prefix)
            .finish_non_exhaustive()
    }
}

impl ValueEncryptor {
    /// Returns the resource that a key belongs to. Custom resources are stored under their group
    /// and name, and all other resources are listed in `folders`.
    fn resource(&self, key: &str) -> GroupResource {
        if let Some(known) = self.folders.iter().find(|it| key.starts_with(&it.folder)) {
            return GroupResource { group: known.group.clone(), resource: known.resource.clone() };
        }
        let mut parts = key.trim_start_matches('/').split('/');
        let (first, second) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        match first.contains('.') {
            true => GroupResource { group: first.to_owned(), resource: second.to_owned() },
            false => GroupResource { group: String::new(), resource: first.to_owned() },
        }
    }

    fn path(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    fn seal(&self, key: &str, value: Bytes) -> Result<Bytes, StorageError> {
        let sealed = self.rules.load().rules.seal(&self.resource(key), &value, &self.path(key));
        let sealed = sealed.map_err(|error| StorageError::NoKey { reason: error.to_string() })?;
        Ok(sealed.map_or(value, Bytes::from))
    }

    async fn try_open(&self, key: &str, value: &[u8]) -> Result<DecryptedValue, DecryptError> {
        self.rules.load_full().rules.open(&self.resource(key), value, &self.path(key)).await
    }

    /// Decrypts a value in place, and returns whether the value is stale.
    async fn open(&self, key: &str, value: &mut Bytes) -> Result<bool, StorageError> {
        let opened = self.try_open(key, value).await;
        let opened = opened.map_err(|reason| {
            StorageError::Unreadable(vec![(key.to_owned(), reason.to_string())])
        })?;
        *value = opened.value.into();
        Ok(opened.is_stale)
    }

    /// Decrypts one value of a batch in place. A failure must not hide the other values, so the
    /// value is marked as undecryptable instead.
    async fn open_or_mark(&self, key: &str, value: &mut Bytes) {
        *value = match self.try_open(key, value).await {
            Ok(opened) => opened.value.into(),
            Err(reason) => StoredValue::undecryptable(&reason.to_string()),
        };
    }

    async fn open_written(&self, mut written: WriteOutcome) -> Result<WriteOutcome, StorageError> {
        if let WriteOutcome::Changed { current: Some(current), .. } = &mut written {
            self.open(&current.key, &mut current.value).await?;
        }
        Ok(written)
    }

    async fn open_batch(
        self,
        batch: Result<ChangeBatch, StorageError>,
    ) -> Result<ChangeBatch, StorageError> {
        let mut batch = batch?;
        for change in &mut batch.changes {
            if !change.value.is_empty() {
                self.open_or_mark(&change.key, &mut change.value).await;
            }
        }
        Ok(batch)
    }
}

impl EncryptedStorage {
    /// Wraps a storage whose keys start with `prefix` in the store.
    #[must_use]
    pub fn new(
        inner: Arc<dyn Storage>,
        prefix: &str,
        folders: Vec<StoreFolder>,
        configuration: EncryptionConfiguration,
    ) -> Self {
        let path = prefix.trim_matches('/');
        let encryptor = ValueEncryptor {
            prefix: if path.is_empty() { String::new() } else { format!("/{path}") },
            folders: Arc::new(folders),
            rules: Arc::new(ArcSwap::from_pointee(configuration)),
        };
        EncryptedStorage { inner, encryptor }
    }

    /// Wraps another storage, which shares the encryption rules of this one.
    #[must_use]
    pub fn wrap_another(&self, inner: Arc<dyn Storage>) -> Self {
        EncryptedStorage { inner, encryptor: self.encryptor.clone() }
    }

    /// Decrypts a value that was read elsewhere, or marks it as undecryptable.
    pub async fn decrypt(&self, stored: &mut StoredValue) {
        self.encryptor.open_or_mark(&stored.key, &mut stored.value).await;
    }

    /// Connects to the configured KMS plugins, and returns whether there are any. A plugin that
    /// does not respond is retried in the background.
    pub async fn start(&self) -> bool {
        let configuration = self.encryptor.rules.load_full();
        configuration.rules.start().await;
        !configuration.rules.plugins.is_empty()
    }

    /// Returns the combined errors of all unhealthy KMS plugins, if any.
    pub fn plugin_health_error(&self) -> Option<String> {
        self.encryptor.rules.load().rules.health_error()
    }

    /// Replaces the encryption configuration.
    pub fn set_configuration(&self, configuration: EncryptionConfiguration) {
        self.encryptor.rules.store(Arc::new(configuration));
    }

    /// Reloads the configuration file whenever it changes. An invalid file is ignored, and a file
    /// with KMS plugins takes effect once those plugins are healthy.
    pub async fn follow(self, path: PathBuf) {
        let mut known = self.encryptor.rules.load().text.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Ok(text) = tokio::fs::read_to_string(&path).await else { continue };
            if text == known {
                continue;
            }
            let path = path.display();
            match EncryptionConfiguration::parse(&text) {
                Ok(configuration) => {
                    configuration.rules.start().await;
                    if let Some(error) = configuration.rules.health_error() {
                        tracing::error!(%path, error, "the new encryption configuration cannot be used yet");
                        continue;
                    }
                    self.set_configuration(configuration);
                    tracing::info!(%path, "the encryption configuration changed");
                }
                Err(error) => {
                    let error = error.to_string();
                    tracing::error!(%path, error, "the new encryption configuration is not valid");
                }
            }
            known = text;
        }
    }
}

#[async_trait]
#[outline::bodies]
impl Storage for EncryptedStorage {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        let mut got = self.inner.get(key).await?;
        if let Some(stored) = &mut got.stored {
            self.encryptor.open(key, &mut stored.value).await?;
        }
        Ok(got)
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        let mut response = self.inner.page(page).await?;
        for stored in &mut response.items {
            self.encryptor.open_or_mark(&stored.key, &mut stored.value).await;
        }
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
        let written =
            self.inner.create_if(key, self.encryptor.seal(key, value)?, ttl, guards).await?;
        self.encryptor.open_written(written).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        let written =
            self.inner.replace(key, expected, self.encryptor.seal(key, value)?, ttl).await?;
        self.encryptor.open_written(written).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        self.encryptor.open_written(self.inner.delete_if(key, expected).await?).await
    }

    async fn is_stale(&self, key: &str) -> Result<bool, StorageError> {
        let Some(mut stored) = self.inner.get(key).await?.stored else { return Ok(false) };
        self.encryptor.open(key, &mut stored.value).await
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        let watching = self.inner.watch(watch).await?;
        let tells_progress = watching.reports_progress();
        let (batches, request_progress) = watching.into_parts();
        let encryptor = self.encryptor.clone();
        let opened = batches.then(move |batch| encryptor.clone().open_batch(batch));
        let watching = StorageWatch::new(opened.boxed(), request_progress);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStorage;
    use crate::storage::suite;

    fn configuration(providers: &str) -> EncryptionConfiguration {
        let text = format!(
            "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: \
             [{{resources: ['*.*'], providers: [{providers}]}}]}}"
        );
        EncryptionConfiguration::parse(&text).expect("valid")
    }

    const OLD: &str = "{aesgcm: {keys: [{name: old, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}";
    const NEW: &str = "{secretbox: {keys: [{name: new, secret: \
                       MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}";

    fn over(inner: &MemoryStorage, providers: &str) -> EncryptedStorage {
        let inner = Arc::new(inner.clone());
        EncryptedStorage::new(inner, "registry/", Vec::new(), configuration(providers))
    }

    #[tokio::test]
    async fn encrypted_storage_passes_the_storage_suite() {
        let storage = over(&MemoryStorage::new(), OLD);
        suite::run(Arc::new(storage)).await;
    }

    #[tokio::test]
    async fn values_are_stored_encrypted_and_become_stale_after_key_rotation() {
        let (inner, key) = (MemoryStorage::new(), "/secrets/a/b");
        let storage = over(&inner, OLD);
        let value = Bytes::from_static(b"{\"password\":1}");
        storage.create(key, value.clone(), None).await.expect("written");
        let raw = || async { inner.get(key).await.expect("read").stored.expect("there").value };
        assert!(raw().await.starts_with(b"k8s:enc:aesgcm:v1:old:"));
        assert!(!storage.is_stale(key).await.expect("read"));
        storage.set_configuration(configuration(&format!("{NEW}, {OLD}")));
        let stored = storage.get(key).await.expect("read").stored.expect("there");
        assert_eq!(stored.value, value);
        assert!(storage.is_stale(key).await.expect("read"));
        storage.replace(key, stored.revision, value, None).await.expect("written");
        assert!(raw().await.starts_with(b"k8s:enc:secretbox:v1:new:"));
        storage.set_configuration(configuration(OLD));
        let unreadable = vec![(key.to_owned(), "no matching prefix found".to_owned())];
        assert_eq!(storage.get(key).await.err(), Some(StorageError::Unreadable(unreadable)));
    }
}
