//! Updates of an object or its status, including updates that are recomputed on every attempt
//! (patch, scale, binding).
//!
//! Invariant: the new object is computed from the state that it replaces. If that state turns out
//! to be stale, the object is computed again.

use schema::Value;

use super::empty_parts::SentEmptyParts;
use super::errors;
use super::fields::{self, Author};
use super::kind::ObjectPart;
use super::object;
use super::options::UpdateOptions;
use super::plugin::Admission;
use super::prepare;
use super::request::{Body, Input, RequestContext, Target, VerbResponse};
use super::served_resource::ServedResource;
use super::serving::Registry;
use super::state::{Attempt, Current, PendingWrite};
use super::{stages, strict};
use crate::access::action::{ActedOn, Action};
use crate::status::{FieldErrors, FieldPath, Status};
use crate::storage::Revision;

/// The part of an object that an update may change.
#[derive(Clone, Copy)]
pub(crate) enum UpdatePart {
    /// The whole object except its status.
    Whole,
    /// The object's status.
    Status,
    /// The `spec.finalizers` field of a namespace.
    Finalizers,
    /// An update built by a subresource handler. The object is already prepared.
    Prepared,
    /// The part that a kind-specific subresource, such as `pods/resize`, changes.
    KindSpecific(&'static ObjectPart),
}

/// The new object in the storage version, and any warnings. The object's resourceVersion, if set,
/// is a precondition of the update.
pub(crate) type UpdatedObject = (Value, Vec<String>);

/// The parameters of an update.
pub(crate) struct UpdateSpec<'a> {
    pub(crate) target: &'a Target,
    pub(crate) part: UpdatePart,
    pub(crate) dry_run: bool,
    /// Whether the update may create the object if it does not exist.
    pub(crate) may_create: bool,
    /// The parts of the object that the client sent as empty. `None` if the new object was not sent
    /// by a client.
    pub(crate) empty_parts: Option<&'a SentEmptyParts>,
}

/// The result of a successful update.
pub(crate) struct UpdateOutcome {
    pub(crate) object: Value,
    pub(crate) revision: Revision,
    pub(crate) created: bool,
    pub(crate) warnings: Vec<String>,
}

impl Registry {
    pub(crate) async fn update_object(
        &self,
        context: &RequestContext,
        target: &Target,
        part: UpdatePart,
        input: Input,
        options: &UpdateOptions,
    ) -> Result<VerbResponse, Status> {
        let resource = &target.resource;
        let body = self.body_type(target)?;
        let mut warnings =
            strict::report_findings(input.findings, options.field_validation, &body)?;
        let (new, conversion_warnings) = self.convert(target, input.value)?;
        warnings.extend(conversion_warnings);
        let uid = object::text(&new, "uid").to_owned();
        let empty_parts = SentEmptyParts::new(input.empty_parts);
        let change = UpdateSpec {
            target,
            part,
            dry_run: options.dry_run,
            may_create: resource.rule.create_on_update && matches!(part, UpdatePart::Whole),
            empty_parts: Some(&empty_parts),
        };
        let author =
            Author::from_request(context, target, &options.field_manager, self.seams().now_text());
        // Retries start from the serialized JSON, which is much smaller than a second copy of the
        // parsed value.
        let text = serde_json::to_vec(&new).map_err(Status::internal)?;
        let mut unused = Some(new);
        let changed = self
            .update_or_drop_managed_fields(context, &change, |current| {
                check_uid(target, &uid, current)?;
                let new = unused.take().map_or_else(|| serde_json::from_slice(&text), Ok);
                let mut new = new.map_err(Status::internal)?;
                self.track(resource, &author, current.map(|current| &current.value), &mut new);
                Ok((new, Vec::new()))
            })
            .await?;
        let mut response = self.update_response(resource, changed)?;
        response.warnings.splice(0..0, warnings);
        Ok(response)
    }

    /// Builds the response to an update.
    pub(crate) fn update_response(
        &self,
        resource: &ServedResource,
        changed: UpdateOutcome,
    ) -> Result<VerbResponse, Status> {
        let bytes = self.response_bytes(resource, changed.object, changed.revision)?;
        let code = if changed.created { 201 } else { 200 };
        Ok(VerbResponse { code, body: Body::Object(bytes), warnings: changed.warnings })
    }

