//! Functions on CEL's optional values.

use super::{Arguments, Functions};
use crate::value::{EvalResult, Failure, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("optional.of", |a| Ok(a.get(0)?.clone().some())),
    ("optional.none", |_| Ok(Value::Optional(None))),
    ("optional.ofNonZeroValue", |a| {
        let value = a.get(0)?;
        Ok(if is_zero(value) { Value::Optional(None) } else { value.clone().some() })
    }),
    ("hasValue", |a| match a.get(0)? {
        Value::Optional(inner) => Ok(Value::Bool(inner.is_some())),
        _ => Err(Failure::NoOverload),
    }),
    ("value", |a| match a.get(0)? {
        Value::Optional(Some(inner)) => Ok((**inner).clone()),
        Value::Optional(None) => Err(Failure::error("optional.none() dereference")),
        _ => Err(Failure::NoOverload),
    }),
    ("or", |a| match a.get(0)? {
        value @ Value::Optional(Some(_)) => Ok(value.clone()),
        Value::Optional(None) => Ok(a.get(1)?.clone()),
        _ => Err(Failure::NoOverload),
    }),
    ("orValue", |a| match a.get(0)? {
        Value::Optional(Some(inner)) => Ok((**inner).clone()),
        Value::Optional(None) => Ok(a.get(1)?.clone()),
        _ => Err(Failure::NoOverload),
    }),
    ("optional.unwrap", unwrap),
    ("unwrapOpt", unwrap),
];

/// Returns whether a value is the zero value of its type.
fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => {
            true
        }
        Value::Double(value) => *value == 0.0,
        Value::Timestamp(moment) => moment.is_zero(),
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(list) => list.is_empty(),
        Value::Map(map) => map.is_empty(),
        _ => false,
    }
}

/// Returns the present values from a list of optionals.
fn unwrap<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut found = Vec::new();
    for element in arguments.list(0)?.iter() {
        match element {
            Value::Optional(inner) => found.extend(inner.map(|inner| (*inner).clone())),
            other => return Err(Failure::error(format!("value {other} is not optional"))),
        }
    }
    Ok(Value::list(found))
}
