//! String formatting: `"%s has %d".format([...])`.
//!
//! *Source*: `ext/formatting.go` of cel-go, in the locale en_US.

use std::fmt::Write as _;

use values::quote::{quoted, quoted_bytes};

use super::{Arguments, Functions, convert};
use crate::value::{EvalResult, Failure, Value, double_text};

pub(super) const FUNCTIONS: Functions = &[("format", format)];

/// The default number of decimal places.
const PRECISION: usize = 6;
const PRECISION_MAX: usize = 1000;

/// A part of a format string.
pub(crate) enum Clause<'t> {
    /// Literal text, which is copied to the output.
    Text(&'t str),
    /// A placeholder such as `%.2f`, with its verb and precision.
    Argument(char, usize),
}

/// Parses a format string into clauses.
pub(crate) fn clauses(text: &str) -> Result<Vec<Clause<'_>>, String> {
    let mut clauses = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        clauses.push(Clause::Text(&rest[..at]));
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            clauses.push(Clause::Text("%"));
            rest = after;
            continue;
        }
        let precision = match rest.strip_prefix('.') {
            None => PRECISION,
            Some(after) => {
                let digits = after.bytes().take_while(u8::is_ascii_digit).count();
                rest = &after[digits..];
                let parsed = after[..digits]
                    .parse()
                    .map_err(|_| "could not find end of precision specifier")?;
                if parsed > PRECISION_MAX {
                    return Err(format!("precision exceeds maximum: {parsed} > {PRECISION_MAX}"));
                }
                parsed
            }
        };
        let letter = rest.chars().next().ok_or("unexpected end of string")?;
        if !"sdfebxXo".contains(letter) {
            return Err(format!(
                "could not parse formatting clause: unrecognized formatting clause \"{letter}\""
            ));
        }
        clauses.push(Clause::Argument(letter, precision));
        rest = &rest[letter.len_utf8()..];
    }
    clauses.push(Clause::Text(rest));
    Ok(clauses)
}

fn format<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (text, list) = (arguments.text(0)?, arguments.list(1)?);
    let mut out = String::new();
    let mut next = 0;
    for clause in clauses(text).map_err(Failure::error)? {
        match clause {
            Clause::Text(text) => out.push_str(text),
            Clause::Argument(letter, precision) => {
                let value = list.get(next);
                let value =
                    value.ok_or_else(|| Failure::error(format!("index {next} out of range")))?;
                next += 1;
                let formatted = format_argument(letter, precision, &value).map_err(|reason| {
                    Failure::error(format!("error during formatting: {reason}"))
                })?;
                out.push_str(&formatted);
            }
        }
    }
    Ok(Value::text(out))
}

/// Returns the error message for an argument type that a clause does not accept.
pub(crate) fn wrong_type_message(letter: char, name: &str) -> String {
    let rule = match letter {
        's' => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, \
             types, durations, and timestamps"
        }
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'o' => "octal clause can only be used on integers",
        _ => "only integers, byte buffers, and strings can be formatted as hex",
    };
    format!("{rule}, was given {name}")
}

fn format_argument(letter: char, precision: usize, value: &Value<'_>) -> Result<String, String> {
    let wrong_type = || wrong_type_message(letter, value.type_of().runtime_name());
    Ok(match (letter, value) {
        ('s', value) => text(value)?,
        ('d', Value::Int(value)) => value.to_string(),
        ('d', Value::Uint(value)) => value.to_string(),
        ('f', value) => {
            number(value).map(|value| fixed(value, precision)).ok_or_else(wrong_type)?
        }
        ('e', value) => {
            number(value).map(|value| scientific(value, precision)).ok_or_else(wrong_type)?
        }
        ('b', Value::Bool(value)) => u8::from(*value).to_string(),
        ('b', value) => {
            format_in_base(value, |value| format!("{value:b}")).ok_or_else(wrong_type)?
        }
        ('o', value) => {
            format_in_base(value, |value| format!("{value:o}")).ok_or_else(wrong_type)?
        }
        ('x' | 'X', Value::String(value)) => hex(value.as_bytes(), letter),
        ('x' | 'X', Value::Bytes(value)) => hex(value, letter),
        ('x', value) => {
            format_in_base(value, |value| format!("{value:x}")).ok_or_else(wrong_type)?
        }
        ('X', value) => {
            format_in_base(value, |value| format!("{value:X}")).ok_or_else(wrong_type)?
        }
        _ => return Err(wrong_type()),
    })
}

