//! The compare-and-swap behind every write: reads the current state of an object, and provides the
//! only way to change it.
//!
//! Invariants:
//! - A write names the revision that it is based on. If the object has a different revision,
//!   nothing is written and the caller retries with the current state.
//! - The first guess of the current state may come from the cache. A rejection based on that guess
//!   is final only after the storage has confirmed the guess.
//! - A write with an unknown outcome is an error. Nothing tries to find out what became of it.
//! - A write that changes nothing is skipped, unless the stored form is outdated or the storage or
//!   the kind requires the write.

use std::sync::Arc;

use api_base::status::Status;
use api_storage::cache::{ListQuery, Object};
use api_storage::storage::{Revision, StorageError, StoredValue, WriteOutcome};
use bytes::Bytes;
use schema::Value;

use super::served_resource::ServedResource;
use super::{Registry, errors, object};

/// The maximum number of attempts for a write that conflicts with concurrent writers.
const ATTEMPTS_MAX: usize = 1000;

/// The current state of a stored object.
#[derive(Debug, Clone)]
pub struct Current {
    /// The object in the stored version, without a `resourceVersion`.
    pub value: Value,
    /// The revision of the object's last write.
    pub revision: Revision,
    /// Whether the store holds an older form than `value`.
    pub(super) is_outdated: bool,
}

/// The state of a write in progress.
#[derive(Debug)]
pub struct PendingWrite<'a> {
    registry: &'a Registry,
    resource: &'a ServedResource,
    verb: &'static str,
    key: String,
    namespace: String,
    name: String,
    /// The current object, if it exists.
    pub current: Option<Arc<Current>>,
    /// Whether `current` was read from the storage rather than from the cache.
    fresh: bool,
    attempts: usize,
}

/// The outcome of one write attempt.
#[derive(Debug)]
pub enum Attempt {
    /// The object is stored at this revision, either by this write or because it was already in
    /// that state.
    Done(Revision),
    /// Another writer changed the object, so the write must be retried.
    Retry,
}

