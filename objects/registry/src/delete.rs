//! Deletes objects and collections. A deletion lets the kind decide how to delete
//! ([`super::deletion`]), runs admission, writes the result, and releases the object's allocations.
//!
//! Invariant: the response is the object if the object still exists, and otherwise a `Status` with
//! the object's UID.

use std::sync::Arc;

use api_base::status::{Details, Reason, Status, success};
use api_storage::cache::ListPage;
use api_storage::storage::Revision;
use schema::Value;

use super::admission::{AdmissionAttributes, AdmissionChain, AdmissionOperation};
use super::deletion::DeletionStep;
use super::options::{DeleteOptions, ListOptions};
use super::request::{RequestContext, Target, VerbResponse};
use super::rules::Grace;
use super::served_resource::ServedResource;
use super::state::{Attempt, Current, PendingWrite};
use super::{Registry, object};

/// Marks the audit event of a request to delete an object that cannot be read.
const UNSAFE_DELETE_ANNOTATION: &str = "apiserver.k8s.io/unsafe-delete-ignore-read-error";

/// The state of a deletion in progress.
struct PendingDeletion<'a> {
    context: &'a RequestContext,
    target: &'a Target,
    options: DeleteOptions,
    write: PendingWrite<'a>,
    /// The UID with which the object was listed, if the request deletes a collection.
    listed_uid: Option<&'a str>,
    /// The object as this request marked it for deletion, if the removal is to follow immediately.
    own_mark: Option<Arc<Current>>,
}