    /// Runs `guaranteed_update`, and retries without `managedFields` if the object is too large for
    /// the store. Server-side apply cannot use this fallback, because it needs `managedFields`.
    pub(super) async fn update_or_drop_managed_fields(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        mut build: impl FnMut(Option<&Current>) -> Result<UpdatedObject, Status> + Send,
    ) -> Result<UpdateOutcome, Status> {
        let mut keeps_managed_fields = true;
        loop {
            let changing = self.guaranteed_update(context, change, |current| {
                let (mut new, warnings) = build(current)?;
                if !keeps_managed_fields {
                    object::drop_managed_fields(&mut new);
                }
                Ok((new, warnings))
            });
            match changing.await {
                Err(rejection) if keeps_managed_fields && errors::is_too_large(&rejection) => {}
                changed => return changed,
            }
            keeps_managed_fields = false;
        }
    }

    /// Computes the new object from the current object and writes it. Retries until the object is
    /// written, is rejected, or turns out to be written already.
    pub(crate) async fn guaranteed_update<F>(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        mut build: F,
    ) -> Result<UpdateOutcome, Status>
    where
        F: FnMut(Option<&Current>) -> Result<UpdatedObject, Status> + Send,
    {
        let target = change.target;
        let resource = &*target.resource;
        let mut writing =
            self.begin_write(resource, "update", &target.namespace, &target.name).await?;
        loop {
            match self.try_update(context, change, &mut writing, &mut build).await {
                Ok(Some(changed)) => {
                    return Ok(UpdateOutcome {
                        object: resource.read_back(changed.object).await?,
                        ..changed
                    });
                }
                Ok(None) => {}
                Err(rejection) => match writing.was_stale().await {
                    Ok(true) => {}
                    // If both the attempt and the staleness check fail with a server error, the
                    // client gets the attempt's error.
                    Err(failure) if rejection.code != 500 => return Err(failure),
                    _ => return Err(rejection),
                },
            }
        }
    }

    /// Makes one attempt to compute and store the new object. Returns `None` if another writer
    /// changed the object in the meantime.
    async fn try_update<F>(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        writing: &mut PendingWrite<'_>,
        build: &mut F,
    ) -> Result<Option<UpdateOutcome>, Status>
    where
        F: FnMut(Option<&Current>) -> Result<UpdatedObject, Status> + Send,
    {
        let resource = &*change.target.resource;
        let current = writing.current.clone();
        let old = current.as_deref().map(|current| &current.value);
        if old.is_none() && !change.may_create {
            return Err(Status::not_found(
                resource.group(),
                resource.plural(),
                &change.target.name,
            ));
        }
        if old.is_none() {
            check_may_create(context, change.target)?;
        }
        let (mut new, mut warnings) =
            resource.with_conversions(|| build(current.as_deref())).await?;
        context.warnings.add(&warnings);
        self.check_update_preconditions(change, &mut new, current.as_deref()).await?;
        let admission = Admission { context, target: change.target, new: Some(&new), old };
        self.check_plugins(admission).await?;
        self.admit(context, change, &mut new, old).await?;
        warnings.extend(self.prepare(change, &mut new, old)?);
        self.reserve(change, &mut new, old).await?;
        let (admitted, charges) = match self.validate_and_charge(context, change, &new, old).await {
            Ok(validated) => validated,
            Err(rejection) => {
                self.release_unused(resource, old, Some(&new), (!change.dry_run).then_some(false))
                    .await;
                return Err(rejection);
            }
        };
        object::to_stored(&mut new);
        if let Some(old) = old {
            fields::keep_times(&mut new, old);
        }
        let is_deletion = old.is_some_and(|old| completes_deletion(resource, &new, old));
        let attempt = if is_deletion {
            writing.delete(change.dry_run).await
        } else {
            writing.write(&new, change.dry_run, resource.rule.ttl).await
        };
        let is_stored = if change.dry_run { None } else { is_stored(&attempt) };
        charges.settle(is_stored).await;
        self.release_unused(resource, old, (!is_deletion).then_some(&new), is_stored).await;
        let Attempt::Done(written) = attempt? else { return Ok(None) };
        warnings.extend(stages::warnings(change, &new, old));
        warnings.extend(admitted);
        let revision = current.as_ref().filter(|_| is_deletion).map_or(written, |old| old.revision);
        Ok(Some(UpdateOutcome { object: new, revision, created: old.is_none(), warnings }))
    }

