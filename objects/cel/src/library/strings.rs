//! Functions on strings. Positions are counted in code points.

use super::{Arguments, Functions, lists};
use crate::value::{EvalResult, Failure, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("contains", |a| Ok(Value::Bool(a.text(0)?.contains(&**a.text(1)?)))),
    ("startsWith", |a| Ok(Value::Bool(a.text(0)?.starts_with(&**a.text(1)?)))),
    ("endsWith", |a| Ok(Value::Bool(a.text(0)?.ends_with(&**a.text(1)?)))),
    ("charAt", char_at),
    ("indexOf", index_of),
    ("lastIndexOf", last_index_of),
    ("lowerAscii", |a| Ok(Value::text(a.text(0)?.to_ascii_lowercase()))),
    ("upperAscii", |a| Ok(Value::text(a.text(0)?.to_ascii_uppercase()))),
    ("trim", |a| Ok(Value::text(a.text(0)?.trim_matches(is_space)))),
    ("replace", replace),
    ("split", split),
    ("substring", substring),
    ("join", join),
    ("reverse", reverse),
    ("strings.quote", quote),
    ("jsonpatch.escapeKey", escape_key),
];

/// Returns whether Go's `strings.TrimSpace` would trim the character.
fn is_space(character: char) -> bool {
    character.is_whitespace()
}

fn out_of_range(index: i64) -> Failure {
    Failure::error(format!("index out of range: {index}"))
}

fn place(index: i64) -> Result<usize, Failure> {
    usize::try_from(index).map_err(|_| out_of_range(index))
}

fn int<'a>(value: usize) -> Value<'a> {
    Value::Int(i64::try_from(value).unwrap_or(i64::MAX))
}

fn char_at<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (text, index) = (arguments.text(0)?, arguments.int(1)?);
    match text.chars().nth(place(index)?) {
        Some(character) => Ok(Value::text(character.to_string())),
        None if text.chars().count() == place(index)? => Ok(Value::text("")),
        None => Err(out_of_range(index)),
    }
}

/// Converts the byte offset of a match to a code point index, or -1 if there is no match.
fn match_index<'a>(text: &str, at: Option<usize>) -> Value<'a> {
    at.map_or(Value::Int(-1), |at| int(text[..at].chars().count()))
}

/// Returns the byte offset of the code point at `index`, or the string's length if `index` is
/// beyond the end.
fn byte_at(text: &str, index: usize) -> usize {
    text.char_indices().nth(index).map_or(text.len(), |(at, _)| at)
}

fn index_of<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    if let Value::List(list) = arguments.get(0)? {
        return lists::index_of(list, arguments.get(1)?);
    }
    let (text, part) = (arguments.text(0)?, arguments.text(1)?);
    let from = if arguments.len() == 3 { arguments.int(2)? } else { 0 };
    let start = byte_at(text, place(from)?);
    Ok(match_index(text, text[start..].find(&**part).map(|at| start + at)))
}

fn last_index_of<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    if let Value::List(list) = arguments.get(0)? {
        return lists::last_index_of(list, arguments.get(1)?);
    }
    let (text, part) = (arguments.text(0)?, arguments.text(1)?);
    if arguments.len() == 2 {
        return Ok(match_index(text, text.rfind(&**part)));
    }
    let from = place(arguments.int(2)?)?;
    let length = text.chars().count();
    if part.is_empty() {
        return Ok(int(from.min(length)));
    }
    if from >= length {
        return Ok(Value::Int(-1));
    }
    let end = text.floor_char_boundary(byte_at(text, from) + part.len());
    Ok(match_index(text, text[..end].rfind(&**part)))
}

fn replace<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (text, old, new) = (arguments.text(0)?, arguments.text(1)?, arguments.text(2)?);
    let count = if arguments.len() == 4 { arguments.int(3)? } else { -1 };
    let replaced = match usize::try_from(count) {
        Ok(count) => text.replacen(&**old, new, count),
        Err(_) => text.replace(&**old, new),
    };
    Ok(Value::text(replaced))
}

fn split<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (text, separator) = (arguments.text(0)?, arguments.text(1)?);
    let count = if arguments.len() == 3 { arguments.int(2)? } else { -1 };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    if count == 0 {
        return Ok(Value::list(Vec::new()));
    }
    if !separator.is_empty() {
        return Ok(Value::list(text.splitn(count, &**separator).map(Value::text).collect()));
    }
    // With an empty separator, each character becomes an element. The last element holds the
    // remainder.
    let mut parts = Vec::new();
    let mut rest = &**text;
    while let Some(character) = rest.chars().next() {
        let end = if parts.len() + 1 == count { rest.len() } else { character.len_utf8() };
        parts.push(Value::text(&rest[..end]));
        rest = &rest[end..];
    }
    Ok(Value::list(parts))
}

fn substring<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (text, start) = (arguments.text(0)?, arguments.int(1)?);
    let length = text.chars().count();
    let end = if arguments.len() == 3 {
        arguments.int(2)?
    } else {
        i64::try_from(length).unwrap_or(i64::MAX)
    };
    if arguments.len() == 3 && start > end {
        return Err(Failure::error(format!("invalid substring range. start: {start}, end: {end}")));
    }
    for index in [start, end] {
        if place(index)? > length {
            return Err(out_of_range(index));
        }
    }
    let (start, end) = (byte_at(text, place(start)?), byte_at(text, place(end)?));
    Ok(Value::text(&text[start..end]))
}

fn join<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let list = arguments.list(0)?;
    let separator = if arguments.len() == 2 { &**arguments.text(1)? } else { "" };
    let mut joined = String::new();
    for (index, element) in list.iter().enumerate() {
        let Value::String(text) = element else { return Err(Failure::NoOverload) };
        if index > 0 {
            joined.push_str(separator);
        }
        joined.push_str(&text);
    }
    Ok(Value::text(joined))
}

fn reverse<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::List(list) => {
            let mut elements: Vec<Value<'a>> = list.iter().collect();
            elements.reverse();
            Ok(Value::list(elements))
        }
        _ => Ok(Value::text(arguments.text(0)?.chars().rev().collect::<String>())),
    }
}

fn quote<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut quoted = String::from("\"");
    for character in arguments.text(0)?.chars() {
        match character {
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\\' => quoted.push_str("\\\\"),
            '"' => quoted.push_str("\\\""),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    Ok(Value::text(quoted))
}

/// Escapes a key for use in a JSON pointer.
fn escape_key<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    Ok(Value::text(arguments.text(0)?.replace('~', "~0").replace('/', "~1")))
}