impl Registry {
    /// Deletes an object, even if its stored value cannot be read.
    pub async fn delete_object(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<VerbResponse, Status> {
        if let Some(annotations) =
            context.annotations.as_ref().filter(|_| options.ignore_read_errors)
        {
            annotations.add(UNSAFE_DELETE_ANNOTATION.to_owned(), String::new());
        }
        match self.delete_readable(context, target, options, None).await {
            Err(failure) if failure.reason == Reason::InternalError => {
                Box::pin(self.delete_unreadable(context, target, options)).await?.ok_or(failure)
            }
            outcome => outcome,
        }
    }

    /// Deletes an object or marks it for deletion. Retries until the change is stored or rejected,
    /// or the outcome of a write is unknown.
    async fn delete_readable(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        listed_uid: Option<&str>,
    ) -> Result<VerbResponse, Status> {
        target.check_namespace()?;
        let mut write =
            self.begin_write(&target.resource, "delete", &target.namespace, &target.name).await?;
        // The client means a damaged object, and this object is intact or has been repaired.
        if options.ignore_read_errors {
            write.was_stale().await?;
            let resource = &target.resource;
            let reason =
                "unsafe deletion is not allowed because the object is decodable from storage";
            return Err(match write.current {
                Some(_) => super::errors::storage_conflict(target, reason),
                None => Status::not_found(resource.group(), resource.plural(), &target.name),
            });
        }
        let mut options = options.clone();
        // Compat: a slow request must not go on to delete a successor with all its contents.
        if target.resource.rule.is_parent
            && listed_uid.is_none()
            && options.preconditions.uid.is_none()
        {
            write.was_stale().await?;
            options.preconditions.uid =
                write.current.as_ref().map(|it| object::text(&it.value, "uid").to_owned());
        }
        let mut deleting =
            PendingDeletion { context, target, options, write, listed_uid, own_mark: None };
        loop {
            match self.attempt_deletion(&mut deleting).await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => {}
                Err(error) if error.reason == Reason::OutcomeUnknown => return Err(error),
                // The mark has taken effect, so a repeated request could delete a successor.
                Err(error) if deleting.own_mark.is_some() => {
                    return Err(error.without_retry_delay());
                }
                Err(error) => {
                    if !deleting.write.was_stale().await? {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Returns a warning if the deletion relies on a surprising default propagation policy. The
    /// warning is sent even if the deletion fails.
    #[must_use]
    pub fn delete_warning(&self, target: &Target, options: &DeleteOptions) -> Option<&'static str> {
        let has_policy = options.orphan_dependents.is_some() || options.propagation.is_some();
        target.resource.rule.delete_warning.filter(|_| !has_policy)
    }

    /// Makes one attempt to delete the current object. Returns the response, or `None` if another
    /// attempt is needed.
    async fn attempt_deletion(
        &self,
        deleting: &mut PendingDeletion<'_>,
    ) -> Result<Option<VerbResponse>, Status> {
        let PendingDeletion { context, target, options, write, listed_uid, own_mark } = deleting;
        let resource = &*target.resource;
        // A kubelet that sees the deletion timestamp may remove the pod first, and a new pod may
        // reuse the name.
        let uid = write.current.as_ref().map(|current| object::text(&current.value, "uid"));
        if let Some(mark) = own_mark.take_if(|it| uid != Some(object::text(&it.value, "uid"))) {
            return self
                .deletion_response(resource, mark.value.clone(), mark.revision, true, options)
                .map(Some);
        }
        let is_meant = listed_uid.is_none() || *listed_uid == uid;
        let Some(current) = write.current.clone().filter(|_| is_meant) else {
            return Err(Status::not_found(resource.group(), resource.plural(), &target.name));
        };
        let step =
            (resource.hooks.deletion)(resource, options, &current, self.seams().clock.now())?;
        self.admit_deletion(context, target, &current, &step, options.dry_run).await?;
        match step {
            DeletionStep::Pending => {
                if write.was_stale().await? {
                    return Ok(None);
                }
                let last = current.value.clone();
                self.deletion_response(resource, last, current.revision, false, options).map(Some)
            }
            DeletionStep::Mark(marked) => {
                let done = write.write(&marked, options.dry_run).await?;
                let Attempt::Done(revision) = done else { return Ok(None) };
                let bytes = self.response_bytes(resource, *marked, revision)?;
                Ok(Some(VerbResponse::object(bytes).with_code(response_code(false, options))))
            }
            DeletionStep::MarkAndRemove(marked) if options.dry_run => {
                let bytes = self.response_bytes(resource, *marked, current.revision)?;
                Ok(Some(VerbResponse::object(bytes)))
            }
            // Order: watchers see the deletion timestamp before the removal, as they would with a
            // longer grace period.
            DeletionStep::MarkAndRemove(marked) => {
                let done = write.write(&marked, false).await?;
                if let Attempt::Done(revision) = done {
                    write.set_current(*marked, revision);
                    own_mark.clone_from(&write.current);
                    if let Some(precondition) = &mut options.preconditions.resource_version {
                        *precondition = revision.to_string();
                    }
                }
                Ok(None)
            }
            DeletionStep::Remove(last) => {
                let done = write.delete(options.dry_run).await?;
                let Attempt::Done(revision) = done else { return Ok(None) };
                if !options.dry_run {
                    resource.behaviour.release(self, &last, None).await;
                }
                self.deletion_response(resource, *last, revision, true, options).map(Some)
            }
        }
    }

    /// Runs both phases of admission for a deletion.
    async fn admit_deletion(
        &self,
        context: &RequestContext,
        target: &Target,
        current: &Current,
        step: &DeletionStep,
        dry_run: bool,
    ) -> Result<(), Status> {
        let operation = AdmissionOperation::Delete;
        let request =
            AdmissionAttributes::new(context, target, operation, Some(&current.value), dry_run);
        if AdmissionChain::new(self, self.plugins(), request).is_empty() {
            return Ok(());
        }
        let mut old = current.value.clone();
        object::set(&mut old, "resourceVersion", current.revision.to_string().into());
        let mut context = context.clone();
        // Compat: webhooks and policies do not see a deletion that changes nothing. The built-in
        // plugins still run, because the response contains the object.
        context.is_admitted |= matches!(step, DeletionStep::Pending);
        // Compat: admission sees the effective grace period as if the client had requested it.
        if let (Grace::Pod, Some(marked)) = (target.resource.rule.grace, step.marked()) {
            let seconds = object::integer(marked, "deletionGracePeriodSeconds").unwrap_or(0);
            Arc::make_mut(&mut context.options)["gracePeriodSeconds"] = seconds.into();
        }
        let request = AdmissionAttributes::new(&context, target, operation, Some(&old), dry_run);
        self.admit_unstored(request, &mut Value::Null).await
    }

    /// Builds the response for an object that has been removed or is already being deleted.
    fn deletion_response(
        &self,
        resource: &ServedResource,
        last: Value,
        revision: Revision,
        gone: bool,
        options: &DeleteOptions,
    ) -> Result<VerbResponse, Status> {
        let code = response_code(gone, options);
        if resource.rule.returns_deleted {
            return Ok(VerbResponse::object(self.response_bytes(resource, last, revision)?)
                .with_code(code));
        }
        let details = Details {
            name: object::text(&last, "name").to_owned(),
            group: resource.group().to_owned(),
            kind: resource.plural().to_owned(),
            uid: object::text(&last, "uid").to_owned(),
            ..Details::default()
        };
        Ok(VerbResponse::status(code, success(None, Some(&details))))
    }

    pub(crate) async fn delete_all(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        list: &ListOptions,
    ) -> Result<ListPage, Status> {
        options.check_for_collection()?;
        let listed = self.list(context, target, list).await?;
        let context = &RequestContext { omits_name: true, ..context.clone() };
        let mut has_deleted = false;
        // Compat: the objects are deleted sequentially, in list order.
        for item in &listed.items {
            // Compat: if the request has an empty namespace, each listed object is looked up in
            // that empty namespace.
            let namespace = item.namespace().filter(|_| !target.lacks_namespace());
            let item_target = Target {
                resource: target.resource.clone(),
                namespace: namespace.unwrap_or_default().to_owned(),
                name: item.name().to_owned(),
                subresource: None,
            };
            match self.delete_readable(context, &item_target, options, Some(item.uid())).await {
                Ok(_) => has_deleted = true,
                Err(error) if error.reason == Reason::NotFound => {}
                // A repeated request would also delete the successors of the deleted objects.
                Err(error) if has_deleted => return Err(error.without_retry_delay()),
                Err(error) => return Err(error),
            }
            // Yield explicitly, because a dry run might never wait for the store.
            tokio::task::yield_now().await;
        }
        Ok(listed)
    }
}

/// Returns the status code of the response. Compat: 202 is used only if the object still exists and
/// the legacy field `orphanDependents` is false.
fn response_code(gone: bool, options: &DeleteOptions) -> u16 {
    if !gone && options.orphan_dependents == Some(false) { 202 } else { 200 }
}
