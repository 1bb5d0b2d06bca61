//! Strict decoding of JSON and YAML into value trees. Duplicate keys are detected, depth and size
//! are bounded, and errors use the same messages as Kubernetes.
//!
//! Invariants: decoding never panics on any input. Memory is bounded by a constant times the input
//! size and, for YAML, by [`Limits::nodes_max`]. Must not know: kinds, fields or HTTP.

mod json;
mod yaml;
mod yaml_errors;
mod yaml_scalar;

use crate::Value;

/// The size limits for a decoded document.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum nesting depth of arrays and objects. Value trees are traversed and dropped
    /// recursively, so this also bounds the stack. Engram and its clients must be able to parse an
    /// accepted document again inside a list or a patch, and `serde_json` parses at most 127
    /// levels.
    pub depth_max: usize,
    /// The maximum number of objects. It counts non-empty objects, which take most of the memory of
    /// a value tree, and empty objects in lists, which defaulting can fill.
    pub objects_max: usize,
    /// The maximum number of values in a YAML document after its aliases are expanded.
    pub nodes_max: usize,
    /// The maximum total size of the strings in a YAML document after its aliases are expanded, in
    /// bytes.
    pub text_bytes_max: usize,
    /// The maximum number of duplicate keys to report.
    pub duplicates_max: usize,
    /// Whether objects under duplicate keys are merged, as when Go decodes into a struct. Otherwise
    /// the last value wins, as in untyped decoding.
    pub merge_duplicates: bool,
}

impl Default for Limits {
    /// Returns the limits for a request body.
    fn default() -> Self {
        Self {
            depth_max: 100,
            objects_max: crate::size::OBJECTS_MAX,
            nodes_max: 1_000_000,
            text_bytes_max: 16 << 20,
            duplicates_max: 100,
            merge_duplicates: true,
        }
    }
}

/// Returns the error message for a document that exceeds [`Limits::objects_max`].
fn too_many_objects(limits: Limits) -> String {
    format!("document has more than {} objects", limits.objects_max)
}

/// The maximum total size of the messages about the unknown and duplicate fields of one document,
/// in bytes. Every message repeats its path, and a path can contain a key as long as the document.
pub(crate) const FINDINGS_BYTES_MAX: usize = 1 << 20;

/// A decoded document with its warnings about duplicate keys.
#[derive(Clone, Debug, PartialEq)]
pub struct DecodedDocument {
    /// The decoded value. For duplicate keys the last value wins, unless the values are objects and
    /// merging is enabled.
    pub value: Value,
    /// The warnings about duplicate keys: `duplicate field "spec.replicas"` for JSON, `line 6: key
    /// "foo" already set in map` for YAML. Each warning appears once, in document order.
    pub duplicates: Vec<String>,
    /// The first line at which a YAML mapping repeats the key `apiVersion`, as it does if two
    /// objects lack a separator.
    pub second_object_line: Option<usize>,
}

/// An error for a document that cannot be decoded. It results in 400 BadRequest for any kind of
/// request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Invalid JSON, with the message of Go's `encoding/json`.
    #[error("{0}")]
    Json(String),
    /// YAML that is invalid or exceeds a limit.
    #[error("{0}")]
    Yaml(String),
    /// JSON that is not an object, or whose `apiVersion` or `kind` is not a string.
    #[error("{0}")]
    TypeMeta(String),
}

impl DecodeError {
    /// Returns the message for the response to a request that had this document as its body.
    pub fn in_body(&self) -> String {
        match self {
            Self::Json(text) | Self::TypeMeta(text) => {
                format!("couldn't get version/kind; json parse error: {text}")
            }
            Self::Yaml(text) => text.clone(),
        }
    }
}

/// Decodes one JSON document with only white space around it.
///
/// *Shape*: integers that fit 64 bits stay integers, and all other numbers are floats. Invalid
/// UTF-8 and lone surrogates become U+FFFD, as in Go.
pub fn json(bytes: &[u8], limits: Limits) -> Result<DecodedDocument, DecodeError> {
    json::read(bytes, limits)
}

/// Decodes the first YAML document of a stream, with the YAML 1.1 scalar types that Kubernetes
/// supports (`yes`, `off`, `0x10`, `1_000`). Later documents are ignored.
pub fn yaml(bytes: &[u8], limits: Limits) -> Result<DecodedDocument, DecodeError> {
    yaml::read(bytes, limits)
}

/// The declared type of a document. Missing parts are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeMeta {
    /// `apiVersion`, such as `apps/v1`.
    pub api_version: String,
    /// `kind`, such as `Deployment`.
    pub kind: String,
}

/// Reads `apiVersion` and `kind`.
///
/// Compat: these two names, unlike all others, match case-insensitively (`ApiVersion`), as with
/// Go's `encoding/json`; an exact match wins. A `null` document or field counts as missing.
pub fn type_meta(value: &Value) -> Result<TypeMeta, DecodeError> {
    let object = match value {
        Value::Null => return Ok(TypeMeta::default()),
        Value::Object(object) => object,
        other => {
            return Err(DecodeError::TypeMeta(format!(
                "json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \
                 \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \
                 \"json:\\\"kind,omitempty\\\"\" }}",
                type_name(other)
            )));
        }
    };
    let text = |name: &str| {
        let mut found = String::new();
        let folded = object.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        for value in folded.map(|(_, value)| value).chain(object.get(name)) {
            match value {
                Value::Null => {}
                Value::String(text) => found.clone_from(text),
                other => {
                    return Err(DecodeError::TypeMeta(format!(
                        "json: cannot unmarshal {} into Go struct field .{name} of type string",
                        type_name(other)
                    )));
                }
            }
        }
        Ok(found)
    };
    Ok(TypeMeta { api_version: text("apiVersion")?, kind: text("kind")? })
}

/// Returns the JSON type of a value as Go's error messages name it.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Returns the start of a request body, for the parentheses at the end of an error message. A body
/// that looks like JSON is shown as text, and any other body in hexadecimal.
pub fn body_summary(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 30;
    let (head, tail) = match bytes.get(..BYTES_MAX) {
        Some(head) if bytes.len() > BYTES_MAX => (head, " ..."),
        _ => (bytes, ""),
    };
    match head.first() {
        None => "<empty>".to_owned(),
        Some(b'{') => format!("{}{tail}", String::from_utf8_lossy(head)),
        Some(_) => {
            let hex: String = head.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{hex}{tail}")
        }
    }
}