impl Registry {
    /// Starts a write, using the cached object as a first guess of the current state.
    pub async fn begin_write<'a>(
        &'a self,
        resource: &'a ServedResource,
        verb: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<PendingWrite<'a>, Status> {
        let mut write = PendingWrite {
            registry: self,
            resource,
            verb,
            key: resource.key(namespace, name),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            current: None,
            fresh: false,
            attempts: 0,
        };
        let cache = self.cache(resource);
        let cached = cache.peek(resource.namespaced().then_some(namespace), name);
        match cached.filter(|object| object.read_error().is_none()) {
            Some(object) => write.current = Some(Arc::new(to_current(&object)?)),
            None => write.reload().await?,
        }
        Ok(write)
    }

    /// Passes an object to the cache. Order: this precedes the write, because the watch can
    /// deliver the change before the store responds.
    pub(super) fn expect_write(&self, resource: &ServedResource, object: &Value, json: &Bytes) {
        if let Some(reader) = resource.slot.get().and_then(|cache| cache.shape().reader.as_ref()) {
            reader.expect_write(object, json);
        }
    }

    /// Decodes a stored value of a resource.
    pub fn read_stored(
        &self,
        resource: &ServedResource,
        stored: &StoredValue,
    ) -> Result<Current, Status> {
        let object = self
            .cache(resource)
            .read(stored)
            .map_err(|error| errors::from_cache_error(resource, "get", error))?;
        to_current(&object)
    }

    /// Reads the latest state of an object from the storage.
    pub async fn get_latest(
        &self,
        resource: &ServedResource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Current>, Status> {
        let got = self
            .storage_of(resource)
            .get(&resource.key(namespace, name))
            .await
            .map_err(|error| errors::from_storage_error(resource, "get", &error))?;
        got.stored.map(|stored| self.read_stored(resource, &stored)).transpose()
    }

    /// Lists the objects of a resource from the cache, in one namespace or in all namespaces.
    pub async fn list_cached(
        &self,
        resource: (&str, &str, &str),
        namespace: Option<&str>,
    ) -> Result<Vec<Value>, Status> {
        let (namespace, resource_version) = (namespace.map(str::to_owned), Some("0".to_owned()));
        self.list_values(
            resource,
            ListQuery { namespace, resource_version, ..ListQuery::default() },
        )
        .await
    }

    /// Lists the objects of a resource that match a query. The default query includes every write
    /// that the storage has acknowledged.
    ///
    /// *Errors*: the list fails, or it has an unreadable object that the query does not skip.
    pub async fn list_values(
        &self,
        (group, version, plural): (&str, &str, &str),
        query: ListQuery,
    ) -> Result<Vec<Value>, Status> {
        let Some(resource) = self.resource(group, version, plural) else { return Ok(Vec::new()) };
        let (cache, failed) =
            (self.cache(&resource), |error| errors::from_cache_error(&resource, "list", error));
        cache.ready().await.map_err(failed)?;
        let items = cache.list(query).await.map_err(failed)?.items;
        items.iter().map(|item| Ok(to_current(item)?.value)).collect()
    }

    /// Gets an object that another object refers to. Uses the cache, and falls back to the storage
    /// if the object is not cached.
    pub async fn get_referenced(
        &self,
        (group, version, plural): (&str, &str, &str),
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, Status> {
        let Some(resource) = self.resource(group, version, plural) else { return Ok(None) };
        match self.cache(&resource).peek(resource.namespaced().then_some(namespace), name) {
            Some(found) => {
                serde_json::from_slice(&found.json()).map(Some).map_err(Status::internal)
            }
            None => Ok(self.get_latest(&resource, namespace, name).await?.map(|found| found.value)),
        }
    }
}

fn to_current(object: &Object) -> Result<Current, Status> {
    let mut value: Value = serde_json::from_slice(&object.json()).map_err(Status::internal)?;
    object::metadata_mut(&mut value).remove("resourceVersion");
    Ok(Current { value, revision: object.revision(), is_outdated: object.is_outdated() })
}

impl PendingWrite<'_> {
    /// Reloads the current state from the storage.
    async fn reload(&mut self) -> Result<(), Status> {
        let newest = self.registry.get_latest(self.resource, &self.namespace, &self.name).await?;
        self.current = newest.map(Arc::new);
        self.fresh = true;
        Ok(())
    }

    /// Returns whether the current state was a stale guess from the cache, in which case a
    /// rejection based on it must be reconsidered. Reloads `current` from the storage to find out.
    pub async fn was_stale(&mut self) -> Result<bool, Status> {
        if self.fresh {
            return Ok(false);
        }
        let guess = self.current.as_ref().map(|current| current.revision);
        self.reload().await?;
        Ok(guess != self.current.as_ref().map(|current| current.revision))
    }

    /// Replaces the current object, which must exist except in a dry run. After a successful write,
    /// `current` still holds the previous state.
    pub async fn write(&mut self, object: &Value, dry_run: bool) -> Result<Attempt, Status> {
        self.write_json(object, object::to_json(object), dry_run).await
    }

    /// Does the same as [`Self::write`] for an object that is already serialized.
    pub(super) async fn write_json(
        &mut self,
        object: &Value,
        bytes: Bytes,
        dry_run: bool,
    ) -> Result<Attempt, Status> {
        if let Some(revision) = self.revision_if_same(object, &bytes).await? {
            // A cached state that equals the new object may be stale and hide a newer state.
            if self.was_stale().await? {
                return Ok(Attempt::Retry);
            }
            let is_due = self.is_write_due().await;
            if dry_run
                || !is_due
                    .map_err(|error| errors::from_storage_error(self.resource, self.verb, &error))?
            {
                return Ok(self.done_without_write(revision));
            }
        }
        if dry_run {
            if self.was_stale().await? {
                return Ok(Attempt::Retry);
            }
            let revision = self.current.as_ref().map_or(Revision::NONE, |c| c.revision);
            return Ok(self.done_without_write(revision));
        }
        let current = self.current.as_ref().expect("only a dry run creates an object here");
        let storage = self.registry.storage_of(self.resource);
        self.registry.expect_write(self.resource, object, &bytes);
        let bytes = super::object::escape_for_storage(self.resource.rule, bytes);
        let ttl = self.registry.ttl_of(self.resource);
        let written = storage.replace(&self.key, current.revision, bytes, ttl).await;
        self.handle_outcome(written)
    }

    /// Ends an attempt that sends no write, so that no compare-and-swap checks what it has read.
    fn done_without_write(&self, revision: Revision) -> Attempt {
        // Invariant: a result based on the cache is final only after a read from the storage.
        assert!(self.fresh, "the {} of {} rests on the cache", self.verb, self.key);
        let current = self.current.as_ref().map_or(Revision::NONE, |current| current.revision);
        assert_eq!(revision, current, "the {} of {} names a stale revision", self.verb, self.key);
        Attempt::Done(revision)
    }

    /// Returns the current revision if writing the object would change nothing.
    async fn revision_if_same(
        &self,
        object: &Value,
        bytes: &Bytes,
    ) -> Result<Option<Revision>, Status> {
        let Some(current) = &self.current else { return Ok(None) };
        if !current.is_outdated {
            return Ok((current.value == *object).then_some(current.revision));
        }
        // Decoding may undo the fields that a write sets, so only the stored bytes can show that
        // nothing changes.
        let got = self.registry.storage_of(self.resource).get(&self.key).await;
        let got =
            got.map_err(|error| errors::from_storage_error(self.resource, self.verb, &error))?;
        let same = got.stored.filter(|it| it.revision == current.revision && it.value == *bytes);
        Ok(same.map(|stored| stored.revision))
    }

    /// Returns whether the object must be written even though it is unchanged.
    async fn is_write_due(&self) -> Result<bool, StorageError> {
        let storage = self.registry.storage_of(self.resource);
        if self.resource.rule.writes_first_update
            && let Some(stored) = storage.get(&self.key).await?.stored
            && stored.revision == stored.create_revision
        {
            return Ok(true);
        }
        storage.is_stale(&self.key).await
    }

    /// Makes an object that was just written the current state for the next attempt.
    pub fn set_current(&mut self, object: Value, revision: Revision) {
        self.current = Some(Arc::new(Current { value: object, revision, is_outdated: false }));
        self.fresh = true;
    }

    /// Deletes the current object, provided that its revision is unchanged.
    pub(crate) async fn delete(&mut self, dry_run: bool) -> Result<Attempt, Status> {
        let Some(current) = &self.current else { return Ok(Attempt::Retry) };
        if dry_run {
            let revision = current.revision;
            let stale = self.was_stale().await?;
            return Ok(if stale { Attempt::Retry } else { self.done_without_write(revision) });
        }
        let written =
            self.registry.storage_of(self.resource).delete_if(&self.key, current.revision).await;
        self.handle_outcome(written)
    }

    /// Decides from the result of a storage write whether the request is done, must be retried or
    /// has failed.
    pub(super) fn handle_outcome(
        &mut self,
        written: Result<WriteOutcome, StorageError>,
    ) -> Result<Attempt, Status> {
        match written {
            Ok(WriteOutcome::Done { revision }) => Ok(Attempt::Done(revision)),
            Ok(WriteOutcome::Changed { current, .. }) => {
                self.attempts += 1;
                if self.attempts >= ATTEMPTS_MAX {
                    return Err(Status::too_many_requests("too many writers of one object", 1));
                }
                self.fresh = true;
                let read = current.map(|stored| self.registry.read_stored(self.resource, &stored));
                self.current = read.transpose()?.map(Arc::new);
                Ok(Attempt::Retry)
            }
            Err(error) => Err(errors::from_storage_error(self.resource, self.verb, &error)),
        }
    }
}
