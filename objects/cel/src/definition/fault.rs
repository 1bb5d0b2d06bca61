//! Errors in an object or in a rule, in the form that an API rejection lists them.

use serde_json::Value as Json;

/// The type of an error, as named in the causes of an API rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FaultReason {
    /// A value that breaks a rule.
    #[default]
    Invalid,
    /// The field is forbidden, or a rule costs too much.
    Forbidden,
    /// The field is required.
    Required,
    /// A value that must be unique occurs twice.
    Duplicate,
    /// The schema gives the rules no type to work on.
    Internal,
}

impl FaultReason {
    /// Parses the `reason` field of a rule.
    pub(super) fn from_name(name: &str) -> FaultReason {
        match name {
            "FieldValueForbidden" => FaultReason::Forbidden,
            "FieldValueRequired" => FaultReason::Required,
            "FieldValueDuplicate" => FaultReason::Duplicate,
            _ => FaultReason::Invalid,
        }
    }
}

/// The offending value that an error message shows.
#[derive(Clone, Debug, PartialEq)]
pub enum FaultValue {
    /// A value of the object or of the schema.
    Json(Json),
    /// Preformatted JSON, with the fields in the order of Kubernetes' Go type.
    Raw(String),
}

/// One error found by checking or evaluating rules.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleFault {
    /// The field, as Kubernetes writes it: `spec.parts[0].name`; empty for the whole object.
    pub path: String,
    /// The type of the error.
    pub reason: FaultReason,
    /// The value that the message shows; `None` if the message shows only the error type.
    pub value: Option<FaultValue>,
    /// The explanation at the end of the error message.
    pub detail: String,
    /// Whether the write leaves the affected field unchanged. If so, the error is only a warning.
    pub is_unchanged: bool,
}
