//! What is wrong with an object or with a rule, as refusals list it.

use serde_json::Value as Json;

/// The sort of a fault, as the causes of a refusal name it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FaultReason {
    /// A value that breaks a rule.
    #[default]
    Invalid,
    /// Nothing may stand here, or a rule costs too much.
    Forbidden,
    /// Something must stand here.
    Required,
    /// A value that must be unique is there twice.
    Duplicate,
}

impl FaultReason {
    /// What the `reason` of a rule means.
    pub(super) fn named(name: &str) -> FaultReason {
        match name {
            "FieldValueForbidden" => FaultReason::Forbidden,
            "FieldValueRequired" => FaultReason::Required,
            "FieldValueDuplicate" => FaultReason::Duplicate,
            _ => FaultReason::Invalid,
        }
    }
}

/// The value that a fault shows.
#[derive(Clone, Debug, PartialEq)]
pub enum FaultValue {
    /// A value of the object or of the schema.
    Json(Json),
    /// Text that is shown as it is: JSON whose fields have the order of Kubernetes' type.
    Raw(String),
}

/// One fault.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleFault {
    /// The field, as Kubernetes writes it: `spec.parts[0].name`; empty for the whole object.
    pub path: String,
    /// Its sort.
    pub reason: FaultReason,
    /// The value that is shown; `None` where only the sort is.
    pub value: Option<FaultValue>,
    /// What ends the sentence.
    pub detail: String,
    /// Whether it is of a part that the write does not change: then it is a warning, no refusal.
    pub is_unchanged: bool,
}