/// Formats an integer in another base, with its sign.
fn format_in_base(value: &Value<'_>, print: fn(u64) -> String) -> Option<String> {
    match value {
        Value::Int(value) => {
            let sign = if *value < 0 { "-" } else { "" };
            Some(format!("{sign}{}", print(value.unsigned_abs())))
        }
        Value::Uint(value) => Some(print(*value)),
        _ => None,
    }
}

fn hex(bytes: &[u8], letter: char) -> String {
    bytes.iter().fold(String::new(), |mut out, byte| {
        let _ = if letter == 'x' { write!(out, "{byte:02x}") } else { write!(out, "{byte:02X}") };
        out
    })
}

/// Returns the value of a double, or of one of the strings `NaN`, `Infinity` and `-Infinity`.
fn number(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        Value::String(text) => match &**text {
            "NaN" => Some(f64::NAN),
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            _ => None,
        },
        _ => None,
    }
}

fn unusual(value: f64) -> Option<&'static str> {
    match value {
        value if value.is_nan() => Some("NaN"),
        f64::INFINITY => Some("∞"),
        f64::NEG_INFINITY => Some("-∞"),
        _ => None,
    }
}

/// Formats a double in fixed-point notation, with commas between the thousands.
fn fixed(value: f64, precision: usize) -> String {
    if let Some(text) = unusual(value) {
        return text.to_owned();
    }
    let text = format!("{value:.precision$}");
    let whole = text.find('.').unwrap_or(text.len());
    let mut out = String::with_capacity(text.len() + 4);
    for (at, character) in text.char_indices() {
        let follows_digit = out.ends_with(|c: char| c.is_ascii_digit());
        if at < whole && (whole - at) % 3 == 0 && follows_digit {
            out.push(',');
        }
        out.push(character);
    }
    out
}

/// Formats a double in the locale's scientific notation: `1.052033×10⁰³`.
///
/// Compat: the clause's precision is used as the minimum width; there are always six decimal
/// places.
fn scientific(value: f64, width: usize) -> String {
    if let Some(text) = unusual(value) {
        return format!("{text:>width$}");
    }
    let text = format!("{value:.PRECISION$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let negative = exponent.starts_with('-');
    let exponent = format!("{:0>2}", exponent.trim_start_matches('-'));
    let raised: String = exponent
        .bytes()
        .map(|digit| ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'][usize::from(digit - b'0')])
        .collect();
    let text = format!("{digits}×10{}{raised}", if negative { "⁻" } else { "" });
    format!("{text:>width$}")
}

fn text(value: &Value<'_>) -> Result<String, String> {
    match value {
        Value::Null => Ok("null".to_owned()),
        Value::List(list) => {
            let parts: Result<Vec<String>, String> =
                list.iter().map(|element| format_nested(&element)).collect();
            Ok(format!("[{}]", parts?.join(", ")))
        }
        Value::Map(map) if map.object_name().is_none() => {
            let mut parts = Vec::with_capacity(map.len());
            for (key, value) in map.iter() {
                parts.push((format_nested(&key)?, format_nested(&value)?));
            }
            parts.sort();
            let parts: Vec<String> =
                parts.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
            Ok(format!("{{{}}}", parts.join(", ")))
        }
        Value::Optional(_) | Value::Extended(_) | Value::Map(_) => {
            Err(wrong_type_message('s', value.type_of().runtime_name()))
        }
        other => {
            let arguments = Arguments::from(std::slice::from_ref(other));
            convert::to_string(&arguments)
                .map(|text| text.to_string())
                .map_err(|error| error.to_string())
        }
    }
}

/// Formats an element of a list or map as a CEL literal.
fn format_nested(value: &Value<'_>) -> Result<String, String> {
    Ok(match value {
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => format!("b{}", quoted_bytes(&String::from_utf8_lossy(bytes))),
        Value::Double(value) if !value.is_finite() => quoted(&double_text(*value, 6)),
        Value::Double(value) => format!("{value:.PRECISION$}"),
        Value::Duration(_) => format!("duration({})", quoted(&text(value)?)),
        Value::Timestamp(_) => format!("timestamp({})", quoted(&text(value)?)),
        Value::Type(_) => format!("type({})", text(value)?),
        other => text(other)?,
    })
}
