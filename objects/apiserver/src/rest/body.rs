//! Reads a request body within limits and decodes it according to its media type.
//!
//! Invariants: no more than the size limit is ever buffered; errors have kube-apiserver's messages,
//! and no input causes a panic. Must not know: what is done with the object.

use api_base::calls::CallBody;
use api_base::status::{Reason, Status, UnregisteredKind};
use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use registry::{BodyType, CustomRules, Input, errors, fields};
use schema::decode::{self, Limits, TypeMeta};
use schema::types::Schema;
use schema::{Value, protobuf, typed};

use super::limits::BODY_BYTES_MAX;
use crate::audit::AuditedBody;

/// The body of a request that has passed the filters.
pub(super) type RequestBody<'a> = AuditedBody<&'a mut CallBody>;

/// The supported media types of an object in a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Media {
    Json,
    Yaml,
    Protobuf,
}

/// The accepted media types, as listed in the error for an unsupported type.
const ACCEPTED: [&str; 3] =
    ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];

/// The only body that may have another version than its path. It has the fields of `policy/v1`.
/// *Source*: `EvictionREST` is the only `GroupVersionAcceptor` in Kubernetes.
const OLD_EVICTION: (&str, &str, &str) = ("policy", "v1beta1", "Eviction");

impl Media {
    /// Reads the `Content-Type`; JSON if it is missing. *Errors*: an unsupported media type.
    pub(crate) fn of(content_type: Option<&str>) -> Result<Self, Status> {
        match media_type(content_type).as_deref() {
            Some("" | "application/json") => Ok(Media::Json),
            Some("application/yaml") => Ok(Media::Yaml),
            Some("application/vnd.kubernetes.protobuf") => Ok(Media::Protobuf),
            _ => Err(Status::unsupported_media_type(&ACCEPTED)),
        }
    }
}

/// Returns the media type in lower case and without parameters. Returns an empty string if the
/// header is missing, and `None` if it is invalid.
pub(crate) fn media_type(content_type: Option<&str>) -> Option<String> {
    let Some(text) = content_type else { return Some(String::new()) };
    let mut parts = text.split(';').map(str::trim);
    let media = parts.next().unwrap_or_default().to_ascii_lowercase();
    let parameters = parts.all(|part| part.is_empty() || part.contains('='));
    (parameters && (media.is_empty() || media.contains('/'))).then_some(media)
}

/// Reads a whole request body. *Errors*: the body is too large, or the client disconnected.
pub(crate) async fn read<B>(body: B) -> Result<Bytes, Status>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Status::too_large(&format!("limit is {BODY_BYTES_MAX}")))
        }
        Err(error) => Err(Status::bad_request(format!("unable to read the body: {error}"))),
    }
}

/// Estimates the size in bytes of the JSON that a body expands to, without decoding it. YAML
/// aliases and the `copy` operations of a JSON patch multiply the size; the estimate errs on the
/// large side.
pub(crate) fn expanded_bytes(content_type: Option<&str>, bytes: &[u8]) -> usize {
    /// The maximum expansion by YAML aliases: the reader allows 99 of 100 values to come from
    /// aliases.
    const ALIAS_FACTOR: usize = 100;
    let has = |word: &[u8]| bytes.windows(word.len()).any(|window| window == word);
    match media_type(content_type).unwrap_or_default().as_str() {
        "application/json-patch+json" if has(b"\"copy\"") || has(b"\\u006") || has(b"\\u007") => {
            BODY_BYTES_MAX
        }
        media if media.ends_with("yaml") && bytes.contains(&b'&') && bytes.contains(&b'*') => {
            bytes.len() * ALIAS_FACTOR
        }
        _ => bytes.len(),
    }
}

