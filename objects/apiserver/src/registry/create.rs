//! Creates objects by running the stages of a write ([`super::parse_stages`]) for a key that does
//! not exist yet.

use schema::Value;

use super::empty_parts::SentEmptyParts;
use super::errors;
use super::object;
use super::plugin::Admission;
use super::prepare;
use super::request::{Body, Creation, RequestContext, VerbResponse};
use super::served_resource::ServedResource;
use super::serving::Registry;
use super::update::{UpdatePart, UpdateSpec};
use super::{stages, strict};
use crate::status::{Reason, Status};
use crate::storage::{Revision, StorageError, WriteCertainty, WriteOutcome};

/// The maximum number of names to try for a `generateName`.
const NAMES_MAX: usize = 8;
const VERSION_ON_CREATE: &str = "resourceVersion should not be set on objects to be created";

impl Registry {
    pub(crate) async fn create_object(
        &self,
        creation: Creation<'_>,
    ) -> Result<VerbResponse, Status> {
        let Creation { context, target, input, options } = creation;
        let resource = &*target.resource;
        if let Some(subresource) = target.subresource.as_deref() {
            return Err(self.not_implemented(target, subresource));
        }
        let body = self.body_type(target)?;
        let mut warnings =
            strict::report_findings(input.findings, options.field_validation, &body)?;
        // Compat: a `resourceVersion` that is not a number counts as unset.
        let version = object::text(&input.value, "resourceVersion").parse::<u64>();
        let has_version = version.is_ok_and(|version| version != 0);
        let (mut new, stage_warnings) = self.convert(target, input.value)?;
        prepare::drop_system_metadata(&mut new);
        self.track_new(context, target, options, &mut new).await;
        warnings.extend(stage_warnings);
        context.warnings.add(&warnings);
        let name = object::text(&new, "name");
        self.check_namespace_active(resource, &target.namespace, name).await?;
        let (dry_run, part) = (options.dry_run, UpdatePart::Whole);
        let empty_parts = Some(&SentEmptyParts::new(input.empty_parts));
        let change = UpdateSpec { target, part, dry_run, may_create: true, empty_parts };
        self.admit(context, &change, &mut new, None).await?;
        let is_generated = object::text(&new, "name").is_empty();
        let mut attempts = 0;
        loop {
            attempts += 1;
            // Only a create with a generated name is retried, and needs a copy.
            let mut object = if is_generated { new.clone() } else { std::mem::take(&mut new) };
            let early = self.prepare(&change, &mut object, None)?;
            context.warnings.add(&early);
            self.reserve(&change, &mut object, None).await?;
            let validated = self.validate_new(context, &change, &object, has_version).await;
            let (stored, is_stored, admitted) = match validated {
                Ok(stage_warnings) => {
                    let stored = self.charge_and_store(context, &change, &mut object).await;
                    let is_stored = errors::is_stored(&stored);
                    (stored, is_stored, stage_warnings)
                }
                Err(error) => (Err(error), Some(false), Vec::new()),
            };
            let is_stored = is_stored.filter(|_| !dry_run);
            self.release_unused(resource, None, Some(&object), is_stored).await;
            match stored {
                Ok(revision) => {
                    warnings.extend(early);
                    warnings.extend(stages::warnings(&change, &object, None));
                    warnings.extend(admitted);
                    let bytes =
                        self.response_bytes(resource, resource.read_back(object).await?, revision)?;
                    return Ok(VerbResponse { code: 201, body: Body::Object(bytes), warnings });
                }
                Err(error) if !is_generated || error.reason != Reason::AlreadyExists => {
                    return Err(error);
                }
                Err(_) if attempts < NAMES_MAX => {}
                Err(_) => {
                    let name = object::text(&object, "name");
                    let (group, plural) = (resource.group(), resource.plural());
                    return Err(Status::generate_name_conflict(group, plural, name));
                }
            }
        }
    }

    /// Validates a new object, runs validating admission on it, and returns the warnings.
    async fn validate_new(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        object: &Value,
        has_version: bool,
    ) -> Result<Vec<String>, Status> {
        let warnings = self.validate(context, change, object, None).await?;
        // Compat: in kube-apiserver, a dry run does not reach this check.
        if has_version && !change.dry_run {
            return Err(Status::unknown(VERSION_ON_CREATE));
        }
        let admission = Admission { context, target: change.target, new: Some(object), old: None };
        self.review(admission, change.dry_run).await?;
        Ok(warnings)
    }

    /// Charges a validated new object against quotas, and then stores the object.
    async fn charge_and_store(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &mut Value,
    ) -> Result<Revision, Status> {
        let (target, dry_run) = (change.target, change.dry_run);
        let admission = Admission { context, target, new: Some(new), old: None };
        let charges = self.charge(admission, dry_run).await?;
        let stored = loop {
            match self.store_new(&target.resource, &target.namespace, new, dry_run).await {
                Err(error) if errors::is_too_large(&error) && object::drop_managed_fields(new) => {}
                stored => break stored,
            }
        };
        charges.settle(errors::is_stored(&stored)).await;
        stored
    }

    /// Stores an object under a key that must not exist yet.
    async fn store_new(
        &self,
        resource: &ServedResource,
        namespace: &str,
        new: &mut Value,
        dry_run: bool,
    ) -> Result<Revision, Status> {
        object::to_stored(new);
        let name = object::text(new, "name");
        let key = resource.key(namespace, name);
        if dry_run {
            return match self.get_latest(resource, namespace, name).await? {
                None => Ok(Revision::NONE),
                Some(existing) => Err(already_exists(resource, name, &existing.value)),
            };
        }
        let bytes = serde_json::to_vec(new).map_err(Status::internal)?;
        let bytes = object::escape_for_storage(resource.rule, bytes.into());
        match self.storage_of(resource).create(&key, bytes, resource.rule.ttl).await {
            Ok(WriteOutcome::Done { revision }) => Ok(revision),
            Ok(WriteOutcome::Changed { current, .. }) => {
                let existing =
                    current.map(|stored| self.read_stored(resource, &stored)).transpose()?;
                let value = existing.map(|current| current.value).unwrap_or_default();
                Err(already_exists(resource, name, &value))
            }
            Err(StorageError::Unavailable { outcome: WriteCertainty::Unknown, reason }) => {
                self.resolve_unknown_create(resource, namespace, new, &reason).await
            }
            Err(error) => Err(errors::from_storage_error(resource, "create", &error)),
        }
    }

    /// Resolves a create whose outcome is unknown. The UID shows whether the stored object is the
    /// one that this request wrote.
    async fn resolve_unknown_create(
        &self,
        resource: &ServedResource,
        namespace: &str,
        new: &Value,
        reason: &str,
    ) -> Result<Revision, Status> {
        let name = object::text(new, "name");
        match self.get_latest(resource, namespace, name).await? {
            Some(existing) if object::text(&existing.value, "uid") == object::text(new, "uid") => {
                Ok(existing.revision)
            }
            Some(existing) => Err(already_exists(resource, name, &existing.value)),
            None => Err(errors::unknown_outcome("create", reason)),
        }
    }
}

fn already_exists(resource: &ServedResource, name: &str, existing: &Value) -> Status {
    let mut status = Status::already_exists(resource.group(), resource.plural(), name);
    if object::is_deleting(existing) {
        status.message = format!("object is being deleted: {}", status.message);
    }
    status
}
