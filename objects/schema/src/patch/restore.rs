//! Checks that the result of a strategic merge patch or an apply has its kind's types, with the
//! messages of kube-apiserver's converter.
//!
//! Compat: the converter is laxer than JSON: whole floats become integers, integers are cut to
//! their field's width. The text of a time or a quantity is left to the typed reading that
//! follows.

use super::go_text::go_kind;
use super::strategic_errors::kind_name;
use crate::Value;
use crate::types::{Schema, Shape, TypeId};

/// The reason why a value does not fit its field. The messages are those of kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum RestoreError {
    /// The field is a struct, and the value has this Go kind.
    #[error("cannot restore struct from: {0}")]
    NotAStruct(&'static str),
    /// The field is a map, and the value has this Go kind.
    #[error("cannot restore map from {0}")]
    NotAMap(&'static str),
    /// The field is a slice, and the value has this Go kind.
    #[error("cannot restore slice from {0}")]
    NotASlice(&'static str),
    /// The field holds bytes, and the text is not base64.
    #[error("error decoding from json: {0}")]
    Base64(#[from] values::base64::Base64Error),
    /// The number cannot be converted to the Go type of the field.
    #[error("cannot convert {from} to {to}")]
    Number { from: &'static str, to: String },
    /// The field is a scalar of this Go kind, and the value is not.
    #[error("unrecognized type: {0}")]
    Scalar(&'static str),
    /// The type of the field decodes its own JSON, and rejected the value with this message.
    #[error("{0}")]
    Unmarshal(String),
}

/// Checks a merged object against its kind, and converts numbers to the types of their fields.
///
/// *Errors*: the converter's message for the first field with a wrong type.
pub fn restore_types(
    schema: &Schema,
    kind: TypeId,
    object: &mut Value,
) -> Result<(), RestoreError> {
    restore(schema, &Shape::Object(kind), None, object)
}

/// Checks a value against a shape, and converts numbers to the types of their fields.
fn restore(
    schema: &Schema,
    shape: &Shape,
    go_type: Option<&str>,
    value: &mut Value,
) -> Result<(), RestoreError> {
    if value.is_null() {
        return Ok(());
    }
    match shape {
        Shape::Object(id) => {
            let Value::Object(object) = value else {
                return Err(RestoreError::NotAStruct(go_kind(value)));
            };
            for field in &schema.get(*id).fields {
                if let Some(member) = object.get_mut(&*field.json) {
                    restore(schema, &field.shape, field.go_type.as_deref(), member)?;
                }
            }
            Ok(())
        }
        Shape::Map(element) => {
            let Value::Object(object) = value else {
                return Err(RestoreError::NotAMap(go_kind(value)));
            };
            object.values_mut().try_for_each(|member| restore(schema, element, None, member))
        }
        Shape::List(element) | Shape::WrappedList(element) => {
            let Value::Array(items) = value else {
                return Err(RestoreError::NotASlice(go_kind(value)));
            };
            items.iter_mut().try_for_each(|item| restore(schema, element, None, item))
        }
        Shape::Bytes if value.is_array() => {
            restore(schema, &Shape::List(Box::new(Shape::Int32)), None, value)
        }
        Shape::Bytes => match value.as_str() {
            None => Err(RestoreError::NotASlice(go_kind(value))),
            Some(text) => Ok(values::base64::decode(text).map(drop)?),
        },
        Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Float64 | Shape::String => {
            restore_scalar(shape, go_type, value)
        }
        Shape::Time | Shape::MicroTime | Shape::Duration | Shape::IntOrString
            if !value.is_string() =>
        {
            crate::typed::check_alone(shape, value).map_err(RestoreError::Unmarshal)
        }
        _ => Ok(()),
    }
}

fn restore_scalar(
    shape: &Shape,
    go_type: Option<&str>,
    value: &mut Value,
) -> Result<(), RestoreError> {
    let wanted = go_type.unwrap_or(kind_name(shape));
    let inconvertible = |from| RestoreError::Number { from, to: wanted.to_owned() };
    let whole = value.as_f64().filter(|float| float.fract() == 0.0);
    match (shape, &*value) {
        (Shape::Bool, Value::Bool(_)) | (Shape::String, Value::String(_)) => {}
        (Shape::Float64, Value::Number(_)) => {}
        (Shape::Int32 | Shape::Int64, Value::Number(number)) => {
            let integer = match (number.as_i64(), whole) {
                (Some(integer), _) => integer,
                (None, Some(float)) => float as i64,
                (None, None) => return Err(inconvertible("float64")),
            };
            let truncated =
                if *shape == Shape::Int32 { i64::from(integer as i32) } else { integer };
            *value = Value::from(truncated);
        }
        (Shape::String, Value::Number(number)) if !number.is_f64() => {
            return Err(inconvertible("int64"));
        }
        _ => return Err(RestoreError::Scalar(kind_name(shape))),
    }
    Ok(())
}