/// Decodes an object of the expected kind.
///
/// *Errors*: the body is not an object, has another kind or version, or has values of the wrong
/// type.
pub(crate) fn object(
    schema: &Schema,
    wanted: &BodyType,
    custom: Option<&CustomRules>,
    media: Media,
    bytes: &[u8],
) -> Result<Input, Status> {
    let rejected = |kind: &str, version: &str, reason: &dyn std::fmt::Display| {
        Status::bad_request(format!(
            "{kind} in version {version:?} cannot be handled as a {}: {reason}",
            wanted.kind
        ))
    };
    let unrecognized = |reason: String| {
        Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {reason} ({})",
            wanted.kind,
            decode::body_summary(bytes)
        ))
    };
    let (value, mut findings) = match media {
        Media::Protobuf => return from_protobuf(schema, wanted, bytes, &unrecognized),
        Media::Json => decode::json(bytes, Limits::default()),
        Media::Yaml => decode::yaml(bytes, Limits::default()),
    }
    .map(|decoded| (decoded.value, decoded.duplicates))
    .map_err(|error| unrecognized(error.in_body()))?;
    let meta = decode::type_meta(&value).map_err(|error| unrecognized(error.in_body()))?;
    if custom.is_some() {
        check_custom_kind(wanted, &meta, &value, bytes, &unrecognized)?;
    }
    check_kind(schema, wanted, &meta, &rejected, &unrecognized).map_err(|status| {
        // Compat: the body is first decoded as the kind that it declares, and that error takes
        // precedence.
        let (group, version) = meta.api_version.split_once('/').unwrap_or(("", &meta.api_version));
        let itself = schema.kind(group, version, &meta.kind);
        let read = itself.map(|id| typed::normalize(schema, id, value.clone()));
        match read {
            Some(Err(error)) => rejected(&meta.kind, version, &error),
            _ => status,
        }
    })?;
    if media == Media::Json && custom.is_none() {
        findings = typed::strict_findings(schema, wanted.type_id, bytes, &value, findings);
    } else {
        findings.extend(typed::unknown_fields(schema, wanted.type_id, &value));
    }
    let mut value = if value.is_null() { Value::Object(Default::default()) } else { value };
    let empty_parts = typed::empty_parts(schema, wanted.type_id, &value);
    fields::mark_reset(&mut value);
    let mut value = typed::normalize_sent(schema, wanted.type_id, value).map_err(|error| {
        // Compat: the metadata of a custom object is decoded separately, which changes the error's
        // path.
        let custom_message = error.message.replace("ObjectMeta.metadata.", "ObjectMeta.");
        let detail: &dyn std::fmt::Display =
            if custom.is_some() { &custom_message } else { &error };
        rejected(wanted.kind, wanted.version, detail)
    })?;
    set_type_meta(&mut value, wanted);
    if let Some(rules) = custom {
        let unknown = rules.read(&mut value);
        findings.extend(
            unknown.map_err(|reason| rejected(wanted.kind, wanted.version, &reason.to_string()))?,
        );
    }
    Ok(Input { value, findings, empty_parts })
}

fn from_protobuf(
    schema: &Schema,
    wanted: &BodyType,
    bytes: &[u8],
    unrecognized: &dyn Fn(String) -> Status,
) -> Result<Input, Status> {
    let envelope = protobuf::envelope(bytes).map_err(|error| unrecognized(error.to_string()))?;
    let meta = TypeMeta { api_version: envelope.api_version, kind: envelope.kind };
    let rejected = |kind: &str, version: &str, reason: &dyn std::fmt::Display| {
        Status::bad_request(format!(
            "{kind} in version {version:?} cannot be handled as a {}: {reason}",
            wanted.kind
        ))
    };
    // A kind or version that is missing from the envelope defaults to the expected value.
    check_kind(schema, wanted, &meta, &rejected, unrecognized)?;
    let mut value = protobuf::decode_request(schema, wanted.type_id, bytes)
        .map_err(|error| rejected(wanted.kind, wanted.version, &error))?;
    set_type_meta(&mut value, wanted);
    Ok(Input { value, ..Input::default() })
}

