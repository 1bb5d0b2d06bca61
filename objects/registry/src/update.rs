//! Updates of an object or its status, including updates that are recomputed on every attempt
//! (patch, scale, binding).
//!
//! Invariant: the new object is computed from the state that it replaces. If that state turns out
//! to be stale, the object is computed again.

use api_base::access::action::{ActedOn, Action};
use api_base::status::{FieldErrors, FieldPath, Reason, Status};
use api_storage::cache::lay_out_stored;
use api_storage::storage::Revision;
use bytes::Bytes;
use schema::Value;

use super::empty_parts::SentEmptyParts;
use super::fields::Author;
use super::options::UpdateOptions;
use super::request::{Input, RequestContext, Target, VerbResponse};
use super::served_resource::ServedResource;
use super::state::{Attempt, Current, PendingWrite};
use super::write::{ObjectSource, UpdatePart, WriteSlot, WriteSpec, WrittenObject};
use super::{Registry, errors, object, prepare, strict};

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
        let findings = strict::report_findings(input.findings, options.field_validation, &body)?;
        context.warnings.add(&findings);
        let mut sent = input.value;
        // Order: a body that contradicts the path is rejected even if the object does not exist.
        prepare::check_identity(target, &mut sent)?;
        let uid = object::text(&sent, "uid").to_owned();
        let author =
            Author::from_request(context, target, &options.field_manager, self.seams().now_text());
        let spec = WriteSpec {
            target,
            part,
            source: ObjectSource::Request(&author),
            dry_run: options.dry_run,
            may_create: resource.rule.create_on_update && matches!(part, UpdatePart::Whole),
            empty_parts: Some(&SentEmptyParts::new(input.empty_parts)),
        };
        // Retries start from the serialized JSON, which is much smaller than a second copy of the
        // parsed value.
        let text = object::to_json(&sent);
        let mut unused = Some(sent);
        let written = self
            .guaranteed_update(context, &spec, |current| {
                check_uid(target, &uid, current)?;
                let new = unused.take().map_or_else(|| serde_json::from_slice(&text), Ok);
                new.map_err(Status::internal)
            })
            .await?;
        self.write_response(resource, written)
    }

    /// Builds the response to a create or an update.
    pub(super) fn write_response(
        &self,
        resource: &ServedResource,
        written: WrittenObject,
    ) -> Result<VerbResponse, Status> {
        let WrittenObject { object, json, revision, created } = written;
        let is_served_as_stored = resource.conversion.is_none()
            && resource.custom.is_none()
            && revision != Revision::NONE;
        // The closure owns the stored JSON, so that a large response can reuse its memory.
        let lay_out =
            move || lay_out_stored(&json, resource.kind(), &resource.facts.api_version(), revision);
        let bytes = match is_served_as_stored.then(lay_out).flatten() {
            Some(bytes) => bytes,
            None => self.response_bytes(resource, object, revision)?,
        };
        Ok(VerbResponse::object(bytes).with_code(if created { 201 } else { 200 }))
    }

    /// Computes the new object from the current object and runs the stages of a write. Retries
    /// until the object is written or rejected, or the outcome of a write is unknown.
    pub async fn guaranteed_update(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        mut build: impl FnMut(Option<&Current>) -> Result<Value, Status> + Send,
    ) -> Result<WrittenObject, Status> {
        let Target { resource, namespace, name, .. } = spec.target;
        let mut write = self.begin_write(resource, "update", namespace, name).await?;
        let mut build = |current: Option<&Current>| {
            if current.is_none() {
                check_may_create(context, spec)?;
            }
            build(current)
        };
        loop {
            match self.run_stages(context, spec, WriteSlot::Read(&mut write), &mut build).await {
                Ok(Some(written)) => return written.read_back(resource).await,
                Ok(None) => {}
                Err(error) if error.reason == Reason::OutcomeUnknown => return Err(error),
                Err(rejection) => match write.was_stale().await {
                    Ok(true) => {}
                    // If both the attempt and the staleness check fail with a server error, the
                    // client gets the attempt's error.
                    Err(failure) if rejection.code != 500 => return Err(failure),
                    _ => return Err(rejection),
                },
            }
        }
    }
}

