//! Applies a patch to the current object, validates the result like a request body, and then
//! updates the object.
//!
//! Invariant: a patch without a `resourceVersion` never fails with a conflict, because it is
//! reapplied after concurrent writes.

use api_base::status::{Status, UnregisteredKind};
use schema::patch::{Patch, go_text};
use schema::types::Schema;
use schema::{Value, typed};
use serde_json::Map;

use super::empty_parts::SentEmptyParts;
use super::fields::{self, Author};
use super::options::{FieldValidation, PatchOptions};
use super::request::{PatchKind, RequestContext, Target, VerbResponse};
use super::served_resource::BodyType;
use super::state::Current;
use super::write::{ObjectSource, UpdatePart, WriteSpec};
use super::{Registry, errors, prepare, strict};

/// The patch media types that custom resources accept. Strategic merge patch is excluded because
/// custom resources have no merge metadata.
const CUSTOM_PATCH_TYPES: [&str; 3] =
    ["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"];

/// A parsed patch request.
pub(crate) struct ParsedPatch<'a> {
    pub(crate) patch: Patch,
    kind: PatchKind,
    /// The raw patch, for quoting in error messages.
    bytes: &'a [u8],
    pub(crate) body: BodyType<'a>,
    pub(crate) mode: FieldValidation,
    pub(crate) target: &'a Target,
    /// The empty lists and maps in the patched object.
    empty_parts: SentEmptyParts,
}

impl Registry {
    /// Parses a patch.
    pub(crate) fn read_patch<'a>(
        &self,
        target: &'a Target,
        kind: PatchKind,
        bytes: &'a [u8],
        options: &PatchOptions,
    ) -> Result<ParsedPatch<'a>, Status> {
        let patch = match kind {
            PatchKind::Json => Patch::json(bytes),
            PatchKind::Merge => Patch::merge(bytes),
            PatchKind::Strategic if target.resource.custom.is_some() => {
                return Err(Status::unsupported_media_type(&CUSTOM_PATCH_TYPES));
            }
            PatchKind::Strategic => Patch::strategic(bytes),
            PatchKind::ApplyYaml | PatchKind::ApplyCbor => {
                return Err(errors::unsupported_patch());
            }
        };
        Ok(ParsedPatch {
            patch: patch.map_err(errors::from_patch_error)?,
            kind,
            bytes,
            body: self.body_type(target)?,
            mode: options.write.field_validation,
            target,
            empty_parts: SentEmptyParts::default(),
        })
    }

    pub(crate) async fn patch_object(
        &self,
        context: &RequestContext,
        target: &Target,
        part: UpdatePart,
        request: &ParsedPatch<'_>,
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        let resource = &target.resource;
        let now = self.seams().now_text();
        let author = Author::from_request(context, target, &options.write.field_manager, now);
        let spec = WriteSpec {
            target,
            part,
            source: ObjectSource::Request(&author),
            dry_run: options.write.dry_run,
            may_create: false,
            empty_parts: Some(&request.empty_parts),
        };
        let written = self
            .guaranteed_update(context, &spec, |current| {
                let Current { value, revision, .. } = current.expect("a patch does not create");
                let served = || self.convert_to_served(resource, value.clone(), *revision);
                self.patch_value(context, request, served)
            })
            .await?;
        self.write_response(resource, written)
    }

    /// Applies the patch to an object in the served version, and decodes the result with the
    /// requested field validation.
    ///
    /// `served` builds that object. It is called a second time only if an error message
    /// must quote the patched object.
    pub(crate) fn patch_value(
        &self,
        context: &RequestContext,
        request: &ParsedPatch<'_>,
        served: impl Fn() -> Result<Value, Status>,
    ) -> Result<Value, Status> {
        let ParsedPatch { patch, body, mode, .. } = request;
        let schema = &*request.target.resource.schema;
        let mut patched = request.apply_to(schema, served()?)?;
        if patched.is_object() && patched["apiVersion"].is_null() {
            return Err(prepare::missing_name_error(&request.target.name));
        }
        let kind = patched["kind"].as_str().unwrap_or_default();
        if request.target.resource.rules_of(body).is_some() && kind != body.kind {
            return Err(errors::custom_kind_mismatch(body, kind, &request.target.name));
        }
        check_type(schema, body, &patched)
            .map_err(|error| request.invalid_result(&patched, &error.to_string()))?;
        let mut findings = patch.warnings.clone();
        if *mode != FieldValidation::Ignore {
            findings.extend(typed::unknown_fields(schema, body.type_id, &patched));
        }
        if let Some(rules) = request.target.resource.rules_of(body) {
            let unknown = rules.read(&mut patched).map_err(Status::bad_request)?;
            findings.extend(unknown.into_iter().filter(|_| *mode != FieldValidation::Ignore));
        }
        if *mode == FieldValidation::Strict && !findings.is_empty() {
            let patched = request.apply_to(schema, served()?)?;
            return Err(request.invalid_result(&patched, &strict::format_findings(&findings)));
        }
        request.empty_parts.set(typed::empty_parts(schema, body.type_id, &patched));
        fields::mark_reset(&mut patched);
        let new = match typed::normalize_sent(schema, body.type_id, patched) {
            Ok(new) => new,
            Err(error) => {
                let patched = request.apply_to(schema, served()?)?;
                return Err(request.invalid_result(&patched, &error.to_string()));
            }
        };
        if *mode == FieldValidation::Warn {
            context.warnings.add(&findings);
        }
        Ok(new)
    }
}