/// Checks the kind and version of a custom object. Compat: a missing kind cannot be inferred,
/// because custom objects have no Go types, and a wrong kind in the same group is reported only as
/// a validation error.
fn check_custom_kind(
    wanted: &BodyType,
    meta: &TypeMeta,
    value: &Value,
    bytes: &[u8],
    unrecognized: &dyn Fn(String) -> Status,
) -> Result<(), Status> {
    let text = String::from_utf8_lossy(bytes);
    if meta.kind.is_empty() {
        return Err(unrecognized(format!("Object 'Kind' is missing in '{text}'")));
    }
    if meta.api_version != api_version(wanted.group, wanted.version) {
        return Err(Status::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({})",
            meta.api_version,
            api_version(wanted.group, wanted.version),
        )));
    }
    if meta.kind != wanted.kind {
        let name = value["metadata"]["name"].as_str().unwrap_or_default();
        return Err(errors::custom_kind_mismatch(wanted, &meta.kind, name));
    }
    Ok(())
}

/// Checks that a body declares the expected type.
fn check_kind(
    schema: &Schema,
    wanted: &BodyType,
    meta: &TypeMeta,
    rejected: &dyn Fn(&str, &str, &dyn std::fmt::Display) -> Status,
    unrecognized: &dyn Fn(String) -> Status,
) -> Result<(), Status> {
    let kind = if meta.kind.is_empty() { wanted.kind } else { &meta.kind };
    let (group, version) = match meta.api_version.split('/').collect::<Vec<_>>()[..] {
        [""] | ["", ""] => (wanted.group, wanted.version),
        [group, ""] if group == wanted.group => (group, wanted.version),
        [version] => ("", version),
        [group, version] => (group, version),
        _ => {
            let text = &meta.api_version;
            return Err(unrecognized(format!("unexpected GroupVersion string: {text}")));
        }
    };
    let is_accepted = version == wanted.version || (group, version, kind) == OLD_EVICTION;
    if (group, kind) == (wanted.group, wanted.kind) && is_accepted {
        return Ok(());
    }
    if schema.kind(group, version, kind).is_none() {
        let reason = UnregisteredKind::new(kind, &api_version(group, version)).to_string();
        return Err(rejected(kind, version, &reason));
    }
    if (group, kind) != (wanted.group, wanted.kind) {
        let internal = wanted.group.split('.').next().filter(|group| !group.is_empty());
        let internal = internal.unwrap_or("core");
        let reason = format!(
            "converting ({version}.{kind}) to ({internal}.{}): unknown conversion",
            wanted.kind
        );
        return Err(rejected(kind, version, &reason));
    }
    Err(Status::bad_request(format!(
        "the API version in the data ({}) does not match the expected API version ({})",
        api_version(group, version),
        api_version(wanted.group, wanted.version),
    )))
}

fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn set_type_meta(value: &mut Value, wanted: &BodyType) {
    if let Value::Object(map) = value {
        map.insert("kind".to_owned(), wanted.kind.into());
        map.insert("apiVersion".to_owned(), api_version(wanted.group, wanted.version).into());
    }
}

