//! Conversions between types: `int(x)`, `string(x)` and the like.

use super::{Arguments, Functions, time};
use crate::types::Type;
use crate::value::{EvalResult, Failure, Value, double_text};

pub(super) const FUNCTIONS: Functions = &[
    ("bool", to_bool),
    ("bytes", to_bytes),
    ("double", to_double),
    ("duration", time::to_duration),
    ("dyn", |a| a.get(0).cloned()),
    ("int", to_int),
    ("string", to_string),
    ("timestamp", time::to_timestamp),
    ("type", |a| Ok(Value::Type(a.get(0)?.type_of()))),
    ("uint", to_uint),
];

/// Returns whether the function is a type conversion. Conversions of constants are computed before
/// the evaluation.
pub(crate) fn is_conversion(name: &str) -> bool {
    FUNCTIONS.iter().any(|(known, _)| *known == name)
}

pub(super) fn no_conversion(from: &Value<'_>, to: &Type) -> Failure {
    let (from, to) = (from.type_of(), to.runtime_name());
    Failure::error(format!("type conversion error from '{}' to '{to}'", from.runtime_name()))
}

fn to_bool<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Bool(value) => Ok(Value::Bool(*value)),
        value @ Value::String(text) => match &**text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
            _ => Err(no_conversion(value, &Type::Bool)),
        },
        _ => Err(Failure::NoOverload),
    }
}

fn to_bytes<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Bytes(bytes) => Ok(Value::Bytes(bytes.clone())),
        Value::String(text) => Ok(Value::Bytes(text.as_bytes().into())),
        _ => Err(Failure::NoOverload),
    }
}

fn to_double<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Double(value) => Ok(Value::Double(*value)),
        Value::Int(value) => Ok(Value::Double(*value as f64)),
        Value::Uint(value) => Ok(Value::Double(*value as f64)),
        value @ Value::String(text) => {
            let parsed = text.parse().map(Value::Double);
            parsed.map_err(|_| no_conversion(value, &Type::Double))
        }
        _ => Err(Failure::NoOverload),
    }
}

fn to_int<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let overflow = || Failure::error("integer overflow");
    match arguments.get(0)? {
        Value::Int(value) => Ok(Value::Int(*value)),
        Value::Uint(value) => i64::try_from(*value).map(Value::Int).map_err(|_| overflow()),
        Value::Double(value) if *value > i64::MIN as f64 && *value < i64::MAX as f64 => {
            Ok(Value::Int(*value as i64))
        }
        Value::Double(_) => Err(overflow()),
        value @ Value::String(text) => {
            text.parse().map(Value::Int).map_err(|_| no_conversion(value, &Type::Int))
        }
        Value::Duration(nanos) => Ok(Value::Int(*nanos)),
        Value::Timestamp(moment) => Ok(Value::Int(moment.nanos.div_euclid(1_000_000_000) as i64)),
        _ => Err(Failure::NoOverload),
    }
}

fn to_uint<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let overflow = || Failure::error("unsigned integer overflow");
    match arguments.get(0)? {
        Value::Uint(value) => Ok(Value::Uint(*value)),
        Value::Int(value) => u64::try_from(*value).map(Value::Uint).map_err(|_| overflow()),
        Value::Double(value) if *value >= 0.0 && *value < u64::MAX as f64 => {
            Ok(Value::Uint(*value as u64))
        }
        Value::Double(_) => Err(overflow()),
        value @ Value::String(text) => {
            text.parse().map(Value::Uint).map_err(|_| no_conversion(value, &Type::Uint))
        }
        _ => Err(Failure::NoOverload),
    }
}

pub(super) fn to_string<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::String(text) => Ok(Value::String(text.clone())),
        value @ (Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::Duration(_)
        | Value::Timestamp(_)
        | Value::Type(_)) => Ok(Value::text(value.to_string())),
        Value::Double(value) => Ok(Value::text(double_text(*value, 6))),
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Value::text(text)),
            Err(_) => Err(Failure::error("invalid UTF-8 in bytes, cannot convert to string")),
        },
        Value::Extended(extended) => match extended.text() {
            Some(text) => Ok(Value::text(text)),
            None => Err(Failure::NoOverload),
        },
        _ => Err(Failure::NoOverload),
    }
}
