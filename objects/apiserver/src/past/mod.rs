//! The past of the cluster, read from the store's backup archive: `history` lists changes,
//! `undelete` brings objects back, `frozen` is a storage at one time, and `fork` copies a cluster.
//!
//! Invariant: a user learns of a past object only with today's right to read it, and with the right
//! to list `history.past.engram.dev` in its namespace. Must not know: HTTP.

mod access;
mod diff;
mod fork;
mod frozen;
pub(crate) mod history;
pub(crate) mod keys;
pub(crate) mod undelete;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_base::status::Status;
use api_storage::encryption::EncryptedStorage;
use api_storage::storage::Storage;
use archive::{
    Archive, ArchiveError, ArchiveUrl, Journal, JournalQuery, KeyVersion, PrivateKeys, Target,
};
use registry::{Registry, RequestContext, ServedResource};
use schema::Value;
use tokio::sync::Mutex;

use crate::audit::ParentRequest;
pub(crate) use access::require_past;
pub use fork::{ForkReport, copy_cluster, isolate_fork};
use frozen::FrozenStorage;
use keys::{KeyLayout, ObjectKey};

/// The API group of the requests and rights that concern the past.
pub(crate) const GROUP: &str = "past.engram.dev";
/// It is shorter than the default timeout of a request.
const SCAN_TIMEOUT: Duration = Duration::from_secs(50);

/// The archive from which an API server reads the past.
#[derive(Clone)]
pub struct PastSource {
    url: ArchiveUrl,
    keys: PrivateKeys,
    scratch: PathBuf,
    prefix: String,
    encryption: Option<EncryptedStorage>,
    /// Lets one scan of the archive run at a time.
    scanning: Arc<Mutex<()>>,
}

impl std::fmt::Debug for PastSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PastSource({})", self.url)
    }
}

impl PastSource {
    /// Describes an archive, which need not exist yet. `scratch` is a folder for temporary files.
    pub fn new(url: ArchiveUrl, keys: PrivateKeys, scratch: PathBuf) -> Self {
        Self {
            url,
            keys,
            scratch,
            prefix: "/registry".to_owned(),
            encryption: None,
            scanning: Arc::default(),
        }
    }

    /// Sets the `--etcd-prefix` and the encryption at rest with which objects are stored.
    pub fn set_storage(&mut self, prefix: &str, encryption: Option<EncryptedStorage>) {
        self.prefix = format!("/{}", prefix.trim_matches('/')).trim_end_matches('/').to_owned();
        self.encryption = encryption;
    }

    /// Returns the objects as they were at a point, and notes on what the archive lacks.
    pub(crate) async fn freeze(
        &self,
        live: &Registry,
        at: Target,
    ) -> Result<(Arc<dyn Storage>, Vec<String>), Status> {
        let journal = self.scan(live, None, at, |_| true).await?;
        let notes = journal.notes.clone();
        let frozen = Arc::new(FrozenStorage { journal, prefix: self.prefix.clone() });
        Ok(match &self.encryption {
            Some(encryption) => (Arc::new(encryption.wrap_another(frozen)), notes),
            None => (frozen, notes),
        })
    }

    async fn scan(
        &self,
        live: &Registry,
        since_ms: Option<i64>,
        until: Target,
        wants: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Journal, Status> {
        let live_revision =
            live.storage().current_revision().await.map_err(Status::unavailable)?.0.cast_signed();
        let (source, turn) = (self.clone(), Arc::clone(&self.scanning).lock_owned().await);
        let scan = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let wants = &|key: &[u8]| relative_key(&source.prefix, key).is_some_and(&wants);
            let query = JournalQuery {
                since_ms,
                until,
                timeline: None,
                live_revision,
                wants,
                timeout: SCAN_TIMEOUT,
            };
            Archive::open(&source.url, source.keys, source.scratch)?.journal(&query)
        });
        scan.await.map_err(Status::internal)?.map_err(|error| match error {
            ArchiveError::Invalid(message) => Status::bad_request(message),
            error => Status::unavailable(error),
        })
    }
}

fn relative_key<'a>(prefix: &str, key: &'a [u8]) -> Option<&'a str> {
    str::from_utf8(key).ok()?.strip_prefix(prefix).filter(|key| key.starts_with('/'))
}

/// One user's access to the past, for one request.
pub(crate) struct PastReader<'a> {
    pub(crate) source: &'a PastSource,
    pub(crate) registry: &'a Registry,
    pub(crate) context: RequestContext,
    pub(crate) layout: Arc<KeyLayout>,
    /// It is `None` if the server has no audit log.
    pub(crate) audit: Option<&'a ParentRequest>,
}

impl PastReader<'_> {
    /// Collects the versions of the selected objects.
    async fn scan(
        &self,
        since_ms: i64,
        until: Target,
        wants: impl Fn(&ObjectKey<'_>) -> bool + Send + 'static,
    ) -> Result<Journal, Status> {
        let layout = Arc::clone(&self.layout);
        let wants = move |key: &str| layout.parse(key).is_some_and(|key| wants(&key));
        self.source.scan(self.registry, Some(since_ms), until, wants).await
    }

    fn list<'a>(&'a self, journal: &'a Journal) -> Vec<(ObjectKey<'a>, &'a [KeyVersion])> {
        let parse = |key| self.layout.parse(relative_key(&self.source.prefix, key)?);
        journal
            .keys
            .iter()
            .filter_map(|(key, versions)| Some((parse(key)?, &versions[..])))
            .collect()
    }

    fn find_served(&self, key: &ObjectKey<'_>, preferred: &str) -> Option<Arc<ServedResource>> {
        let catalogue = self.registry.catalogue();
        let all = catalogue.resources().iter();
        all.filter(|it| (it.group(), it.plural()) == (key.group, key.plural))
            .max_by_key(|it| (it.facts.version.as_str() == preferred, it.is_stored_version()))
            .cloned()
    }

    /// Decodes a version. A deletion is null, and a custom object has the version that was stored.
    async fn decode(
        &self,
        journal: &Journal,
        key: &ObjectKey<'_>,
        version: &KeyVersion,
    ) -> Result<Value, Status> {
        if version.is_deletion() {
            return Ok(Value::Null);
        }
        tokio::task::yield_now().await;
        let mut stored =
            frozen::read_stored(journal, key.key, version).map_err(Status::internal)?;
        if let Some(encryption) = &self.source.encryption {
            encryption.decrypt(&mut stored).await;
        }
        if let Some(fault) = stored.decryption_fault() {
            return Err(Status::unknown(format!("it cannot be decrypted: {fault}")));
        }
        match key.built_in {
            Some(resource) => Ok(self.registry.read_stored(resource, &stored)?.value),
            None => {
                serde_json::from_slice(&stored.value).map(Value::Object).map_err(Status::internal)
            }
        }
    }
}