/// Decodes `DeleteOptions`. Returns `None` if the body is empty.
pub(crate) fn delete_options(
    schema: &Schema,
    content_type: Option<&str>,
    bytes: &[u8],
) -> Result<Option<Value>, Status> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let media = Media::of(content_type)?;
    let bad = |reason: &dyn std::fmt::Display| Status::bad_request(reason.to_string());
    let id = schema.kind("", "v1", "DeleteOptions").ok_or_else(|| {
        Status::plain(500, Reason::InternalError, "the schema has no DeleteOptions")
    })?;
    let value = match media {
        Media::Protobuf => {
            return protobuf::decode_request(schema, id, bytes)
                .map(Some)
                .map_err(|error| bad(&error));
        }
        Media::Json => decode::json(bytes, Limits::default()),
        Media::Yaml => decode::yaml(bytes, Limits::default()),
    }
    .map_err(|error| bad(&error.in_body()))?
    .value;
    let meta = decode::type_meta(&value).map_err(|error| bad(&error.in_body()))?;
    if !meta.kind.is_empty() && meta.kind != "DeleteOptions" {
        let version = match meta.api_version.as_str() {
            "" => "meta.k8s.io/v1",
            text => text,
        };
        return Err(bad(&UnregisteredKind::new(&meta.kind, version)));
    }
    if value.is_null() {
        return Ok(None);
    }
    typed::normalize(schema, id, value).map(Some).map_err(|error| bad(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(body: &str) -> Result<Input, String> {
        let schema = Schema::builtin();
        let type_id = schema.kind("", "v1", "Namespace").expect("built in");
        let wanted = BodyType { group: "", version: "v1", kind: "Namespace", type_id };
        object(schema, &wanted, None, Media::Json, body.as_bytes()).map_err(|status| status.message)
    }

    #[test]
    fn wrong_kind_or_version_is_rejected_with_the_kube_apiserver_message() {
        let table = [
            (
                r#"{"kind":"Pod","apiVersion":"v1"}"#,
                "Pod in version \"v1\" cannot be handled as a Namespace: converting (v1.Pod) to \
                 (core.Namespace): unknown conversion",
            ),
            (
                r#"{"kind":"Secret","apiVersion":"v1","data":{"k":"v"}}"#,
                "Secret in version \"v1\" cannot be handled as a Namespace: illegal base64 data \
                 at input byte 0",
            ),
            (
                r#"{"kind":"Namespace","apiVersion":"v2"}"#,
                "Namespace in version \"v2\" cannot be handled as a Namespace: no kind \
                 \"Namespace\" is registered for version \"v2\" in scheme \
                 \"pkg/runtime/scheme.go:111\"",
            ),
            (
                r#"{"kind":"Foo","apiVersion":"a/b/c"}"#,
                "the object provided is unrecognized (must be of type Namespace): unexpected \
                 GroupVersion string: a/b/c ({\"kind\":\"Foo\",\"apiVersion\":\"a/ ...)",
            ),
            (
                "x=y",
                "the object provided is unrecognized (must be of type Namespace): couldn't get \
                 version/kind; json parse error: invalid character 'x' looking for beginning of \
                 value (783d79)",
            ),
            (
                "",
                "the object provided is unrecognized (must be of type Namespace): couldn't get \
                 version/kind; json parse error: unexpected end of JSON input (<empty>)",
            ),
        ];
        for (body, wanted) in table {
            assert_eq!(decoded(body).map(|input| input.value), Err(wanted.to_owned()), "{body}");
        }
    }

    #[test]
    fn duplicated_unknown_field_is_reported_only_as_unknown() {
        let input = decoded(r#"{"metadata":{"name":"a"},"bar":2,"bar":3}"#).expect("valid");
        assert_eq!(input.findings, ["unknown field \"bar\""]);
    }

    #[test]
    fn missing_kind_and_api_version_default_to_the_expected_type() {
        let input = decoded(r#"{"metadata":{"name":"a"}}"#).expect("valid");
        assert_eq!(input.value["kind"], "Namespace");
        assert_eq!(input.value["apiVersion"], "v1");
    }

    #[test]
    fn content_type_selects_the_decoder_or_returns_415() {
        let media = |text| Media::of(Some(text)).map_err(|status| status.code);
        assert_eq!(Media::of(None).map_err(|status| status.code), Ok(Media::Json));
        assert_eq!(media("application/json; charset=utf-8"), Ok(Media::Json));
        assert_eq!(media("application/yaml"), Ok(Media::Yaml));
        assert_eq!(media("application/vnd.kubernetes.protobuf"), Ok(Media::Protobuf));
        assert_eq!(media("application/cbor"), Err(415));
        assert_eq!(media("garbage;;;"), Err(415));
    }

    #[test]
    fn json_patch_is_estimated_as_large_only_with_a_copy_operation() {
        let bytes =
            |text: &str| expanded_bytes(Some("application/json-patch+json"), text.as_bytes());
        assert_eq!(bytes(r#"[{"op":"copy"}]"#), BODY_BYTES_MAX);
        assert!(bytes(r#"[{"op":"add","value":"copyright"}]"#) < 100);
    }
}
