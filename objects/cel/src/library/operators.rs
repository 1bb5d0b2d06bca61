//! Arithmetic, comparisons, `in` and `size`.

use std::cmp::Ordering;

use super::{Arguments, Functions, time};
use crate::value::build::with_entries;
use crate::value::{EvalResult, Failure, Value, compare, equal};

pub(super) const FUNCTIONS: Functions = &[
    ("_+_", add),
    ("_-_", subtract),
    ("_*_", multiply),
    ("_/_", divide),
    ("_%_", modulo),
    ("-_", negate),
    ("!_", not),
    ("_<_", |a| ordered(a, Ordering::is_lt)),
    ("_<=_", |a| ordered(a, Ordering::is_le)),
    ("_>_", |a| ordered(a, Ordering::is_gt)),
    ("_>=_", |a| ordered(a, Ordering::is_ge)),
    ("@in", is_in),
    ("size", size),
    ("cel.@mapInsert", insert),
    // The evaluator handles this function specially, because its argument may be an error.
    ("@not_strictly_false", |a| a.get(0).cloned()),
];

const INT: &str = "integer overflow";
const UINT: &str = "unsigned integer overflow";

fn checked<'a, N>(value: Option<N>, into: fn(N) -> Value<'a>, message: &str) -> EvalResult<'a> {
    value.map(into).ok_or_else(|| Failure::error(message))
}

pub(super) fn add<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (Value::Int(one), Value::Int(other)) => checked(one.checked_add(*other), Value::Int, INT),
        (Value::Uint(one), Value::Uint(other)) => {
            checked(one.checked_add(*other), Value::Uint, UINT)
        }
        (Value::Double(one), Value::Double(other)) => Ok(Value::Double(one + other)),
        (Value::String(one), Value::String(other)) => {
            Ok(Value::text(format!("{}{}", &**one, &**other)))
        }
        (Value::Bytes(one), Value::Bytes(other)) => {
            Ok(Value::Bytes([&**one, other].concat().into()))
        }
        (Value::List(one), Value::List(other)) => Ok(one.clone().concat(other)),
        (Value::Duration(one), Value::Duration(other)) => {
            checked(one.checked_add(*other), Value::Duration, INT)
        }
        (Value::Timestamp(moment), Value::Duration(nanos))
        | (Value::Duration(nanos), Value::Timestamp(moment)) => {
            time::add_nanos(moment, (*nanos).into())
        }
        _ => Err(Failure::NoOverload),
    }
}

fn subtract<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (Value::Int(one), Value::Int(other)) => checked(one.checked_sub(*other), Value::Int, INT),
        (Value::Uint(one), Value::Uint(other)) => {
            checked(one.checked_sub(*other), Value::Uint, UINT)
        }
        (Value::Double(one), Value::Double(other)) => Ok(Value::Double(one - other)),
        (Value::Duration(one), Value::Duration(other)) => {
            checked(one.checked_sub(*other), Value::Duration, INT)
        }
        (Value::Timestamp(one), Value::Timestamp(other)) => {
            let nanos = i64::try_from(one.nanos - other.nanos);
            checked(nanos.ok(), Value::Duration, INT)
        }
        (Value::Timestamp(moment), Value::Duration(nanos)) => {
            time::add_nanos(moment, -i128::from(*nanos))
        }
        _ => Err(Failure::NoOverload),
    }
}

fn multiply<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (Value::Int(one), Value::Int(other)) => checked(one.checked_mul(*other), Value::Int, INT),
        (Value::Uint(one), Value::Uint(other)) => {
            checked(one.checked_mul(*other), Value::Uint, UINT)
        }
        (Value::Double(one), Value::Double(other)) => Ok(Value::Double(one * other)),
        _ => Err(Failure::NoOverload),
    }
}

fn divide<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (Value::Int(_), Value::Int(0)) | (Value::Uint(_), Value::Uint(0)) => {
            Err(Failure::error("division by zero"))
        }
        (Value::Int(one), Value::Int(other)) => checked(one.checked_div(*other), Value::Int, INT),
        (Value::Uint(one), Value::Uint(other)) => Ok(Value::Uint(one / other)),
        (Value::Double(one), Value::Double(other)) => Ok(Value::Double(one / other)),
        _ => Err(Failure::NoOverload),
    }
}

fn modulo<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (Value::Int(_), Value::Int(0)) | (Value::Uint(_), Value::Uint(0)) => {
            Err(Failure::error("modulus by zero"))
        }
        (Value::Int(one), Value::Int(other)) => checked(one.checked_rem(*other), Value::Int, INT),
        (Value::Uint(one), Value::Uint(other)) => Ok(Value::Uint(one % other)),
        _ => Err(Failure::NoOverload),
    }
}

fn negate<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Int(value) => checked(value.checked_neg(), Value::Int, INT),
        Value::Double(value) => Ok(Value::Double(-value)),
        _ => Err(Failure::NoOverload),
    }
}

fn not<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Bool(value) => Ok(Value::Bool(!value)),
        _ => Err(Failure::NoOverload),
    }
}

fn ordered<'a>(arguments: &Arguments<'_, 'a>, accepts: fn(Ordering) -> bool) -> EvalResult<'a> {
    match compare(arguments.get(0)?, arguments.get(1)?) {
        Some(Some(order)) => Ok(Value::Bool(accepts(order))),
        Some(None) => Err(Failure::error("NaN values cannot be ordered")),
        None => Err(Failure::NoOverload),
    }
}

fn is_in<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let value = arguments.get(0)?;
    match arguments.get(1)? {
        Value::List(list) => Ok(Value::Bool(list.iter().any(|element| equal(value, &element)))),
        Value::Map(map) => Ok(Value::Bool(map.get(value).is_some())),
        _ => Err(Failure::NoOverload),
    }
}

fn size<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        value @ (Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => {
            Ok(Value::Int(i64::try_from(value.cost_size()).unwrap_or(i64::MAX)))
        }
        _ => Err(Failure::NoOverload),
    }
}

/// Inserts entries into a map. `transformMap` and `transformMapEntry` build their results with it.
fn insert<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let Value::Map(map) = arguments.get(0)? else { return Err(Failure::NoOverload) };
    with_entries(map.clone(), &arguments.values[1..])
}
