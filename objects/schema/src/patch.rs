//! The three kinds of patches: JSON patch (RFC 6902), merge patch (RFC 7396) and strategic merge
//! patch, which merges lists as the schema specifies.
//!
//! Invariants: a patch is applied completely or not at all, the input document is not modified, and
//! nothing panics. Errors use kube-apiserver's messages. Must not know: HTTP, storage.

mod go_text;
mod json;
mod json_errors;
mod merge;
mod order;
mod restore;
mod strategic;
mod strategic_errors;

use crate::Value;
use crate::decode::{self, Limits, type_name};
use crate::types::{Schema, TypeId};

pub use go_text::go_text;
pub(crate) use go_text::go_type;
pub use restore::{RestoreError, restore_types};

/// How many operations a JSON patch may have.
pub const JSON_PATCH_OPERATIONS_MAX: usize = 10_000;

/// How many bytes of values the `copy` operations of a JSON patch may add.
pub const JSON_PATCH_COPY_BYTES_MAX: usize = 3 << 20;

/// An error from parsing or applying a patch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PatchError {
    /// The class of the error, which determines the response status.
    pub class: PatchErrorClass,
    /// The message of the response. For [`PatchErrorClass::Invalid`], this is the detail of the
    /// single cause.
    pub message: String,
    /// A more detailed description for logs. May be empty.
    pub cause: String,
}

/// The kinds of error responses to a failed patch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PatchErrorClass {
    /// 400 BadRequest: the patch does not parse, or does not apply to this kind.
    BadRequest,
    /// 422 Invalid with empty `details`: the patch is well-formed, but cannot be applied to this
    /// object.
    Unprocessable,
    /// A `test` operation of a JSON patch failed. The response is that of `Unprocessable`.
    TestFailed,
    /// 422 Invalid without kind and name, with one cause on the field `patch`: the result is not a
    /// valid object of this kind.
    Invalid {
        /// The value of the cause: the patch, as Go prints it.
        value: String,
    },
    /// 413 RequestEntityTooLarge: the patch exceeds a limit.
    TooLarge,
    /// 500 without a reason, which kube-apiserver returns for unclassified errors.
    Internal,
}

impl PatchError {
    fn new(class: PatchErrorClass, message: impl Into<String>) -> Self {
        Self { class, message: message.into(), cause: String::new() }
    }

    fn bad_request(message: impl Into<String>) -> Self {
        Self::new(PatchErrorClass::BadRequest, message)
    }

    fn internal(message: impl Into<String>) -> Self {
        Self::new(PatchErrorClass::Internal, message)
    }

    fn too_large(reason: &str) -> Self {
        Self::new(PatchErrorClass::TooLarge, format!("Request entity too large: {reason}"))
    }

    fn unprocessable(cause: impl Into<String>) -> Self {
        Self {
            class: PatchErrorClass::Unprocessable,
            message: "the server rejected our request due to an error in our request".to_owned(),
            cause: cause.into(),
        }
    }
}

/// A well-formed patch. It can be applied repeatedly, to newer versions of an object, until a write
/// succeeds.
#[derive(Clone, Debug, PartialEq)]
pub struct Patch {
    form: PatchForm,
    /// The patch is parsed for each attempt, because a tree can be forty times as large as its
    /// text, and would otherwise stay in memory during the whole write.
    text: Box<[u8]>,
    /// The field validation warnings about the patch itself: duplicate keys, and unknown fields in
    /// operations.
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum PatchForm {
    Json,
    Merge,
    Strategic,
}

impl Patch {
    /// Reads a JSON patch: `application/json-patch+json`.
    pub fn json(bytes: &[u8]) -> Result<Self, PatchError> {
        let (_, warnings) = read_operations(bytes)?;
        Ok(Self { form: PatchForm::Json, text: bytes.into(), warnings })
    }

    /// Reads a merge patch: `application/merge-patch+json`.
    pub fn merge(bytes: &[u8]) -> Result<Self, PatchError> {
        let (value, warnings) = read(bytes)?;
        match value {
            Value::Object(_) => Ok(Self { form: PatchForm::Merge, text: bytes.into(), warnings }),
            Value::Null => Err(PatchError::bad_request("Invalid JSON Patch")),
            other => Err(PatchError::bad_request(format!(
                "error decoding patch: {}",
                not_an_object(&other)
            ))),
        }
    }

    /// Reads a strategic merge patch: `application/strategic-merge-patch+json`.
    pub fn strategic(bytes: &[u8]) -> Result<Self, PatchError> {
        let (value, warnings) = read(bytes)?;
        match value {
            Value::Object(_) | Value::Null => {
                Ok(Self { form: PatchForm::Strategic, text: bytes.into(), warnings })
            }
            other => Err(PatchError::bad_request(not_an_object(&other))),
        }
    }

