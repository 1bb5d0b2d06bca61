//! Deletes objects and collections. A deletion calls the admission plugins, lets the kind decide
//! how to delete ([`super::deletion`]), lets the plugins validate that decision, writes the result,
//! and releases the object's reservations.
//!
//! Invariant: the response is the object if the object still exists, and otherwise a `Status` with
//! the object's UID.

use std::sync::Arc;

use schema::Value;

use super::deletion::DeletionStep;
use super::object;
use super::options::{DeleteOptions, ListOptions};
use super::plugin::Admission;
use super::request::{RequestContext, Target, VerbAnswer};
use super::rules::Grace;
use super::served_resource::ServedResource;
use super::serving::Registry;
use super::state::{Attempt, Current, PendingWrite};
use crate::cache::ListPage;
use crate::status::{Details, Reason, Status, success};
use crate::storage::Revision;

/// The state of a deletion in progress.
struct PendingDeletion<'a> {
    context: &'a RequestContext,
    target: &'a Target,
    options: DeleteOptions,
    writing: PendingWrite<'a>,
    /// The object as this request marked it for deletion, if the removal is to follow immediately.
    own_mark: Option<Arc<Current>>,
}

impl Registry {
    /// Deletes an object, even if its stored value cannot be read.
    pub(crate) async fn delete_object(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<VerbAnswer, Status> {
        match self.delete_readable(context, target, options).await {
            Err(failure) if failure.reason == Reason::InternalError => {
                Box::pin(self.delete_unreadable(context, target, options)).await?.ok_or(failure)
            }
            outcome => outcome,
        }
    }

    /// Deletes an object or marks it for deletion. Retries until the change is stored, is rejected,
    /// or turns out to be done already.
    async fn delete_readable(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<VerbAnswer, Status> {
        target.check_namespace()?;
        self.check_plugins(Admission { context, target, new: None, old: None }).await?;
        let writing =
            self.writing(&target.resource, "delete", &target.namespace, &target.name).await?;
        let options = options.clone();
        let mut deleting = PendingDeletion { context, target, options, writing, own_mark: None };
        loop {
            match self.attempt_deletion(&mut deleting).await {
                Ok(Some(answer)) => return Ok(answer),
                Ok(None) => {}
                Err(refusal) => {
                    if !deleting.writing.was_stale().await? {
                        return Err(refusal);
                    }
                }
            }
        }
    }

    /// Returns a warning if the deletion relies on a surprising default propagation policy. The
    /// warning is sent even if the deletion fails.
    #[must_use]
    pub fn said_of_delete(&self, target: &Target, options: &DeleteOptions) -> Option<&'static str> {
        let said = options.orphan_dependents.is_some() || options.propagation.is_some();
        target.resource.rule.delete_warning.filter(|_| !said)
    }

    /// Makes one attempt to delete the current object. Returns the response, or `None` if another
    /// attempt is needed.
    async fn attempt_deletion(
        &self,
        deleting: &mut PendingDeletion<'_>,
    ) -> Result<Option<VerbAnswer>, Status> {
        let PendingDeletion { context, target, options, writing, own_mark } = deleting;
        let row = &*target.resource;
        // A kubelet that sees the deletion timestamp may remove the pod first, and a new pod may
        // reuse the name.
        let uid = writing.current.as_ref().map(|current| object::text(&current.value, "uid"));
        if let Some(mark) = own_mark.take_if(|it| uid != Some(object::text(&it.value, "uid"))) {
            return self.deleted(row, mark.value.clone(), mark.revision, true, options).map(Some);
        }
        let Some(current) = writing.current.clone() else {
            return Err(Status::not_found(row.group(), row.plural(), &target.name));
        };
        let step = (row.hooks.deletion)(row, options, &current, self.seams().clock.now())?;
        if !matches!(step, DeletionStep::Pending) {
            let old = Some(&current.value);
            self.check_valid(Admission { context, target, new: None, old }).await?;
            self.review_deletion(context, target, &current, &step, options.dry_run).await?;
        }
        match step {
            DeletionStep::Pending => {
                if writing.was_stale().await? {
                    return Ok(None);
                }
                let last = current.value.clone();
                self.deleted(row, last, current.revision, false, options).map(Some)
            }
            DeletionStep::Mark(marked) => {
                let done = writing.write(&marked, options.dry_run, row.rule.ttl).await?;
                let Attempt::Done(revision) = done else { return Ok(None) };
                let bytes = self.answer_bytes(row, *marked, revision)?;
                Ok(Some(VerbAnswer::object(bytes).with_code(code(false, options))))
            }
            DeletionStep::End(marked) if options.dry_run => {
                let bytes = self.answer_bytes(row, *marked, current.revision)?;
                Ok(Some(VerbAnswer::object(bytes)))
            }
            // Order: watchers see the deletion timestamp before the removal, as they would with a
            // longer grace period.
            DeletionStep::End(marked) => {
                let done = writing.write(&marked, false, row.rule.ttl).await?;
                if let Attempt::Done(revision) = done {
                    writing.go_on_from(*marked, revision);
                    own_mark.clone_from(&writing.current);
                    if let Some(asked) = &mut options.preconditions.resource_version {
                        *asked = revision.to_string();
                    }
                }
                Ok(None)
            }
            DeletionStep::Remove(last) => {
                let done = writing.delete(options.dry_run).await?;
                let Attempt::Done(revision) = done else { return Ok(None) };
                self.settle(row, Some(&last), None, (!options.dry_run).then_some(true)).await;
                self.deleted(row, *last, revision, true, options).map(Some)
            }
        }
    }

    /// Lets admission webhooks and policies reject a deletion.
    async fn review_deletion(
        &self,
        context: &RequestContext,
        target: &Target,
        current: &Current,
        step: &DeletionStep,
        dry_run: bool,
    ) -> Result<(), Status> {
        if !self.has_rules_for(context) {
            return Ok(());
        }
        let mut old = current.value.clone();
        object::set(&mut old, "resourceVersion", current.revision.to_string().into());
        let mut context = context.clone();
        // Compat: admission sees the effective grace period as if the client had requested it.
        if let (Grace::Pod, Some(marked)) = (target.resource.rule.grace, step.marked()) {
            let seconds = object::integer(marked, "deletionGracePeriodSeconds").unwrap_or(0);
            Arc::make_mut(&mut context.options)["gracePeriodSeconds"] = seconds.into();
        }
        let admission = Admission { context: &context, target, new: None, old: Some(&old) };
        self.review(admission, dry_run).await
    }

    /// Builds the response for an object that has been removed or is already being deleted.
    fn deleted(
        &self,
        row: &ServedResource,
        last: Value,
        revision: Revision,
        gone: bool,
        options: &DeleteOptions,
    ) -> Result<VerbAnswer, Status> {
        let code = code(gone, options);
        if row.rule.returns_deleted {
            return Ok(VerbAnswer::object(self.answer_bytes(row, last, revision)?).with_code(code));
        }
        let details = Details {
            name: object::text(&last, "name").to_owned(),
            group: row.group().to_owned(),
            kind: row.plural().to_owned(),
            uid: object::text(&last, "uid").to_owned(),
            ..Details::default()
        };
        Ok(VerbAnswer::status(code, success(None, Some(&details))))
    }

    pub(crate) async fn delete_all(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        list: &ListOptions,
    ) -> Result<ListPage, Status> {
        let row = &*target.resource;
        let listed = self.list(context, target, list).await?;
        let mut each = Vec::with_capacity(listed.items.len());
        for item in listed.items.iter().filter(|item| item.read_error().is_none()) {
            each.push(Target {
                resource: target.resource.clone(),
                namespace: item.namespace().unwrap_or_default().to_owned(),
                name: item.name().to_owned(),
                subresource: None,
            });
        }
        // Compat: if the request has an empty namespace, each listed object is looked up in that
        // empty namespace.
        let nowhere = target.lacks_namespace();
        each.iter_mut().filter(|_| nowhere).for_each(|one| one.namespace.clear());
        let context = &RequestContext { omits_name: true, ..context.clone() };
        // Compat: the objects are deleted sequentially, in list order.
        for one in &each {
            self.delete_one(context, one, options).await?;
            // Yield explicitly, because a dry run might never wait for the store.
            tokio::task::yield_now().await;
        }
        // An unreadable object may have finalizers, so it can only be deleted by name.
        if list.label_selector.is_empty() && list.field_selector.is_empty() {
            self.check_readable(row, target.scope(), None)?;
        }
        Ok(listed)
    }
}

/// Returns the status code of the response. Compat: 202 is used only if the object still exists and
/// the legacy field `orphanDependents` is false.
fn code(gone: bool, options: &DeleteOptions) -> u16 {
    if !gone && options.orphan_dependents == Some(false) { 202 } else { 200 }
}

impl Registry {
    /// Deletes one object of a collection. An object that is already gone is not an error.
    async fn delete_one(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<(), Status> {
        match self.delete_readable(context, target, options).await {
            Err(status) if status.reason != Reason::NotFound => Err(status),
            _ => Ok(()),
        }
    }
}
