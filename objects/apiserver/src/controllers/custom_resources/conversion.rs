//! Calls the conversion webhook of a CustomResourceDefinition (CRD) and validates its response.
//!
//! Invariant: the only metadata that a webhook can change is an object's labels and annotations.
//! Compat: the error messages are kube-apiserver's.

use std::sync::Weak;
use std::time::Duration;

use api_base::calls::{CallError, CallLimits, CallResponse, Caller, Destination};
use api_base::status::{FieldErrors, quoted};
use api_base::tables::read::{text, texts};
use api_base::validation::at::At;
use api_base::validation::{checks, metadata};
use async_trait::async_trait;
use registry::custom::{ConversionError, VersionConverter};
use registry::{Registry, object};
use resources::admissionregistration::webhook_client::{destination, error_message};
use resources::core::service::resolver::ServiceResolver;
use schema::decode::{self, DecodeError, Limits};
use schema::{Value, size};
use serde_json::json;

const KIND: &str = "ConversionReview";
const V1: &str = "apiextensions.k8s.io/v1";
const V1BETA1: &str = "apiextensions.k8s.io/v1beta1";
/// The limits of a conversion call. The timeout is kube-apiserver's. The size is the base, to
/// which [`response_limits`] adds what the review needs.
const LIMITS: CallLimits =
    CallLimits { timeout: Duration::from_secs(30), response_bytes_max: 16 * 1024 * 1024 };