impl ParsedPatch<'_> {
    /// Applies the patch to an object in the served version and returns the raw result.
    fn apply_to(&self, schema: &Schema, served: Value) -> Result<Value, Status> {
        // Compat: a strategic merge patch cannot change `kind` or `apiVersion`, because
        // kube-apiserver applies it to a typed object without those fields.
        let kept = match self.kind {
            PatchKind::Strategic => ["kind", "apiVersion"].map(|field| served.get(field).cloned()),
            _ => [None, None],
        };
        let patched = self.patch.apply(schema, self.body.type_id, served);
        let mut patched = patched.map_err(errors::from_patch_error)?;
        if let (PatchKind::Strategic, Some(members)) = (self.kind, patched.as_object_mut()) {
            for (field, value) in ["kind", "apiVersion"].into_iter().zip(kept) {
                match value {
                    Some(value) => members.insert(field.to_owned(), value),
                    None => members.remove(field),
                };
            }
        }
        Ok(patched)
    }

    /// Builds a 422 error for an invalid patch result. Compat: the error quotes the patch itself
    /// for a strategic merge patch, and the patched object otherwise.
    fn invalid_result(&self, patched: &Value, reason: &str) -> Status {
        let strategic = match self.kind {
            PatchKind::Strategic => serde_json::from_slice::<Value>(self.bytes).ok(),
            _ => None,
        };
        let formatted = strategic.as_ref().map_or_else(|| go_json(patched), go_text);
        errors::invalid_patch(&formatted, reason)
    }
}

/// A patch changed the type of its object. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
enum TypeChange {
    #[error("unexpected GroupVersion string: {0}")]
    MalformedVersion(String),
    #[error(transparent)]
    Undecodable(#[from] typed::TypeMismatch),
    #[error("converting ({from}) to ({to}): unknown conversion")]
    OtherKind { from: String, to: String },
    #[error(transparent)]
    Unregistered(#[from] UnregisteredKind),
}

/// Checks that the patch did not change the kind or the version.
///
/// Compat: a missing kind means the kind of the resource.
fn check_type(schema: &Schema, body: &BodyType, patched: &Value) -> Result<(), TypeChange> {
    let text = |field: &str| patched[field].as_str().unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let api_version = match body.group {
        "" => body.version.to_owned(),
        group => format!("{group}/{}", body.version),
    };
    if !patched.is_object() || (version == api_version && (kind == body.kind || kind.is_empty())) {
        return Ok(());
    }
    let (group, number) = version.split_once('/').unwrap_or(("", version));
    if number.contains('/') {
        return Err(TypeChange::MalformedVersion(version.to_owned()));
    }
    if let Some(other) = schema.kind(group, number, kind) {
        // Order: the object is first decoded as the type that it claims to be, so a decoding error
        // takes precedence over the type mismatch.
        typed::normalize(schema, other, patched.clone())?;
        let package = match body.group.split('.').next() {
            None | Some("") => "core",
            Some(first) => first,
        };
        let (from, to) = (format!("{number}.{kind}"), format!("{package}.{}", body.kind));
        return Err(TypeChange::OtherKind { from, to });
    }
    let kind = if kind.is_empty() { body.kind } else { kind };
    Err(UnregisteredKind::new(kind, version).into())
}

/// Serializes the patched object as kube-apiserver does, with the metadata in the order of the Go
/// struct fields.
fn go_json(value: &Value) -> String {
    let mut out = String::from("{");
    for (at, (key, member)) in value.as_object().into_iter().flatten().enumerate() {
        if at > 0 {
            out.push(',');
        }
        let formatted = match (key.as_str(), member) {
            ("metadata", Value::Object(metadata)) => go_metadata(metadata),
            _ => member.to_string(),
        };
        out.push_str(&format!("{}:{formatted}", Value::from(key.as_str())));
    }
    out.push('}');
    out
}

fn go_metadata(metadata: &Map<String, Value>) -> String {
    let position = |key: &str| METADATA_ORDER.iter().position(|known| *known == key);
    let mut members: Vec<_> = metadata.iter().collect();
    members.sort_by_key(|(key, _)| position(key).unwrap_or(METADATA_ORDER.len()));
    let formatted: Vec<String> = members
        .iter()
        .map(|(key, value)| format!("{}:{value}", Value::from(key.as_str())))
        .collect();
    format!("{{{}}}", formatted.join(","))
}

const METADATA_ORDER: [&str; 15] = [
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "labels",
    "annotations",
    "ownerReferences",
    "finalizers",
    "managedFields",
];
