//! The errors of strategic merge patches, with kube-apiserver's messages. kube-apiserver reports
//! most of them as internal errors.

use serde_json::Map;

use super::PatchError;
use super::go_text::{go_text, go_text_of_string, go_type};
use crate::Value;
use crate::types::{RawForm, SchemaOr, Shape};

/// Returns the error for a value of the wrong type where a list or an object is required.
pub(super) fn expected(what: &str, got: &Value) -> PatchError {
    let got = match got {
        Value::Null => "%!s(<nil>)",
        got => go_type(got),
    };
    PatchError::internal(format!("expected a {what}, but received a {got}"))
}

pub(super) fn bad_directive(directive: &Value, patch: &Map<String, Value>) -> PatchError {
    PatchError::internal(format!(
        "unknown patch type: {} in map: {}",
        go_text_of_string(directive),
        go_text(&Value::Object(patch.clone()))
    ))
}

pub(super) fn no_merge_key(object: &Map<String, Value>, merge_key: &str) -> PatchError {
    PatchError::internal(format!(
        "map: {} does not contain declared merge key: {merge_key}",
        go_text(&Value::Object(object.clone()))
    ))
}

pub(super) fn unknown_field(struct_name: &str, name: &str) -> PatchError {
    PatchError::internal(format!(
        "unable to find api field in struct {struct_name} for the json field {}",
        values::quote::quoted(name)
    ))
}

/// Returns the error for patching a field of a value that is not a struct in the schema.
pub(super) fn no_field(shape: &Shape, name: &str) -> PatchError {
    let struct_name = match shape {
        Shape::Raw(RawForm::Extension) => "RawExtension",
        Shape::Raw(RawForm::Json) => "JSON",
        Shape::Raw(RawForm::FieldsV1) => "FieldsV1",
        Shape::Quantity => "Quantity",
        Shape::IntOrString => "IntOrString",
        Shape::Time => "Time",
        Shape::MicroTime => "MicroTime",
        Shape::Duration => "Duration",
        Shape::SchemaOr(_, SchemaOr::Array) => "JSONSchemaPropsOrArray",
        Shape::SchemaOr(_, SchemaOr::Bool) => "JSONSchemaPropsOrBool",
        Shape::SchemaOr(_, SchemaOr::StringArray) => "JSONSchemaPropsOrStringArray",
        other => {
            return PatchError::internal(format!(
                "merging an object in json but data type is not struct, instead is: {}",
                kind_name(other)
            ));
        }
    };
    unknown_field(struct_name, name)
}

/// Returns the name of the Go `reflect.Kind` that corresponds to a shape.
pub(super) fn kind_name(shape: &Shape) -> &'static str {
    match shape {
        Shape::Bool => "bool",
        Shape::Int32 => "int32",
        Shape::Int64 => "int64",
        Shape::Float64 => "float64",
        Shape::String => "string",
        Shape::Bytes | Shape::List(_) | Shape::WrappedList(_) => "slice",
        Shape::Map(_) => "map",
        Shape::Raw(RawForm::Any) => "interface",
        _ => "struct",
    }
}