    /// Checks that the new object's UID, resourceVersion and namespace fit the stored object, or
    /// allow its creation if there is no stored object.
    async fn check_update_preconditions(
        &self,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        current: Option<&Current>,
    ) -> Result<(), Status> {
        let target = change.target;
        let resource = &*target.resource;
        let Some(old) = current else {
            if !object::text(new, "uid").is_empty() {
                return Err(uid_conflict(resource, target, object::text(new, "uid"), ""));
            }
            return self.check_namespace_active(resource, &target.namespace, &target.name).await;
        };
        check_version(resource, &target.name, new, old)?;
        object::set(new, "resourceVersion", Value::from(old.revision.to_string()));
        prepare::check_namespace(resource, &target.namespace, new)
    }
}

/// Checks that the user has the `create` permission, which an update needs in order to create an
/// object. *Errors*: 403.
fn check_may_create(context: &RequestContext, target: &Target) -> Result<(), Status> {
    let Some(authorizers) = &context.authorizers else { return Ok(()) };
    let resource = &target.resource;
    let objects = ActedOn {
        group: resource.group(),
        resource: resource.plural(),
        namespace: &target.namespace,
        name: &target.name,
        ..ActedOn::default()
    };
    let verdict = authorizers.verdict(&Action::on(&context.user, "create", objects));
    if verdict.is_allowed {
        return Ok(());
    }
    Err(Status::forbidden(resource.group(), resource.plural(), &target.name, &verdict.reason))
}

/// Checks that the new object's UID, if it has one, equals the UID of the stored object.
pub(crate) fn check_uid(
    target: &Target,
    uid: &str,
    current: Option<&Current>,
) -> Result<(), Status> {
    let stored_uid = current.map_or("", |current| object::text(&current.value, "uid"));
    if uid.is_empty() || current.is_none() || uid == stored_uid {
        return Ok(());
    }
    Err(uid_conflict(&target.resource, target, uid, stored_uid))
}

/// Builds the conflict error for a UID mismatch. Compat: the message is kube-apiserver's, which
/// exposes details of its storage layer.
fn uid_conflict(
    resource: &ServedResource,
    target: &Target,
    expected_uid: &str,
    stored_uid: &str,
) -> Status {
    let key = resource.key(&target.namespace, &target.name);
    let reason = format!(
        "StorageError: invalid object, Code: 4, Key: /registry{key}, ResourceVersion: 0, \
         AdditionalErrorMsg: Precondition failed: UID in precondition: {expected_uid}, UID in \
         object meta: {stored_uid}"
    );
    Status::conflict(resource.group(), resource.plural(), &target.name, &reason)
}

fn check_version(
    resource: &ServedResource,
    name: &str,
    new: &Value,
    old: &Current,
) -> Result<(), Status> {
    match object::text(new, "resourceVersion") {
        "" | "0" if resource.rule.unconditional_update => Ok(()),
        "" | "0" => {
            let mut errors = FieldErrors::new();
            let path = FieldPath::new("metadata").child("resourceVersion");
            errors.invalid(&path, 0_i64, "must be specified for an update");
            Err(Status::invalid(resource.group(), resource.plural(), name, errors))
        }
        text => match text.parse::<u64>() {
            Ok(version) if version == old.revision.0 => Ok(()),
            Ok(_) => Err(Status::modified(resource.group(), resource.plural(), name)),
            Err(_) => Err(Status::unknown(crate::cache::parse_uint_error(text))),
        },
    }
}

/// Returns whether an attempt stored its object, or `None` if the outcome is unknown.
fn is_stored(attempt: &Result<Attempt, Status>) -> Option<bool> {
    match attempt {
        Ok(Attempt::Retry) => Some(false),
        other => errors::is_stored(other),
    }
}

/// Returns whether an update deletes the object: the object is marked for deletion, no grace period
/// is pending, and the last finalizer has been removed.
fn completes_deletion(resource: &ServedResource, new: &Value, old: &Value) -> bool {
    let has_grace_period = object::integer(old, "deletionGracePeriodSeconds").unwrap_or(0) != 0;
    let has_spec_finalizers = resource.rule.is_namespace
        && new["spec"]["finalizers"].as_array().is_some_and(|list| !list.is_empty());
    object::is_deleting(old)
        && !has_grace_period
        && !has_spec_finalizers
        && object::finalizers(new).is_empty()
}
