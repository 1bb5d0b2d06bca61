//! Normalizes leaf values: numbers, strings, and the Go types that have custom JSON encoding.
//!
//! Must not know: structs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Number;
use values::duration;
use values::quantity::Quantity;
use values::time::Time;

use super::{Mismatch, WalkResult};
use crate::Value;
use crate::types::{RawForm, Shape};

/// Converts a non-null number, string or other value that has no fields in the schema (such as a
/// time or a quantity) to the form in which Go encodes it.
pub(super) fn normalize(shape: &Shape, value: &mut Value) -> WalkResult {
    match shape {
        Shape::Bool if value.is_boolean() => Ok(()),
        Shape::String if value.is_string() => Ok(()),
        Shape::Int32 => integer(value, i64::from(i32::MIN), i64::from(i32::MAX), None),
        Shape::Int64 => integer(value, i64::MIN, i64::MAX, None),
        Shape::Float64 if value.is_number() => {
            whole_float(value);
            Ok(())
        }
        Shape::Bytes => bytes(value),
        Shape::Time => time(value),
        Shape::MicroTime => micro_time(value),
        Shape::Duration => normalize_duration(value),
        Shape::Quantity => quantity(value),
        Shape::IntOrString if value.is_string() => Ok(()),
        Shape::IntOrString => {
            integer(value, i64::from(i32::MIN), i64::from(i32::MAX), Some("int32"))
        }
        Shape::Raw(_) => Ok(()),
        _ => Err(Mismatch::of(value, None)),
    }
}

/// Returns the JSON that Go writes for the zero value of a leaf shape.
pub(super) fn zero(shape: &Shape) -> Value {
    match shape {
        Shape::Bool => Value::Bool(false),
        Shape::Int32 | Shape::Int64 | Shape::Float64 | Shape::IntOrString => Value::from(0),
        Shape::String => Value::String(String::new()),
        Shape::Duration => Value::String("0s".to_owned()),
        Shape::Quantity => Value::String("0".to_owned()),
        Shape::Raw(RawForm::FieldsV1) => Value::Null,
        _ => Value::Null,
    }
}

/// Returns the type's name as Go's reflection prints it.
pub(super) fn go_type(shape: &Shape) -> &'static str {
    match shape {
        Shape::Bool => "bool",
        Shape::Int32 => "int32",
        Shape::Int64 => "int64",
        Shape::Float64 => "float64",
        Shape::String => "string",
        Shape::Bytes => "[]uint8",
        Shape::Time => "v1.Time",
        Shape::MicroTime => "v1.MicroTime",
        Shape::Duration => "v1.Duration",
        Shape::Quantity => "resource.Quantity",
        Shape::IntOrString => "intstr.IntOrString",
        Shape::Raw(RawForm::Extension) => "runtime.RawExtension",
        Shape::Raw(RawForm::FieldsV1) => "v1.FieldsV1",
        Shape::Raw(RawForm::Json) => "v1.JSON",
        _ => "interface {}",
    }
}

fn integer(value: &Value, min: i64, max: i64, expected: Option<&'static str>) -> WalkResult {
    let Value::Number(number) = value else { return Err(Mismatch::of(value, expected)) };
    match number.as_i64() {
        Some(whole) if (min..=max).contains(&whole) => Ok(()),
        _ => Err(Mismatch::found(format!("number {number}"), expected)),
    }
}

/// Converts a float without a fraction to an integer, as Go prints it.
fn whole_float(value: &mut Value) {
    let Some(float) = value.as_f64().filter(|float| float.fract() == 0.0) else { return };
    if float.abs() < 1e15 {
        #[expect(clippy::cast_possible_truncation, reason = "whole, and far from the limits")]
        let whole = float as i64;
        *value = Value::Number(Number::from(whole));
    }
}

fn bytes(value: &mut Value) -> WalkResult {
    match value {
        Value::String(text) => base64_text(text),
        Value::Array(items) => {
            let bytes: Result<Vec<u8>, Mismatch> = items.iter().map(byte).collect();
            *value = Value::String(STANDARD.encode(bytes?));
            Ok(())
        }
        other => Err(Mismatch::of(other, None)),
    }
}

/// Decodes one element of a byte list. Compat: Go also accepts a list of numbers for a byte slice.
fn byte(value: &Value) -> Result<u8, Mismatch> {
    match value {
        Value::Null => Ok(0),
        Value::Number(number) => {
            let byte = number.as_u64().and_then(|number| u8::try_from(number).ok());
            byte.ok_or_else(|| Mismatch::found(format!("number {number}"), Some("uint8")))
        }
        other => Err(Mismatch::of(other, Some("uint8"))),
    }
}

/// Rewrites base64 in its canonical form, as Go's round trip through a byte slice does.
fn base64_text(text: &mut String) -> WalkResult {
    // `STANDARD` accepts only canonical text, which does not have to be encoded again.
    if STANDARD.decode(text.as_bytes()).is_err() {
        *text = STANDARD.encode(values::base64::decode(&*text).map_err(reject)?);
    }
    Ok(())
}

fn text(value: &Value) -> Result<&str, Mismatch> {
    value.as_str().ok_or_else(|| Mismatch::of(value, Some("string")))
}

fn reject(error: impl std::error::Error) -> Mismatch {
    Mismatch::Whole(error.to_string())
}

fn time(value: &mut Value) -> WalkResult {
    let time = Time::parse(text(value)?).map_err(reject).and_then(check_year_range)?;
    // The parser accepts no other spelling of this length with colons in these places.
    let is_canonical =
        |text: &str| matches!(text.as_bytes().get(13..), Some([b':', _, _, b':', _, _, b'Z']));
    if time == Time::ZERO {
        *value = Value::Null;
    } else if !value.as_str().is_some_and(is_canonical) {
        *value = Value::String(time.to_seconds_text());
    }
    Ok(())
}

fn micro_time(value: &mut Value) -> WalkResult {
    let time = Time::parse_micros(text(value)?).map_err(reject).and_then(check_year_range)?;
    *value = if time == Time::ZERO { Value::Null } else { Value::String(time.to_micros_text()) };
    Ok(())
}

/// Rejects a time that its zone offset moves out of the years 0 to 9999. It would be written in
/// UTC with a year that no client can parse.
fn check_year_range(time: Time) -> Result<Time, Mismatch> {
    const FIRST_SECOND: i64 = -62_167_219_200;
    const LAST_SECOND: i64 = 253_402_300_799;
    if (FIRST_SECOND..=LAST_SECOND).contains(&time.seconds) {
        return Ok(time);
    }
    Err(Mismatch::Whole(format!("time {}: year outside of range [0,9999]", time.to_seconds_text())))
}

fn normalize_duration(value: &mut Value) -> WalkResult {
    let nanos = duration::parse(text(value)?).map_err(reject)?;
    *value = Value::String(duration::print(nanos));
    Ok(())
}

/// Normalizes a quantity. Numbers and strings are both accepted, because Kubernetes parses the raw
/// JSON text.
fn quantity(value: &mut Value) -> WalkResult {
    whole_float(value);
    let parsed = match &*value {
        Value::String(text) => Quantity::parse(text),
        other => Quantity::parse(&other.to_string()),
    };
    let quantity = parsed.map_err(|error| Mismatch::Whole(error.to_string()))?;
    *value = Value::String(quantity.to_string());
    Ok(())
}
