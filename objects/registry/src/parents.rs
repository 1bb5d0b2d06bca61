//! Ties the creation of an object to its parents: its namespace and its definition.
//!
//! Invariant: an object is created only at a revision at which each parent in the same store has
//! the UID under which the request was admitted, and is not being deleted. A parent in another
//! store is read just before the write, which leaves a short gap.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api_base::status::Status;
use api_storage::storage::{KeyGuard, Revision, WriteOutcome};
use bytes::Bytes;
use schema::Value;
use tokio::time::Instant;

use super::admission::AdmissionAttributes;
use super::parent_object::ParentObject;
use super::served_resource::ServedResource;
use super::{Registry, errors, object};

/// The maximum number of attempts to create an object whose parents keep changing.
const ATTEMPTS_MAX: usize = 100;
/// The time after which no further attempt starts.
const ATTEMPTS_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const DEFINITION_TERMINATING: &str =
    "create not allowed while custom resource definition is terminating";

impl Registry {
    /// Creates the key of a new object, on condition that its parents are active.
    ///
    /// *Shape*: [`WriteOutcome::Changed`] always has the existing object.
    pub(super) async fn create_under_parents(
        &self,
        request: &AdmissionAttributes<'_>,
        key: &str,
        new: &Value,
        json: &Bytes,
    ) -> Result<WriteOutcome, Status> {
        let resource = &*request.target.resource;
        self.expect_write(resource, new, json);
        let bytes = object::escape_for_storage(resource.rule, json.clone());
        let storage = self.storage_of(resource);
        let deadline = Instant::now() + ATTEMPTS_TIMEOUT;
        for attempt in 0..ATTEMPTS_MAX {
            let guards = self.guard_parents(request, new, attempt > 0).await?;
            if attempt > 0 && Instant::now() >= deadline {
                break;
            }
            request.check_charge_deadline()?;
            match storage.create_if(key, bytes.clone(), self.ttl_of(resource), &guards).await {
                Ok(WriteOutcome::Changed { current: None, .. }) => {}
                Ok(outcome) => return Ok(outcome),
                Err(error) => return Err(errors::from_storage_error(resource, "create", &error)),
            }
        }
        Err(Status::too_many_requests("the object's namespace or definition keeps changing", 1))
    }

    /// Returns a guard for each parent in the object's store. Reads a parent if `must_read` is set,
    /// or if no guard can stand in for the read.
    async fn guard_parents(
        &self,
        request: &AdmissionAttributes<'_>,
        new: &Value,
        must_read: bool,
    ) -> Result<Vec<KeyGuard>, Status> {
        let child = &request.target.resource;
        let definition = child.custom.as_ref().map(|rules| &rules.definition);
        let mut guards = Vec::new();
        for parent in [request.required_namespace(), definition] {
            let Some(parent) = parent else { continue };
            let (group, version, plural) = parent.resource;
            let resource =
                self.resource(group, version, plural).ok_or_else(Status::no_such_path)?;
            let shares_store =
                Arc::ptr_eq(self.store_for(&resource.folder), self.store_for(&child.folder));
            let mut revision = Revision(parent.active_revision.load(Ordering::Relaxed));
            if must_read || !shares_store || revision == Revision::NONE {
                revision = Box::pin(self.confirm_parent(request, new, &resource, parent)).await?;
                parent.active_revision.store(revision.0, Ordering::Relaxed);
            }
            if shares_store {
                guards.push(KeyGuard { key: resource.key("", &parent.name), revision });
            }
        }
        Ok(guards)
    }

    /// Reads a parent from the store, and returns its revision.
    ///
    /// *Errors*: 404 if it is gone, 403 if it is being deleted, and 409 if it has another UID.
    async fn confirm_parent(
        &self,
        request: &AdmissionAttributes<'_>,
        new: &Value,
        resource: &ServedResource,
        parent: &ParentObject,
    ) -> Result<Revision, Status> {
        let (group, _, plural) = parent.resource;
        let found = self.get_latest(resource, "", &parent.name).await?;
        let found = found.ok_or_else(|| Status::not_found(group, plural, &parent.name))?;
        if object::is_deleting(&found.value) {
            return Err(match resource.rule.is_namespace {
                true => request.namespace_terminating(new),
                false => request.forbidden(new, DEFINITION_TERMINATING),
            });
        }
        if object::text(&found.value, "uid") != parent.uid() {
            let reason = "it was deleted and created again, and the request was admitted under \
                          its predecessor";
            return Err(Status::conflict(group, plural, &parent.name, reason));
        }
        Ok(found.revision)
    }
}
