//! URLs: `url("https://example.com:80/path?a=b")`, parsed like Go's `net/url`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::extended::outcome;
use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::extension::url::{Url, parse};
use crate::value::{Entries, EvalResult, Failure, Key, Map, Text, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("url", |a| match parse(a.text(0)?) {
        Ok(url) => outcome(ExtensionValue::Url(Arc::new(url))),
        Err(cause) => {
            Err(Failure::error(format!("URL parse error during conversion from string: {cause}")))
        }
    }),
    ("isURL", |a| Ok(Value::Bool(parse(a.text(0)?).is_ok()))),
    ("getScheme", |a| Ok(Value::text(url(a)?.scheme.as_str()))),
    ("getHost", |a| Ok(Value::text(url(a)?.host.as_str()))),
    ("getHostname", |a| Ok(Value::text(url(a)?.host_and_port().0))),
    ("getPort", |a| Ok(Value::text(url(a)?.host_and_port().1))),
    ("getEscapedPath", |a| Ok(Value::text(url(a)?.path.as_str()))),
    ("getQuery", query),
];

fn url<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v Url, Failure> {
    match arguments.get(0)? {
        Value::Extended(ExtensionValue::Url(url)) => Ok(url),
        _ => Err(Failure::NoOverload),
    }
}

/// Decodes a key or value of a query; `None` if an escape is invalid.
fn unescape(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        bytes.push(match first {
            b'+' => b' ',
            b'%' => {
                let digits = std::str::from_utf8(after.get(..2)?).ok()?;
                rest = &after[2..];
                u8::from_str_radix(digits, 16).ok()?
            }
            other => *other,
        });
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

fn query<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut found: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in
        url(arguments)?.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';'))
    {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Some(key), Some(value)) = (unescape(key), unescape(value)) {
            found.entry(key).or_default().push(Value::text(value));
        }
    }
    let entries = found.into_iter().map(|(key, values)| {
        let key = Text::Shared(key.into());
        (Key::Text(key.clone()), (Value::String(key), Value::list(values)))
    });
    let made = Entries { entries: entries.collect(), ..Entries::default() };
    Ok(Value::Map(Map::Made(Arc::new(made))))
}
