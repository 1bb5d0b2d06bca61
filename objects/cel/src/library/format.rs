//! Kubernetes' named string formats: `format.dns1123Label().validate("a")`.

use std::borrow::Cow;

use values::formats::{self, Faults};

use super::extended::outcome;
use super::{Arguments, Functions, optional};
use crate::value::extension::format::{FormatEntry, NamedFormat};
use crate::value::extension::{ExtensionValue, url};
use crate::value::{EvalResult, Failure, Value, time};

/// The length, in characters, that is assumed for a pattern whose length is unknown.
pub(crate) const NAMED_REGEX_SIZE: u64 = 128;

/// The named formats, each with the pattern length from which Kubernetes computes its cost.
const FORMATS: [FormatEntry; 13] = [
    ("dns1123Label", formats::dns_label, 30),
    ("dns1123Subdomain", formats::dns_subdomain, 60),
    ("dns1035Label", formats::dns_1035_label, 30),
    ("qualifiedName", formats::qualified_name, 60),
    ("dns1123LabelPrefix", |text| formats::dns_label(&mask_trailing_dash(text)), 30),
    ("dns1123SubdomainPrefix", |text| formats::dns_subdomain(&mask_trailing_dash(text)), 60),
    ("dns1035LabelPrefix", |text| formats::dns_1035_label(&mask_trailing_dash(text)), 30),
    ("labelValue", formats::label_value, 40),
    ("uri", |text| url::parse(text).err().into_iter().map(Cow::Owned).collect(), 1103),
    ("uuid", |text| fault(is_uuid(text), "does not match the UUID format"), 70),
    ("byte", |text| fault(is_base64(text), "invalid base64"), 84),
    ("date", |text| fault(text.len() == 10 && is_time(text), "invalid date"), 71),
    ("datetime", |text| fault(text.len() != 10 && is_time(text), "invalid datetime"), 71),
];

pub(super) const FUNCTIONS: Functions = &[
    ("format.named", |a| Ok(optional(named(a.text(0)?).map(Value::Extended)))),
    ("validate", validate),
    ("format.dns1123Label", |_| known("dns1123Label")),
    ("format.dns1123Subdomain", |_| known("dns1123Subdomain")),
    ("format.dns1035Label", |_| known("dns1035Label")),
    ("format.qualifiedName", |_| known("qualifiedName")),
    ("format.dns1123LabelPrefix", |_| known("dns1123LabelPrefix")),
    ("format.dns1123SubdomainPrefix", |_| known("dns1123SubdomainPrefix")),
    ("format.dns1035LabelPrefix", |_| known("dns1035LabelPrefix")),
    ("format.labelValue", |_| known("labelValue")),
    ("format.uri", |_| known("uri")),
    ("format.uuid", |_| known("uuid")),
    ("format.byte", |_| known("byte")),
    ("format.date", |_| known("date")),
    ("format.datetime", |_| known("datetime")),
];

fn named(name: &str) -> Option<ExtensionValue> {
    static TABLE: [FormatEntry; 13] = FORMATS;
    TABLE
        .iter()
        .find(|entry| entry.0 == name)
        .map(|entry| ExtensionValue::Format(NamedFormat(entry)))
}

fn known<'a>(name: &str) -> EvalResult<'a> {
    named(name).map_or(Err(Failure::NoOverload), outcome)
}

/// Appends a letter in place of a trailing dash, because a `generateName` prefix may end with a
/// dash.
fn mask_trailing_dash(prefix: &str) -> Cow<'_, str> {
    match prefix.strip_suffix('-') {
        Some(rest) if !rest.is_empty() => Cow::Owned(format!("{rest}a")),
        _ => Cow::Borrowed(prefix),
    }
}

fn fault(fits: bool, message: &'static str) -> Faults {
    if fits { Vec::new() } else { vec![Cow::Borrowed(message)] }
}

fn is_uuid(text: &str) -> bool {
    let digits: String = text.chars().filter(|character| *character != '-').collect();
    let is_placed = text.len() == 32
        || (text.len() == 36 && [8, 13, 18, 23].iter().all(|at| text.as_bytes()[*at] == b'-'));
    is_placed && digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_base64(text: &str) -> bool {
    // Compat: Kubernetes matches a pattern here, which allows no line break.
    !text.is_empty() && !text.contains(['\r', '\n']) && values::base64::decode(text).is_ok()
}

fn is_time(text: &str) -> bool {
    time::parse_date_or_moment(text).is_some()
}

/// Returns the format violations of a string as an optional list, which is `none` if the string is
/// valid.
fn validate<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let Value::Extended(ExtensionValue::Format(format)) = arguments.get(0)? else {
        return Err(Failure::NoOverload);
    };
    let faults = (format.0.1)(arguments.text(1)?);
    let faults: Vec<Value<'a>> = faults.into_iter().map(Value::text).collect();
    Ok(optional((!faults.is_empty()).then(|| Value::list(faults))))
}