/// The call to a conversion webhook returned no converted objects.
#[derive(Debug, thiserror::Error)]
enum ConversionCallError {
    #[error("no supported conversion review versions")]
    NoReviewVersion,
    #[error("the server is stopping")]
    Stopping,
    #[error(transparent)]
    Client(CallError),
    #[error("Post {}: {error}", quoted(.url))]
    Post { url: String, error: CallError },
    /// The webhook reported a failure, with its HTTP status or in its result.
    #[error("{0}")]
    Reported(String),
    #[error("0-length response with status code: {code} and content type: {media}")]
    Empty { code: u16, media: String },
    #[error("{}", .0.in_body())]
    Syntax(#[from] DecodeError),
    #[error("expected webhook response of {expected}, got {got}")]
    Type { expected: String, got: String },
    #[error("no response provided")]
    NoResponse,
    #[error("expected response.uid={expected}, got {got}")]
    Uid { expected: String, got: String },
    #[error("response.result.status was '{0}', not 'Success'")]
    Unsuccessful(String),
}

/// A conversion webhook returned an object with changes that it may not make.
#[derive(Debug, thiserror::Error)]
enum InvalidConversion {
    #[error("invalid {name} (expected {expected}, received {received})")]
    Type { name: &'static str, expected: String, received: String },
    #[error("must have the same {name}: {before} != {after}")]
    Identity { name: &'static str, before: String, after: String },
    #[error("missing metadata in converted object")]
    NoMetadata,
    #[error("invalid metadata.{field} of type {found} in converted object")]
    MapType { field: &'static str, found: &'static str },
    #[error("metadata.{field}[{key}] must be a string, but is {found} in converted object")]
    EntryType { field: &'static str, key: String, found: &'static str },
    #[error("{}", .0.aggregate().unwrap_or_default())]
    Entries(FieldErrors),
}

/// A client for the conversion webhook of one CRD.
#[derive(Debug)]
pub(super) struct ConversionWebhook {
    /// The registry, used to resolve the endpoints of Services. The reference is weak because the
    /// registry owns the resource that owns this webhook.
    registry: Weak<Registry>,
    destination: Result<Destination, CallError>,
    /// The `apiVersion` of the ConversionReviews to send, or `None` if the webhook accepts no
    /// version that Engram supports.
    review: Option<&'static str>,
    caller: Caller,
}

impl ConversionWebhook {
    /// Creates the client from a CRD's `spec.conversion.webhook`.
    pub(super) fn new(webhook: &Value, registry: Weak<Registry>) -> Self {
        let mut versions = texts(webhook, "conversionReviewVersions").into_iter();
        let review = versions.find_map(|version| match version {
            "v1" => Some(V1),
            "v1beta1" => Some(V1BETA1),
            _ => None,
        });
        let destination = destination(&webhook["clientConfig"]);
        Self { registry, destination, review, caller: Caller::default() }
    }

    /// Calls the webhook and returns the converted objects of a successful response, without
    /// validating them.
    async fn call(
        &self,
        objects: &[Value],
        desired_version: &str,
    ) -> Result<Vec<Value>, ConversionCallError> {
        let version = self.review.ok_or(ConversionCallError::NoReviewVersion)?;
        let destination = self
            .destination
            .as_ref()
            .map_err(|error| ConversionCallError::Client(error.clone()))?;
        let registry = self.registry.upgrade().ok_or(ConversionCallError::Stopping)?;
        let services = ServiceResolver(&registry);
        let uid = registry.seams().uid();
        let request = json!({"uid": uid, "desiredAPIVersion": desired_version, "objects": objects});
        // Compat: the review includes an empty response, because some webhooks fill in the response
        // that they receive.
        let response = json!({"uid": "", "convertedObjects": null, "result": {"metadata": {}}});
        let review =
            json!({"kind": KIND, "apiVersion": version, "request": request, "response": response});
        let query = format!("timeout={}s", LIMITS.timeout.as_secs());
        let body = review.to_string();
        let (call_limits, limits) = response_limits(&review, &body);
        let http_response =
            self.caller.post(destination, &services, &query, body.into(), call_limits);
        let http_response = http_response.await.map_err(|error| match error {
            CallError::Setup(_) | CallError::Broken(_) | CallError::TooLarge(_) => {
                ConversionCallError::Client(error)
            }
            _ => ConversionCallError::Post { url: destination.display_url(&query), error },
        })?;
        converted_objects(decode_response(&http_response, limits)?, version, &uid)
    }
}

#[async_trait]
#[outline::bodies]
impl VersionConverter for ConversionWebhook {
    async fn convert(
        &self,
        objects: Vec<Value>,
        desired_version: &str,
    ) -> Result<Vec<Value>, ConversionError> {
        let kind = objects.first().map(format_type).unwrap_or_default();
        let response = self.call(&objects, desired_version).await;
        let mut converted = response.map_err(|error| ConversionError::Call {
            kind: kind.clone(),
            reason: error.to_string(),
        })?;
        let (returned, expected) = (converted.len(), objects.len());
        if returned != expected {
            return Err(ConversionError::Count { kind, returned, expected });
        }
        for (index, (sent, new)) in objects.into_iter().zip(&mut converted).enumerate() {
            let invalid = |part: &str, reason: InvalidConversion| ConversionError::Invalid {
                kind: kind.clone(),
                part: part.to_owned(),
                reason: reason.to_string(),
            };
            check_type(&sent, new, desired_version)
                .map_err(|reason| invalid(&format!("object at index {index}"), reason))?;
            check_identity(&sent, new).map_err(|reason| invalid("object", reason))?;
            restore_metadata(sent, new).map_err(|reason| invalid("metadata", reason))?;
        }
        Ok(converted)
    }
}

/// Formats an object's type for error messages, for example `example.com/v1, Kind=Widget`.
fn format_type(object: &Value) -> String {
    let api_version = text(object, "apiVersion");
    let slash = if api_version.contains('/') { "" } else { "/" };
    format!("{slash}{api_version}, Kind={}", text(object, "kind"))
}

/// Returns the limits on the response to a review, which grow with the review. A response has the
/// objects that were sent, and has them twice if the webhook leaves the request in it.
fn response_limits(review: &Value, body: &str) -> (CallLimits, Limits) {
    let response_bytes_max = LIMITS.response_bytes_max + 2 * body.len();
    let limits = Limits {
        // Objects are nested three levels deep in a ConversionReview.
        depth_max: size::depth(review).max(size::STORED_DEPTH_MAX + 3),
        objects_max: size::OBJECTS_MAX + 2 * size::count_objects(body.as_bytes()),
        ..Limits::default()
    };
    (CallLimits { response_bytes_max, ..LIMITS }, limits)
}

fn decode_response(response: &CallResponse, limits: Limits) -> Result<Value, ConversionCallError> {
    let CallResponse { code, media, body, .. } = response;
    if !(200..=206).contains(code) {
        return Err(ConversionCallError::Reported(error_message(response)));
    }
    if body.is_empty() {
        return Err(ConversionCallError::Empty { code: *code, media: media.clone() });
    }
    let read = if body.trim_ascii_start().starts_with(b"{") { decode::json } else { decode::yaml };
    let review = read(body, limits)?.value;
    decode::type_meta(&review)?;
    Ok(review)
}

fn converted_objects(
    mut review: Value,
    version: &str,
    uid: &str,
) -> Result<Vec<Value>, ConversionCallError> {
    // Compat: a v1beta1 response does not have to state its type or the UID of the request.
    let is_strict = version == V1;
    let (expected, got) = (format!("{version}, Kind={KIND}"), format_type(&review));
    if is_strict && expected != got {
        return Err(ConversionCallError::Type { expected, got });
    }
    let response = review.get_mut("response").filter(|response| response.is_object());
    let response = response.ok_or(ConversionCallError::NoResponse)?;
    if is_strict && response["uid"] != uid {
        let (expected, got) = (quoted(uid), quoted(text(response, "uid")));
        return Err(ConversionCallError::Uid { expected, got });
    }
    match (text(response, "result.status"), text(response, "result.message")) {
        ("Success", _) => {}
        (status, "") => {
            return Err(ConversionCallError::Unsuccessful(status.to_owned()));
        }
        (_, message) => return Err(ConversionCallError::Reported(message.to_owned())),
    }
    Ok(response["convertedObjects"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

fn check_type(sent: &Value, new: &Value, desired_version: &str) -> Result<(), InvalidConversion> {
    let fields =
        [("apiVersion", "groupVersion", desired_version), ("kind", "kind", text(sent, "kind"))];
    for (field, name, expected) in fields {
        let received = text(new, field);
        if received != expected {
            let (expected, received) = (expected.to_owned(), received.to_owned());
            return Err(InvalidConversion::Type { name, expected, received });
        }
    }
    Ok(())
}

fn check_identity(sent: &Value, new: &Value) -> Result<(), InvalidConversion> {
    for (field, name) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let (before, after) = (object::text(sent, field), object::text(new, field));
        if before != after {
            let (before, after) = (before.to_owned(), after.to_owned());
            return Err(InvalidConversion::Identity { name, before, after });
        }
    }
    Ok(())
}

/// Restores the original metadata on a converted object, keeping only the webhook's labels and
/// annotations.
fn restore_metadata(mut sent: Value, new: &mut Value) -> Result<(), InvalidConversion> {
    let returned = new.get("metadata").filter(|metadata| metadata.is_object());
    let returned = returned.ok_or(InvalidConversion::NoMetadata)?;
    for field in ["labels", "annotations"] {
        let map = &returned[field];
        if *map != sent["metadata"][field] {
            check_map(field, map)?;
            let filled = Some(map.clone()).filter(|map| *map != json!({}));
            object::set(&mut sent, field, filled.unwrap_or_default());
        }
    }
    new["metadata"] = sent["metadata"].take();
    Ok(())
}

fn check_map(field: &'static str, map: &Value) -> Result<(), InvalidConversion> {
    if !map.is_object() && !map.is_null() {
        let found = go_type(map);
        return Err(InvalidConversion::MapType { field, found });
    }
    let mut entries = map.as_object().into_iter().flatten();
    if let Some((key, value)) = entries.find(|(_, value)| !value.is_string()) {
        let found = go_type(value);
        return Err(InvalidConversion::EntryType { field, key: key.clone(), found });
    }
    let (root, mut errors) = (At::root(map), FieldErrors::new());
    match field {
        "labels" => checks::labels(&root.reported_as("metadata.labels").with(map), &mut errors),
        // Compat: kube-apiserver reports this field path in the singular.
        _ => metadata::annotations(&root.reported_as("metadata.annotation").with(map), &mut errors),
    }
    if errors.is_empty() { Ok(()) } else { Err(InvalidConversion::Entries(errors)) }
}

fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_that_repeats_its_request_is_within_the_limits() {
        let deep = (0..120).fold(json!(0), |inner, _| json!({"a": inner}));
        let wide = json!({"list": vec![json!({}); size::OBJECTS_MAX + 1]});
        let long = json!({"text": "a".repeat(LIMITS.response_bytes_max)});
        for object in [deep, wide, long] {
            let mut review = json!({"request": {"objects": [&object]}});
            let (call_limits, limits) = response_limits(&review, &review.to_string());
            review["response"] = json!({"convertedObjects": [object]});
            let response = review.to_string();
            assert!(response.len() <= call_limits.response_bytes_max);
            assert_eq!(decode::json(response.as_bytes(), limits).err(), None);
        }
    }
}