/// Rejects a new object whose UID, resourceVersion or namespace does not fit the stored object, or
/// that cannot be created. Sets the resourceVersion of an update, and drops the system metadata of
/// a create.
pub(super) fn enforce_preconditions(
    spec: &WriteSpec<'_>,
    new: &mut Value,
    current: Option<&Current>,
) -> Result<(), Status> {
    let (target, resource) = (spec.target, &*spec.target.resource);
    if let Some(old) = current {
        check_version(resource, &target.name, new, old)?;
        object::set(new, "resourceVersion", Value::from(old.revision.to_string()));
        return prepare::check_namespace(resource, &target.namespace, new);
    }
    if !object::text(new, "uid").is_empty() {
        return Err(uid_conflict(target, object::text(new, "uid"), ""));
    }
    if resource.custom.as_ref().is_some_and(|rules| rules.is_terminating) {
        let message = super::parents::DEFINITION_TERMINATING;
        let name = object::text(new, "name");
        return Err(Status::forbidden(resource.group(), resource.plural(), name, message));
    }
    prepare::drop_system_metadata(new);
    Ok(())
}

/// Replaces the current object, or deletes it if the update completes its deletion.
pub(super) async fn store_update(
    spec: &WriteSpec<'_>,
    write: &mut PendingWrite<'_>,
    new: &Value,
    json: Bytes,
) -> Result<Attempt, Status> {
    let resource = &*spec.target.resource;
    let deleted =
        write.current.as_ref().filter(|old| completes_deletion(resource, new, &old.value));
    let Some(last_revision) = deleted.map(|old| old.revision) else {
        return write.write_json(new, json, spec.dry_run).await;
    };
    Ok(match write.delete(spec.dry_run).await? {
        Attempt::Done(_) => Attempt::Done(last_revision),
        Attempt::Retry => Attempt::Retry,
    })
}

/// Checks that an update may create its object. *Errors*: 404 if the resource does not allow that,
/// and 403 if the user lacks the `create` permission.
fn check_may_create(context: &RequestContext, spec: &WriteSpec<'_>) -> Result<(), Status> {
    let (target, resource) = (spec.target, &spec.target.resource);
    if !spec.may_create {
        return Err(Status::not_found(resource.group(), resource.plural(), &target.name));
    }
    let Some(authorizers) = &context.authorizers else { return Ok(()) };
    let objects = ActedOn {
        group: resource.group(),
        resource: resource.plural(),
        namespace: &target.namespace,
        name: &target.name,
        ..ActedOn::default()
    };
    let action = Action::on(&context.user, "create", objects);
    let verdict = authorizers.verdict_for_version(&action, &resource.facts.version);
    if verdict.is_allowed {
        return Ok(());
    }
    Err(action.forbidden(&verdict.reason))
}

/// Checks that the new object's UID, if it has one, equals the UID of the stored object.
pub fn check_uid(target: &Target, uid: &str, current: Option<&Current>) -> Result<(), Status> {
    let stored_uid = current.map_or("", |current| object::text(&current.value, "uid"));
    if uid.is_empty() || current.is_none() || uid == stored_uid {
        return Ok(());
    }
    Err(uid_conflict(target, uid, stored_uid))
}

fn uid_conflict(target: &Target, expected: &str, stored: &str) -> Status {
    let detail = format!(
        "Precondition failed: UID in precondition: {expected}, UID in object meta: {stored}"
    );
    errors::storage_conflict(target, &detail)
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
            Err(_) => Err(Status::unknown(api_storage::cache::parse_uint_error(text))),
        },
    }
}

/// Returns whether an update deletes the object: the object is marked for deletion, no grace period
/// is pending, and the last finalizer has been removed.
pub(super) fn completes_deletion(resource: &ServedResource, new: &Value, old: &Value) -> bool {
    let has_grace_period = object::integer(old, "deletionGracePeriodSeconds").unwrap_or(0) != 0;
    let has_spec_finalizers = resource.rule.is_namespace
        && new["spec"]["finalizers"].as_array().is_some_and(|list| !list.is_empty());
    object::is_deleting(old)
        && !has_grace_period
        && !has_spec_finalizers
        && object::finalizers(new).is_empty()
}
