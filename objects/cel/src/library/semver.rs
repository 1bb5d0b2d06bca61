//! Semantic versions: `semver("1.2.3-rc.1")`.

use std::sync::Arc;

use super::extended::outcome;
use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::extension::semver::{SemanticVersion, parse};
use crate::value::{Failure, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("semver", |a| {
        outcome(ExtensionValue::Semver(Arc::new(parse_argument(a)?.map_err(Failure::error)?)))
    }),
    ("isSemver", |a| Ok(Value::Bool(parse_argument(a)?.is_ok()))),
    ("major", |a| Ok(number(version(a)?.numbers[0]))),
    ("minor", |a| Ok(number(version(a)?.numbers[1]))),
    ("patch", |a| Ok(number(version(a)?.numbers[2]))),
];

fn number<'a>(value: u64) -> Value<'a> {
    Value::Int(i64::try_from(value).unwrap_or(i64::MAX))
}

fn version<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v SemanticVersion, Failure> {
    match arguments.get(0)? {
        Value::Extended(ExtensionValue::Semver(version)) => Ok(version),
        _ => Err(Failure::NoOverload),
    }
}

/// Parses the first argument as a version. If the second argument is true, forms such as `v1` and
/// `1.2` are accepted.
fn parse_argument(
    arguments: &Arguments<'_, '_>,
) -> Result<Result<SemanticVersion, String>, Failure> {
    let text = arguments.text(0)?;
    let lenient = match arguments.values.get(1) {
        None | Some(Value::Bool(false)) => false,
        Some(Value::Bool(true)) => true,
        Some(_) => return Err(Failure::NoOverload),
    };
    Ok(if lenient { normalize(text).and_then(|text| parse(&text)) } else { parse(text) })
}

/// Normalizes a version to three numbers without leading zeros.
fn normalize(text: &str) -> Result<String, String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text.splitn(3, '.').map(without_zeros).collect();
    let last = parts.last().map(String::as_str).unwrap_or_default();
    if parts.len() < 3 && last.contains(['+', '-']) {
        return Err("short version cannot contain PreRelease/Build meta data".to_owned());
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

fn without_zeros(part: &str) -> String {
    let rest = part.trim_start_matches('0');
    let needs_zero = part.len() > 1 && !rest.starts_with(|c: char| c.is_ascii_digit());
    if part.len() <= 1 {
        part.to_owned()
    } else if needs_zero {
        format!("0{rest}")
    } else {
        rest.to_owned()
    }
}
