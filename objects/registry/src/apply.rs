//! Server-side apply, in which the patch is a complete or partial object.
//!
//! Invariant: a missing object is created. Otherwise the apply is an update, which is retried after
//! concurrent writes.

use api_base::status::Status;
use schema::decode::{self, DecodedDocument, Limits, type_name};
use schema::{Value, typed};

use super::empty_parts::SentEmptyParts;
use super::fields::apply::ApplyConfiguration;
use super::fields::{Author, scale};
use super::options::{FieldValidation, PatchOptions};
use super::request::{RequestContext, Target, VerbResponse};
use super::served_resource::BodyType;
use super::state::Current;
use super::write::{ObjectSource, UpdatePart, WriteSpec};
use super::{Registry, object, strict};

/// A parsed server-side apply request.
struct ApplyRequest<'a> {
    body: BodyType<'a>,
    applied: ApplyConfiguration,
    /// The findings about duplicate keys in the patch.
    duplicates: Vec<String>,
    mode: FieldValidation,
}

impl Registry {
    /// Applies a patch to an object, through the main resource or a subresource.
    pub(crate) async fn apply(
        &self,
        context: &RequestContext,
        target: &Target,
        part: UpdatePart,
        bytes: &[u8],
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        let request = self.read_apply_request(context, target, bytes, options)?;
        let (schema, sent) = (&target.resource.schema, &request.applied.value);
        let empty_parts = typed::empty_parts(schema, request.body.type_id, sent);
        let spec = WriteSpec {
            target,
            part,
            source: ObjectSource::Apply,
            dry_run: options.write.dry_run,
            may_create: matches!(part, UpdatePart::Whole),
            empty_parts: Some(&SentEmptyParts::new(empty_parts)),
        };
        let written = self
            .guaranteed_update(context, &spec, |current| {
                request.check_type()?;
                let new = self.apply_to(&target.resource, &request.applied, current)?;
                check_uid(target, &new, current)?;
                context.warnings.add(&request.check_duplicates()?);
                Ok(new)
            })
            .await?;
        self.write_response(&target.resource, written)
    }

    /// Applies a patch to the `scale` subresource of an object.
    pub(crate) async fn apply_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        bytes: &[u8],
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        let request = self.read_apply_request(context, target, bytes, options)?;
        let resource = scale::scale_resource(target)?;
        self.change_scale(context, target, options.write.dry_run, |current, live| {
            request.check_type()?;
            let live = Current { value: live, ..*current };
            let new = self.apply_to(&resource, &request.applied, Some(&live))?;
            context.warnings.add(&request.check_duplicates()?);
            Ok(new)
        })
        .await
    }

    fn read_apply_request<'a>(
        &self,
        context: &RequestContext,
        target: &'a Target,
        bytes: &[u8],
        options: &PatchOptions,
    ) -> Result<ApplyRequest<'a>, Status> {
        let DecodedDocument { value, duplicates, .. } = read(bytes)?;
        let now = self.seams().now_text();
        let author = Author::from_request(context, target, &options.write.field_manager, now);
        Ok(ApplyRequest {
            body: self.body_type(target)?,
            applied: ApplyConfiguration { value, author, force: options.force },
            duplicates,
            mode: options.write.field_validation,
        })
    }
}

fn read(bytes: &[u8]) -> Result<DecodedDocument, Status> {
    let bad_patch = |reason: &str| Status::bad_request(format!("error decoding patch: {reason}"));
    let limits = Limits { merge_duplicates: false, ..Limits::default() };
    let mut decoded = decode::yaml(bytes, limits)
        .map_err(|error| bad_patch(&format!("error converting YAML to JSON: {error}")))?;
    match &decoded.value {
        Value::Object(_) => {}
        Value::Null => decoded.value = Value::Object(Default::default()),
        other => {
            return Err(bad_patch(&format!(
                "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {} into Go \
                 value of type map[string]interface {{}}",
                type_name(other)
            )));
        }
    }
    Ok(decoded)
}

impl ApplyRequest<'_> {
    /// Checks that the applied object states its `apiVersion` and `kind`, and that they match the
    /// path.
    fn check_type(&self) -> Result<(), Status> {
        let text = |name: &str| self.applied.value[name].as_str().unwrap_or_default();
        let (group, version) =
            text("apiVersion").split_once('/').unwrap_or(("", text("apiVersion")));
        let BodyType { group: wanted_group, version: wanted, kind, .. } = self.body;
        if (group, version, text("kind")) == (wanted_group, wanted, kind) {
            return Ok(());
        }
        let given_type = format!("{group}/{version}, Kind={}", text("kind"));
        Err(Status::bad_request(format!("invalid object type: {given_type}")))
    }

    /// Returns warnings about duplicate keys, or an error if the request uses strict field
    /// validation.
    fn check_duplicates(&self) -> Result<Vec<String>, Status> {
        match self.mode {
            FieldValidation::Strict if !self.duplicates.is_empty() => {
                let reason = strict::format_findings(&self.duplicates);
                let reason = reason.trim_start_matches("strict decoding error: ");
                Err(Status::bad_request(format!(
                    "error strict decoding patch: error converting YAML to JSON: {reason}"
                )))
            }
            FieldValidation::Ignore => Ok(Vec::new()),
            _ => Ok(self.duplicates.clone()),
        }
    }
}

/// Rejects an apply that specifies a UID for an object that does not exist.
fn check_uid(target: &Target, new: &Value, current: Option<&Current>) -> Result<(), Status> {
    let uid = object::text(new, "uid");
    if current.is_some() || uid.is_empty() {
        return Ok(());
    }
    let resource = &target.resource;
    let reason = format!(
        "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
    );
    Err(Status::conflict(resource.group(), resource.plural(), &target.name, &reason))
}