    /// Applies the patch to an object of the given type. Only strategic merge patches use the type.
    pub fn apply(
        &self,
        schema: &Schema,
        kind: TypeId,
        document: Value,
    ) -> Result<Value, PatchError> {
        match self.form {
            PatchForm::Json => json::apply(document, read_operations(&self.text)?.0),
            PatchForm::Merge => Ok(merge::apply(document, read(&self.text)?.0)),
            PatchForm::Strategic => strategic::apply(schema, kind, document, read(&self.text)?.0),
        }
    }
}

/// Applies a JSON patch, which is a list of operations.
pub fn json_patch(document: &Value, patch: &[u8]) -> Result<Value, PatchError> {
    json::apply(document.clone(), read_operations(patch)?.0)
}

/// Applies a merge patch: objects are merged, `null` removes a field, and any other value replaces
/// the old value.
pub fn merge_patch(document: &Value, patch: &[u8]) -> Result<Value, PatchError> {
    Ok(merge::apply(document.clone(), read(&Patch::merge(patch)?.text)?.0))
}

/// Applies a strategic merge patch to an object of the given type.
pub fn strategic(
    schema: &Schema,
    kind: TypeId,
    document: &Value,
    patch: &[u8],
) -> Result<Value, PatchError> {
    Patch::strategic(patch)?.apply(schema, kind, document.clone())
}

/// Returns the operations of a JSON patch, and the warnings about them.
fn read_operations(bytes: &[u8]) -> Result<(Vec<json::Operation>, Vec<String>), PatchError> {
    let (value, duplicates) = read(bytes)?;
    let mut warnings: Vec<_> = duplicates.iter().map(|d| format!("json patch {d}")).collect();
    let operations = json::operations(value, &mut warnings)?;
    if operations.len() > JSON_PATCH_OPERATIONS_MAX {
        return Err(PatchError::too_large(&format!(
            "The allowed maximum operations in a JSON patch is {JSON_PATCH_OPERATIONS_MAX}, got {}",
            operations.len()
        )));
    }
    Ok((operations, warnings))
}

fn read(bytes: &[u8]) -> Result<(Value, Vec<String>), PatchError> {
    let limits = Limits { merge_duplicates: false, ..Limits::default() };
    let decoded = decode::json(bytes, limits).map_err(|error| PatchError {
        cause: error.to_string(),
        ..PatchError::bad_request("invalid JSON patch")
    })?;
    Ok((decoded.value, decoded.duplicates))
}

fn not_an_object(value: &Value) -> String {
    format!(
        "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
        type_name(value)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn endpoints() -> (&'static Schema, TypeId) {
        let schema = Schema::builtin();
        (schema, schema.kind("", "v1", "Endpoints").expect("a built-in kind"))
    }

    fn long_list() -> Value {
        json!(vec![json!({"port": 1}); 1000])
    }

    #[test]
    fn every_form_of_patch_moves_a_long_list_instead_of_copying_it() {
        let (schema, kind) = endpoints();
        let address = |list: &Value| list.as_array().expect("a list").as_ptr();
        for document in [json!({}), json!({"subsets": []})] {
            for form in [PatchForm::Json, PatchForm::Merge, PatchForm::Strategic] {
                let mut patch = json!({"subsets": [{"ports": long_list()}]});
                let sent = address(&patch["subsets"][0]["ports"]);
                let patched = match form {
                    PatchForm::Json => {
                        let mut add = json!([{"op": "add", "path": "/subsets"}]);
                        add[0]["value"] = patch["subsets"].take();
                        let operations = json::operations(add, &mut Vec::new());
                        json::apply(document.clone(), operations.expect("operations"))
                    }
                    PatchForm::Merge => Ok(merge::apply(document.clone(), patch)),
                    PatchForm::Strategic => strategic::apply(schema, kind, document.clone(), patch),
                };
                let ports = &patched.expect("a valid patch")["subsets"][0]["ports"];
                assert_eq!((ports, address(ports)), (&long_list(), sent), "{form:?}");
            }
        }
    }

    #[test]
    fn an_error_quotes_a_long_list_that_was_moved_out_of_the_patch() {
        let (schema, kind) = endpoints();
        let patch = json!({"subsets": [{"addresses": 1, "ports": long_list()}]});
        let error = strategic::apply(schema, kind, json!({}), patch.clone()).expect_err("no list");
        assert_eq!(error.class, PatchErrorClass::Invalid { value: go_text(&patch) });
    }
}
