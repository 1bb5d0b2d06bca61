//! Converts the violations of a structural schema or of a CEL rule into field errors.

use cel_rules::definition::{FaultReason, FaultValue, RuleFault};
use schema::structural::{Fault, FaultKind};

use super::{BadValue, FieldError, FieldErrorKind};

impl From<Fault> for FieldError {
    fn from(fault: Fault) -> Self {
        let kind = match fault.kind {
            FaultKind::Duplicate => FieldErrorKind::Duplicate,
            FaultKind::Forbidden => FieldErrorKind::Forbidden,
            FaultKind::Invalid => FieldErrorKind::Invalid,
            FaultKind::InvalidType | FaultKind::NotIntOrString => FieldErrorKind::TypeInvalid,
            FaultKind::Required => FieldErrorKind::Required,
            FaultKind::TooLong => FieldErrorKind::TooLong,
            FaultKind::TooMany => FieldErrorKind::TooMany,
            FaultKind::Unsupported => FieldErrorKind::NotSupported,
        };
        let value = fault.value.map_or(BadValue::Omitted, BadValue::Value);
        Self { path: display_path(fault.path), kind, value, detail: fault.detail }
    }
}

impl From<RuleFault> for FieldError {
    fn from(fault: RuleFault) -> Self {
        let kind = match fault.reason {
            FaultReason::Duplicate => FieldErrorKind::Duplicate,
            FaultReason::Forbidden => FieldErrorKind::Forbidden,
            FaultReason::Internal => FieldErrorKind::Internal,
            FaultReason::Invalid => FieldErrorKind::Invalid,
            FaultReason::Required => FieldErrorKind::Required,
        };
        let value = match fault.value {
            None => BadValue::Omitted,
            Some(FaultValue::Json(value)) => BadValue::Value(value),
            Some(FaultValue::Raw(text)) => BadValue::Raw(text),
        };
        Self { path: display_path(fault.path), kind, value, detail: fault.detail }
    }
}

fn display_path(path: String) -> String {
    if path.is_empty() { "<nil>".to_owned() } else { path }
}
