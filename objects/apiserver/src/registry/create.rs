//! Creates objects by running the stages of a write ([`super::stages`]) for a key that does not
//! exist yet.

use schema::Value;

use super::empty_parts::SentEmptyParts;
use super::object;
use super::plugin::Admission;
use super::prepare;
use super::refusals;
use super::request::{Body, Creation, RequestContext, VerbAnswer};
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
    pub(crate) async fn create_object(&self, creation: Creation<'_>) -> Result<VerbAnswer, Status> {
        let Creation { context, target, input, options } = creation;
        let row = &*target.resource;
        if let Some(subresource) = target.subresource.as_deref() {
            return Err(self.later(target, subresource));
        }
        let body = self.body_type(target)?;
        let mut warnings = strict::judge(input.findings, options.field_validation, &body)?;
        // Compat: a `resourceVersion` that is not a number counts as unset.
        let version = object::text(&input.value, "resourceVersion").parse::<u64>();
        let has_version = version.is_ok_and(|version| version != 0);
        let (mut new, said) = self.convert(target, input.value)?;
        prepare::drop_system_metadata(&mut new);
        self.track_new(context, target, options, &mut new).await;
        warnings.extend(said);
        context.warnings.add(&warnings);
        self.check_namespace_alive(row, &target.namespace, object::text(&new, "name")).await?;
        let dry_run = options.dry_run;
        let part = UpdatePart::Whole;
        let empty_parts = Some(&SentEmptyParts::new(input.empty_parts));
        let change = UpdateSpec { target, part, dry_run, may_create: true, empty_parts };
        self.admit(context, &change, &mut new, None).await?;
        let is_generated = object::text(&new, "name").is_empty();
        let mut attempts = 0;
        loop {
            attempts += 1;
            // Clone the object only if its name is generated, because only then is the create
            // retried.
            let mut object = if is_generated { new.clone() } else { std::mem::take(&mut new) };
            let early = self.prepare(&change, &mut object, None)?;
            context.warnings.add(&early);
            self.reserve(&change, &mut object, None).await?;
            let judged = match self.validate(context, &change, &object, None).await {
                // Compat: a dry run never reaches kube-apiserver's check for a set
                // `resourceVersion`.
                Ok(_) if has_version && !dry_run => Err(Status::unknown(VERSION_ON_CREATE)),
                Ok(said) => {
                    let admission = Admission { context, target, new: Some(&object), old: None };
                    self.review(admission, dry_run).await.map(|()| said)
                }
                Err(refusal) => Err(refusal),
            };
            let (stored, is_stored, admitted) = match judged {
                Ok(said) => {
                    let stored = self.charge_and_store(context, &change, &mut object).await;
                    let is_stored = refusals::is_stored(&stored);
                    (stored, is_stored, said)
                }
                Err(refusal) => (Err(refusal), Some(false), Vec::new()),
            };
            let is_stored = is_stored.filter(|_| !dry_run);
            self.settle(row, None, Some(&object), is_stored).await;
            match stored {
                Ok(revision) => {
                    warnings.extend(early);
                    warnings.extend(stages::warnings(&change, &object, None));
                    warnings.extend(admitted);
                    let bytes = self.answer_bytes(row, row.read_back(object).await?, revision)?;
                    return Ok(VerbAnswer { code: 201, body: Body::Object(bytes), warnings });
                }
                Err(refusal) if !is_generated || refusal.reason != Reason::AlreadyExists => {
                    return Err(refusal);
                }
                Err(_) if attempts < NAMES_MAX => {}
                Err(_) => {
                    let name = object::text(&object, "name");
                    return Err(Status::generate_name_conflict(row.group(), row.plural(), name));
                }
            }
        }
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
                Err(refusal) if refusals::is_too_large(&refusal) && object::drop_owners(new) => {}
                stored => break stored,
            }
        };
        charges.settle(refusals::is_stored(&stored)).await;
        stored
    }

    /// Stores an object under a key that must not exist yet.
    async fn store_new(
        &self,
        row: &ServedResource,
        namespace: &str,
        new: &mut Value,
        dry_run: bool,
    ) -> Result<Revision, Status> {
        object::to_stored(new);
        let name = object::text(new, "name");
        let key = row.key(namespace, name);
        if dry_run {
            return match self.newest(row, namespace, name).await? {
                None => Ok(Revision::NONE),
                Some(there) => Err(taken(row, name, &there.value)),
            };
        }
        let bytes = serde_json::to_vec(new).map_err(Status::internal)?;
        let bytes = object::escape_for_storage(row.rule, bytes.into());
        match self.storage_of(row).create(&key, bytes, row.rule.ttl).await {
            Ok(WriteOutcome::Done { revision }) => Ok(revision),
            Ok(WriteOutcome::Changed { current, .. }) => {
                let there = current.map(|stored| self.read_stored(row, &stored)).transpose()?;
                let value = there.map(|current| current.value).unwrap_or_default();
                Err(taken(row, name, &value))
            }
            Err(StorageError::Unavailable { outcome: WriteCertainty::Unknown, reason }) => {
                self.look_for(row, namespace, new, &reason).await
            }
            Err(error) => Err(refusals::of_storage(row, "create", &error)),
        }
    }

    /// Resolves a create whose outcome is unknown. The UID shows whether the stored object is the
    /// one that this request wrote.
    async fn look_for(
        &self,
        row: &ServedResource,
        namespace: &str,
        new: &Value,
        reason: &str,
    ) -> Result<Revision, Status> {
        let name = object::text(new, "name");
        match self.newest(row, namespace, name).await? {
            Some(there) if object::text(&there.value, "uid") == object::text(new, "uid") => {
                Ok(there.revision)
            }
            Some(there) => Err(taken(row, name, &there.value)),
            None => Err(refusals::unknown_outcome("create", reason)),
        }
    }
}

fn taken(row: &ServedResource, name: &str, there: &Value) -> Status {
    let mut status = Status::already_exists(row.group(), row.plural(), name);
    if object::is_deleting(there) {
        status.message = format!("object is being deleted: {}", status.message);
    }
    status
}
