//! Creates objects by running the stages of a write ([`super::stages`]) for a key that does not
//! exist yet.

use api_base::status::{Reason, Status};
use api_storage::storage::{Revision, WriteOutcome};
use bytes::Bytes;
use schema::Value;

use super::admission::AdmissionAttributes;
use super::empty_parts::SentEmptyParts;
use super::fields::Author;
use super::request::{Creation, VerbResponse};
use super::served_resource::ServedResource;
use super::state::Current;
use super::write::{ObjectSource, UpdatePart, WriteSlot, WriteSpec};
use super::{Registry, object, prepare, strict};

/// The maximum number of names to try for a `generateName`.
const NAMES_MAX: usize = 8;
const VERSION_ON_CREATE: &str = "resourceVersion should not be set on objects to be created";

impl Registry {
    /// Creates an object in the generic way, bypassing a kind's own handling of the request.
    pub async fn create_object(&self, creation: Creation<'_>) -> Result<VerbResponse, Status> {
        let Creation { context, target, input, options } = creation;
        let resource = &*target.resource;
        if let Some(subresource) = target.subresource.as_deref() {
            return Err(self.not_implemented(target, subresource));
        }
        let body = self.body_type(target)?;
        let findings = strict::report_findings(input.findings, options.field_validation, &body)?;
        context.warnings.add(&findings);
        let mut sent = input.value;
        // Compat: a `resourceVersion` that is not a number counts as unset.
        let version = object::text(&sent, "resourceVersion").parse::<u64>();
        let slot = WriteSlot::NewKey { has_version: version.is_ok_and(|version| version != 0) };
        if sent.is_object() {
            prepare::drop_system_metadata(&mut sent);
        }
        let author =
            Author::from_request(context, target, &options.field_manager, self.seams().now_text());
        let spec = WriteSpec {
            target,
            part: UpdatePart::Whole,
            source: ObjectSource::Request(&author),
            dry_run: options.dry_run,
            may_create: true,
            empty_parts: Some(&SentEmptyParts::new(input.empty_parts)),
        };
        // The object is built more than once only if it needs a conversion webhook.
        let mut build = |_: Option<&Current>| {
            Ok(if resource.has_converter() { sent.clone() } else { sent.take() })
        };
        let written = self.run_stages(context, &spec, slot, &mut build).await?;
        let written = written.expect("a new key is never retried");
        self.write_response(resource, written.read_back(resource).await?)
    }

    /// Stores an object under a key that must not exist yet.
    pub(super) async fn store_new(
        &self,
        request: &AdmissionAttributes<'_>,
        new: &Value,
        json: &Bytes,
        has_version: bool,
    ) -> Result<Revision, Status> {
        let (resource, namespace) = (&*request.target.resource, request.target.namespace.as_str());
        let name = object::text(new, "name");
        let key = resource.key(namespace, name);
        if request.dry_run {
            return match self.get_latest(resource, namespace, name).await? {
                None => Ok(Revision::NONE),
                Some(existing) => Err(already_exists(resource, new, &existing.value)),
            };
        }
        // Compat: in kube-apiserver, a dry run does not reach this check.
        if has_version {
            return Err(Status::unknown(VERSION_ON_CREATE));
        }
        match self.create_under_parents(request, &key, new, json).await? {
            WriteOutcome::Done { revision } => Ok(revision),
            WriteOutcome::Changed { current, .. } => {
                let existing =
                    current.map(|stored| self.read_stored(resource, &stored)).transpose()?;
                let value = existing.map(|current| current.value).unwrap_or_default();
                Err(already_exists(resource, new, &value))
            }
        }
    }
}

/// The remaining attempts to find a free name for an object with a `generateName`.
pub(super) struct NameRetries {
    /// The object's JSON before it got its name. `None` if the server does not choose the name.
    unnamed: Option<Bytes>,
    attempts: usize,
}

impl NameRetries {
    pub(super) fn new(is_create: bool, object: &Value) -> Self {
        let is_generated = is_create && object::text(object, "name").is_empty();
        Self { unnamed: is_generated.then(|| object::to_json(object)), attempts: 0 }
    }

    /// Returns the unnamed object for another attempt if `failed` has a generated name that is in
    /// use. *Errors*: the error of the request, in all other cases.
    pub(super) fn retry(
        &mut self,
        resource: &ServedResource,
        failed: &Value,
        error: Status,
    ) -> Result<Value, Status> {
        let is_taken = error.reason == Reason::AlreadyExists;
        let Some(unnamed) = self.unnamed.as_ref().filter(|_| is_taken) else { return Err(error) };
        self.attempts += 1;
        if self.attempts < NAMES_MAX {
            return serde_json::from_slice(unnamed).map_err(Status::internal);
        }
        let name = object::text(failed, "name");
        Err(Status::generate_name_conflict(resource.group(), resource.plural(), name))
    }
}

fn already_exists(resource: &ServedResource, new: &Value, existing: &Value) -> Status {
    let name = object::text(new, "name");
    let mut status = match object::text(new, "generateName") {
        "" => Status::already_exists(resource.group(), resource.plural(), name),
        _ => Status::generate_name_conflict(resource.group(), resource.plural(), name),
    };
    if object::is_deleting(existing) {
        status.message = format!("object is being deleted: {}", status.message);
    }
    status
}
