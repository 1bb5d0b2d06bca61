//! Builds the AdmissionReview request for a webhook, and decodes and validates the webhook's
//! response.
//!
//! Compat: the fields, the order of the checks and the error messages are kube-apiserver's.

use api_base::status::{UnregisteredKind, quoted};
use bytes::Bytes;
use registry::ServedResource;
use schema::Value;
use schema::decode::{self, DecodeError, Limits};
use serde_json::json;

use super::webhook::ReviewVersion;
use crate::request::{AdmissionRequest, truncate_warnings};

const KIND: &str = "AdmissionReview";

/// A webhook's decoded AdmissionReview response.
#[derive(Debug, Default)]
pub(super) struct ReviewResponse {
    pub(super) is_allowed: bool,
    /// The reason for a denial, as a `Status` object.
    pub(super) status: Value,
    /// The JSON patch to apply to the object. Empty if there is no patch.
    pub(super) patch: Vec<u8>,
    pub(super) patch_type: String,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: Vec<(String, String)>,
}

/// The response of a webhook cannot be used. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    /// The body is not an `AdmissionReview`.
    #[error("failed to call webhook: {0}")]
    Undecodable(#[from] UndecodableReview),
    /// The `AdmissionReview` in the response does not match the request.
    #[error("received invalid webhook response: {0}")]
    Invalid(#[from] InvalidReview),
}

/// The body of a response cannot be decoded as an `AdmissionReview`.
#[derive(Debug, thiserror::Error)]
pub(super) enum UndecodableReview {
    #[error("0-length response with status code: 200 and content type: {0}")]
    Empty(String),
    #[error("{}", .0.in_body())]
    Syntax(#[from] DecodeError),
    #[error(transparent)]
    Kind(#[from] UnregisteredKind),
    #[error("converting ({actual}.{KIND}) to ({expected}.{KIND}): unknown conversion")]
    Version { actual: String, expected: String },
    #[error(
        "json: cannot unmarshal {actual} into Go struct field AdmissionResponse.response.{name} of \
         type {kind}"
    )]
    FieldType { actual: &'static str, name: &'static str, kind: &'static str },
    #[error(transparent)]
    Patch(#[from] values::base64::Base64Error),
}

/// A decoded `AdmissionReview` is not a valid response to its request.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidReview {
    #[error("webhook response was absent")]
    Absent,
    #[error(transparent)]
    UidType(#[from] UndecodableReview),
    #[error("expected response.uid={}, got {}", quoted(.expected), quoted(.actual))]
    Uid { expected: String, actual: String },
    #[error("expected webhook response of {expected}, got {actual}")]
    Type { expected: String, actual: String },
    #[error("webhook returned response.patch but not response.patchType")]
    MissingPatchType,
    #[error("webhook returned response.patchType but not response.patch")]
    MissingPatch,
    #[error("webhook returned invalid response.patchType of \"\"")]
    EmptyPatchType,
    #[error("validating webhook may not return response.{0}")]
    Mutation(&'static str),
}

/// Builds the AdmissionReview request body for the request's objects, in the API version of
/// `resource`.
pub(super) fn build_request(
    request: &AdmissionRequest<'_>,
    resource: &ServedResource,
    version: ReviewVersion,
    uid: &str,
    [new, old]: [&Value; 2],
) -> Bytes {
    let mut attributes = request.review_fields(resource);
    attributes["uid"] = uid.into();
    attributes["object"] = new.clone();
    attributes["oldObject"] = old.clone();
    let api_version = version.api_version();
    let review = json!({"kind": KIND, "apiVersion": api_version, "request": attributes});
    Bytes::from(review.to_string())
}

/// Decodes and validates a webhook's response.
pub(super) fn read(
    bytes: &[u8],
    media: &str,
    version: ReviewVersion,
    uid: &str,
    mutates: bool,
) -> Result<ReviewResponse, ReviewError> {
    let review = decode_review(bytes, media, version)?;
    let response =
        UncheckedResponse { value: &review["response"], claimed: declared_type(&review) };
    let read = response.read()?;
    Ok(response.validate(read, version, uid, mutates)?)
}

/// Decodes a response body. Compat: at this stage, a missing `kind` or `apiVersion` is treated as
/// the expected value.
fn decode_review(
    bytes: &[u8],
    media: &str,
    version: ReviewVersion,
) -> Result<Value, UndecodableReview> {
    if bytes.is_empty() {
        let media = if media.is_empty() { "application/json" } else { media };
        return Err(UndecodableReview::Empty(media.to_owned()));
    }
    let is_json = bytes.trim_ascii_start().starts_with(b"{");
    let read = if is_json { decode::json } else { decode::yaml };
    let review = read(bytes, Limits::default())?.value;
    let declared = decode::type_meta(&review)?;
    let expected = version.api_version();
    let or =
        |text: String, expected: &str| if text.is_empty() { expected.to_owned() } else { text };
    let (kind, api_version) = (or(declared.kind, KIND), or(declared.api_version, expected));
    let is_known = ReviewVersion::ALL.iter().any(|known| known.api_version() == api_version);
    if kind != KIND || !is_known {
        return Err(UnregisteredKind::new(&kind, &api_version).into());
    }
    if api_version != expected {
        let short = |version: &str| version.rsplit('/').next().unwrap_or_default().to_owned();
        let (actual, expected) = (short(&api_version), short(expected));
        return Err(UndecodableReview::Version { actual, expected });
    }
    Ok(review)
}

/// Formats the type that a response declares in the way that Go prints a GroupVersionKind.
fn declared_type(review: &Value) -> String {
    let text = |name: &str| review[name].as_str().unwrap_or_default();
    let (group, version) = text("apiVersion").split_once('/').unwrap_or_default();
    format!("{group}/{version}, Kind={}", text("kind"))
}

/// The `response` field of an AdmissionReview, before the types of its fields have been checked.
struct UncheckedResponse<'a> {
    value: &'a Value,
    /// The group, version and kind that the enclosing AdmissionReview declares.
    claimed: String,
}

impl UncheckedResponse<'_> {
    fn field(
        &self,
        name: &'static str,
        kind: &'static str,
        fits: fn(&Value) -> bool,
    ) -> Result<&Value, UndecodableReview> {
        let value = &self.value[name];
        if value.is_null() || fits(value) {
            return Ok(value);
        }
        Err(UndecodableReview::FieldType { actual: decode::type_name(value), name, kind })
    }

    fn text(&self, name: &'static str) -> Result<String, UndecodableReview> {
        let value = self.field(name, "string", Value::is_string)?;
        Ok(value.as_str().unwrap_or_default().to_owned())
    }

    fn read(&self) -> Result<ReviewResponse, UndecodableReview> {
        let patch = values::base64::decode(self.text("patch")?)?;
        let warnings = self.field("warnings", "[]string", Value::is_array)?.as_array();
        let warnings = warnings.into_iter().flatten().filter_map(Value::as_str);
        let annotations = self.field("auditAnnotations", "map[string]string", Value::is_object)?;
        let annotations = annotations.as_object().into_iter().flatten();
        let annotations =
            annotations.filter_map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned())));
        Ok(ReviewResponse {
            is_allowed: self.field("allowed", "bool", Value::is_boolean)? == true,
            status: self.field("status", "v1.Status", Value::is_object)?.clone(),
            patch,
            patch_type: self.text("patchType")?,
            warnings: truncate_warnings(warnings),
            annotations: annotations.collect(),
        })
    }

    fn validate(
        &self,
        mut read: ReviewResponse,
        version: ReviewVersion,
        uid: &str,
        mutates: bool,
    ) -> Result<ReviewResponse, InvalidReview> {
        if self.value.is_null() {
            return Err(InvalidReview::Absent);
        }
        // Compat: kube-apiserver does not apply the remaining checks to v1beta1 responses.
        if version == ReviewVersion::V1beta1 {
            if !mutates {
                read.patch.clear();
            }
            "JSONPatch".clone_into(&mut read.patch_type);
            return Ok(read);
        }
        let given = self.text("uid")?;
        if given != uid {
            return Err(InvalidReview::Uid { expected: uid.to_owned(), actual: given });
        }
        let expected = format!("{}, Kind={KIND}", version.api_version());
        if self.claimed != expected {
            return Err(InvalidReview::Type { expected, actual: self.claimed.clone() });
        }
        let (has_patch, has_type) = (!read.patch.is_empty(), !self.value["patchType"].is_null());
        Err(match (mutates, has_patch, has_type) {
            (true, true, false) => InvalidReview::MissingPatchType,
            (true, false, true) => InvalidReview::MissingPatch,
            (true, true, true) if read.patch_type.is_empty() => InvalidReview::EmptyPatchType,
            (false, true, _) => InvalidReview::Mutation("patch"),
            (false, _, true) => InvalidReview::Mutation("patchType"),
            _ => return Ok(read),
        })
    }
}
