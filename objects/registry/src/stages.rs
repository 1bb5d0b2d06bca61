//! The stages that an object passes on its way to the store. `run_stages` runs them for
//! every create, update, patch and apply, under the names that kube-apiserver uses.
//!
//! A deletion ([`super::delete`]) has no new object, so only admission runs for it. A binding or an
//! eviction passes admission as the `Binding` or `Eviction` that the client sent, and the resulting
//! update of the pod is not admitted again.
//!
//! Invariant: the allocations and quota charges of an object are undone if the object is known not
//! to have been stored.
//!
//! Must not know: how the store is reached.

use api_base::status::{Reason, Status};
use bytes::Bytes;
use schema::{Value, size};

use super::admission::{AdmissionAttributes, AdmissionChain, AdmissionOperation};
use super::request::RequestContext;
use super::served_resource::ServedResource;
use super::state::Attempt;
use super::write::{BuildObject, ObjectSource, UpdatePart, WriteSlot, WriteSpec, WrittenObject};
use super::{Registry, create, errors, fields, object, prepare, unserved, update};

impl WrittenObject {
    /// Returns the object as a later read would. This step can fail after the write has taken
    /// effect, so it must stay outside the loops that repeat a write.
    pub(crate) async fn read_back(self, resource: &ServedResource) -> Result<Self, Status> {
        Ok(Self { object: resource.read_back(self.object).await?, ..self })
    }
}

impl Registry {
    /// Runs the stages of a write. Returns `None` if another writer changed the object first.
    ///
    /// Order: the same as in kube-apiserver, and as listed in `docs/ARCHITECTURE.md`.
    pub(super) async fn run_stages(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        mut slot: WriteSlot<'_, '_>,
        build: &mut BuildObject<'_>,
    ) -> Result<Option<WrittenObject>, Status> {
        let (resource, current) = (&*spec.target.resource, slot.current());
        let old = current.as_deref().map(|current| &current.value);
        let admission = self.start_admission(context, spec, old);

        let decode = || {
            let mut new = self.convert_and_default(context, spec, build(current.as_deref())?)?;
            // Order: the old object has `3` for `3.0`, which must not count as a change.
            if old.is_some() && resource.custom.is_some() {
                object::convert_whole_floats(&mut new);
            }
            self.track_managed_fields(spec, &mut new, old);
            Ok::<_, Status>(new)
        };
        let mut new = resource.with_conversions(decode).await?;
        update::enforce_preconditions(spec, &mut new, current.as_deref())?;
        admission.mutate(&mut new).await?;
        self.authorize(context, spec, &new, old).await?;

        // The loop repeats only if a generated name is already in use.
        let mut names = create::NameRetries::new(matches!(slot, WriteSlot::NewKey { .. }), &new);
        loop {
            match old {
                None => self.prepare_for_create(context, resource, &mut new)?,
                Some(old) => self.prepare_for_update(spec, &mut new, old)?,
            }
            self.allocate(spec, &mut new, old).await?;
            let mut is_stored = Some(false);
            let stored = async {
                self.validate(context, spec, &new, old).await?;
                admission.validate(&new).await?;
                self.store(spec, &admission.request, &mut slot, &mut new, &mut is_stored).await
            };
            let stored = stored.await;
            self.finish_write(spec, &admission, &new, old, is_stored).await;
            match stored {
                Ok((Attempt::Done(revision), json)) => {
                    let created = old.is_none();
                    return Ok(Some(WrittenObject { object: new, json, revision, created }));
                }
                Ok((Attempt::Retry, _)) => return Ok(None),
                Err(error) => new = names.retry(resource, &new, error)?,
            }
        }
    }

