//! Builds the AdmissionReview request for a webhook, and decodes and validates the webhook's
//! response.
//!
//! Compat: the fields, the order of the checks and the error messages are kube-apiserver's.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schema::Value;
use schema::decode::{self, Limits};
use serde_json::json;

use super::webhook::ReviewVersion;
use crate::registry::ServedResource;
use crate::resources::admission_request::{AdmissionRequest, bounded_warnings};
use crate::status::UnregisteredKind;
use crate::status::quoted;

const KIND: &str = "AdmissionReview";

/// A webhook's decoded AdmissionReview response.
#[derive(Debug, Default)]
pub(super) struct ReviewAnswer {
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
    Undecodable(String),
    /// The review does not fit the request.
    #[error("received invalid webhook response: {0}")]
    Invalid(String),
}

/// Builds the AdmissionReview request body for the request's objects, in the API version of `row`.
pub(super) fn question(
    request: &AdmissionRequest<'_>,
    row: &ServedResource,
    version: ReviewVersion,
    uid: &str,
    [new, old]: [&Value; 2],
) -> Bytes {
    let mut question = request.attributes(row);
    question["uid"] = uid.into();
    question["object"] = new.clone();
    question["oldObject"] = old.clone();
    let api_version = version.api_version();
    let review = json!({"kind": KIND, "apiVersion": api_version, "request": question});
    Bytes::from(review.to_string())
}

/// Decodes and validates a webhook's response.
///
/// *Errors*: a message fragment that explains why the body is not a valid response to this review.
pub(super) fn read(
    bytes: &[u8],
    media: &str,
    version: ReviewVersion,
    uid: &str,
    mutates: bool,
) -> Result<ReviewAnswer, ReviewError> {
    let review = decoded(bytes, media, version).map_err(ReviewError::Undecodable)?;
    let response = Response { value: &review["response"], claimed: type_of(&review) };
    let read = response.read().map_err(ReviewError::Undecodable)?;

    response.check(read, version, uid, mutates).map_err(ReviewError::Invalid)
}

/// Decodes a response body. Compat: at this stage, a missing `kind` or `apiVersion` is treated as
/// the expected value.
fn decoded(bytes: &[u8], media: &str, version: ReviewVersion) -> Result<Value, String> {
    if bytes.is_empty() {
        let media = if media.is_empty() { "application/json" } else { media };
        return Err(format!("0-length response with status code: 200 and content type: {media}"));
    }
    let is_json = bytes.trim_ascii_start().starts_with(b"{");
    let read = if is_json { decode::json } else { decode::yaml };
    let review = read(bytes, Limits::default()).map_err(|error| error.in_body())?.value;
    let said = decode::type_meta(&review).map_err(|error| error.in_body())?;
    let wanted = version.api_version();
    let or = |text: String, wanted: &str| if text.is_empty() { wanted.to_owned() } else { text };
    let (kind, api_version) = (or(said.kind, KIND), or(said.api_version, wanted));
    let is_known = ReviewVersion::ALL.iter().any(|known| known.api_version() == api_version);
    if kind != KIND || !is_known {
        return Err(UnregisteredKind::new(&kind, &api_version).to_string());
    }
    if api_version != wanted {
        let short = |version: &str| version.rsplit('/').next().unwrap_or_default().to_owned();
        let (is, wanted) = (short(&api_version), short(wanted));
        return Err(format!("converting ({is}.{KIND}) to ({wanted}.{KIND}): unknown conversion"));
    }
    Ok(review)
}

/// Formats the type that a response declares in the way that Go prints a GroupVersionKind.
fn type_of(review: &Value) -> String {
    let text = |name: &str| review[name].as_str().unwrap_or_default();
    let (group, version) = text("apiVersion").split_once('/').unwrap_or_default();
    format!("{group}/{version}, Kind={}", text("kind"))
}

/// The `response` field of an AdmissionReview, before the types of its fields have been checked.
struct Response<'a> {
    value: &'a Value,
    /// The group, version and kind that the enclosing AdmissionReview declares.
    claimed: String,
}

impl Response<'_> {
    fn member(&self, name: &str, kind: &str, fits: fn(&Value) -> bool) -> Result<&Value, String> {
        let value = &self.value[name];
        if value.is_null() || fits(value) {
            return Ok(value);
        }
        let is = decode::type_name(value);
        let place = format!("AdmissionResponse.response.{name}");
        Err(format!("json: cannot unmarshal {is} into Go struct field {place} of type {kind}"))
    }

    fn text(&self, name: &str) -> Result<String, String> {
        let value = self.member(name, "string", Value::is_string)?;
        Ok(value.as_str().unwrap_or_default().to_owned())
    }

    fn read(&self) -> Result<ReviewAnswer, String> {
        let patch = STANDARD.decode(self.text("patch")?).map_err(|error| error.to_string())?;
        let warnings = self.member("warnings", "[]string", Value::is_array)?.as_array();
        let warnings = warnings.into_iter().flatten().filter_map(Value::as_str);
        let notes = self.member("auditAnnotations", "map[string]string", Value::is_object)?;
        let notes = notes.as_object().into_iter().flatten();
        let notes =
            notes.filter_map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned())));
        Ok(ReviewAnswer {
            is_allowed: self.member("allowed", "bool", Value::is_boolean)? == true,
            status: self.member("status", "v1.Status", Value::is_object)?.clone(),
            patch,
            patch_type: self.text("patchType")?,
            warnings: bounded_warnings(warnings),
            annotations: notes.collect(),
        })
    }

    fn check(
        &self,
        mut read: ReviewAnswer,
        version: ReviewVersion,
        uid: &str,
        mutates: bool,
    ) -> Result<ReviewAnswer, String> {
        if self.value.is_null() {
            return Err("webhook response was absent".to_owned());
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
            let (uid, given) = (quoted(uid), quoted(&given));
            return Err(format!("expected response.uid={uid}, got {given}"));
        }
        let wanted = format!("{}, Kind={KIND}", version.api_version());
        if self.claimed != wanted {
            return Err(format!("expected webhook response of {wanted}, got {}", self.claimed));
        }
        let (has_patch, has_type) = (!read.patch.is_empty(), !self.value["patchType"].is_null());
        let fault = match (mutates, has_patch, has_type) {
            (true, true, false) => "webhook returned response.patch but not response.patchType",
            (true, false, true) => "webhook returned response.patchType but not response.patch",
            (true, true, true) if read.patch_type.is_empty() => {
                "webhook returned invalid response.patchType of \"\""
            }
            (false, true, _) => "validating webhook may not return response.patch",
            (false, _, true) => "validating webhook may not return response.patchType",
            _ => return Ok(read),
        };
        Err(fault.to_owned())
    }
}