    fn start_admission<'a>(
        &'a self,
        context: &'a RequestContext,
        spec: &WriteSpec<'a>,
        old: Option<&'a Value>,
    ) -> AdmissionChain<'a> {
        let operation = old.map_or(AdmissionOperation::Create, |_| AdmissionOperation::Update);
        let request = AdmissionAttributes::new(context, spec.target, operation, old, spec.dry_run);
        let plugins = if matches!(spec.part, UpdatePart::Prepared) { &[] } else { self.plugins() };
        AdmissionChain::new(self, plugins, request)
    }

    /// Converts a request body or a patch result to the stored version and applies the defaults.
    fn convert_and_default(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        mut new: Value,
    ) -> Result<Value, Status> {
        if matches!(spec.source, ObjectSource::Stored) {
            return Ok(new);
        }
        let resource = &spec.target.resource;
        let duplicates = prepare::dedup_owner_references(&mut new);
        prepare::check_identity(spec.target, &mut new)?;
        let mut new = self.convert_to_stored(resource, new)?;
        (resource.hooks.default)(&mut new);
        context.warnings.add(duplicates.as_slice());
        Ok(new)
    }

    /// Records the author as the manager of the fields that the write changes.
    fn track_managed_fields(&self, spec: &WriteSpec<'_>, new: &mut Value, old: Option<&Value>) {
        if let ObjectSource::Request(author) = spec.source {
            self.track(&spec.target.resource, author, old, new);
        }
    }

    /// Lets the kind reject content that the user may not write, such as a role that escalates the
    /// user's permissions.
    async fn authorize(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        if !matches!(spec.part, UpdatePart::Whole) {
            return Ok(());
        }
        spec.target.resource.behaviour.authorize(self, context, spec.target, new, old).await
    }

    /// Allocates what the object needs outside itself, such as the addresses of a Service.
    async fn allocate(
        &self,
        spec: &WriteSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        if !matches!(spec.part, UpdatePart::Whole) {
            return Ok(());
        }
        spec.target.resource.behaviour.allocate(self, spec.target, new, old, spec.dry_run).await
    }

    /// Stores the object, or deletes it if the update removes its last finalizer. Sets `is_stored`
    /// to whether the write took effect, or to `None` if that is unknown. Also returns the JSON.
    async fn store(
        &self,
        spec: &WriteSpec<'_>,
        request: &AdmissionAttributes<'_>,
        slot: &mut WriteSlot<'_, '_>,
        new: &mut Value,
        is_stored: &mut Option<bool>,
    ) -> Result<(Attempt, Bytes), Status> {
        // An object that kube-apiserver or an earlier release stored may stay as deep as it is.
        let depth = size::depth(new);
        if depth > size::STORED_DEPTH_MAX && request.old.is_none_or(|old| depth > size::depth(old))
        {
            return Err(errors::too_deep());
        }
        object::to_stored(new);
        if spec.target.resource.custom.is_some() {
            object::convert_whole_floats(new);
        }
        if let Some(old) = request.old {
            fields::keep_times(new, old);
            if !spec.dry_run && unserved::finalizes_namespace(&spec.target.resource, new, old) {
                self.delete_unserved(&spec.target.resource, old).await?;
            }
        }
        loop {
            let json = object::to_json(new);
            let stored = match slot {
                WriteSlot::NewKey { has_version } => {
                    self.store_new(request, new, &json, *has_version).await.map(Attempt::Done)
                }
                WriteSlot::Read(write) if write.current.is_none() && !spec.dry_run => {
                    let key = spec.target.resource.key(&spec.target.namespace, &spec.target.name);
                    let created = self.create_under_parents(request, &key, new, &json).await;
                    created.and_then(|outcome| write.handle_outcome(Ok(outcome)))
                }
                WriteSlot::Read(write) => {
                    request.check_charge_deadline()?;
                    update::store_update(spec, write, new, json.clone()).await
                }
            };
            // An object that is too large is stored without `managedFields`. Server-side apply
            // cannot use this fallback, because it needs them.
            if stored.as_ref().is_err_and(|error| error.reason == Reason::TooLargeToStore)
                && matches!(spec.source, ObjectSource::Request(_))
                && object::drop_managed_fields(new)
            {
                continue;
            }
            *is_stored = match &stored {
                Ok(Attempt::Done(_)) => Some(true),
                Err(error) if error.reason == Reason::OutcomeUnknown => None,
                Ok(Attempt::Retry) | Err(_) => Some(false),
            };
            return Ok((stored?, json));
        }
    }

    /// Releases the allocations that the stored object does not hold, and rolls back admission if
    /// the write failed. Does nothing if the outcome is unknown, because the store may still apply
    /// the write.
    async fn finish_write(
        &self,
        spec: &WriteSpec<'_>,
        admission: &AdmissionChain<'_>,
        new: &Value,
        old: Option<&Value>,
        is_stored: Option<bool>,
    ) {
        let resource = &*spec.target.resource;
        match (is_stored.filter(|_| !spec.dry_run), old) {
            (Some(true), Some(old)) => {
                let stays = (!update::completes_deletion(resource, new, old)).then_some(new);
                resource.behaviour.release(self, old, stays).await;
            }
            (Some(false), _) => {
                admission.roll_back().await;
                resource.behaviour.release(self, new, old).await;
            }
            _ => {}
        }
    }
}
