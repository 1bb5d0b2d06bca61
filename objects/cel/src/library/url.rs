//! URLs: `url("https://example.com:80/path?a=b")`, taken apart as Go's `net/url` does.

use std::collections::BTreeMap;
use std::sync::Arc;

use values::quote::quoted;

use super::extended::{ExtensionValue, outcome};
use super::{Arguments, Functions};
use crate::program::Failure;
use crate::run::EvalResult;
use crate::value::{Entries, Key, Map, Text, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("url", |a| match parse(a.text(0)?) {
        Ok(url) => outcome(ExtensionValue::Url(Arc::new(url))),
        Err(why) => {
            Err(Failure::error(format!("URL parse error during conversion from string: {why}")))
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

/// The parts of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Url {
    scheme: String,
    host: String,
    path: String,
    query: String,
    fragment: String,
}

impl Url {
    fn host_and_port(&self) -> (&str, &str) {
        let (host, port) = match self.host.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (self.host.as_str(), ""),
        };
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }
}

fn url<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v Url, Failure> {
    match arguments.get(0)? {
        Value::Extended(ExtensionValue::Url(url)) => Ok(url),
        _ => Err(Failure::no_overload()),
    }
}

/// Takes a URL apart that has a scheme or starts with a slash.
///
/// *Errors*: Go's words.
pub(super) fn parse(text: &str) -> Result<Url, String> {
    let fail = |why: String| format!("parse {}: {why}", quoted(text));
    if text.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return Err(fail("net/url: invalid control character in URL".to_owned()));
    }
    if text.is_empty() {
        return Err(fail("empty url".to_owned()));
    }
    let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (scheme, rest) = scheme(rest).map_err(&fail)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !rest.starts_with('/') && scheme.is_empty() {
        return Err(fail("invalid URI for request".to_owned()));
    }
    let (host, path) = match rest.strip_prefix("//") {
        // `//host/path` without a scheme is a path for a request.
        Some(authority) if !scheme.is_empty() => {
            authority.split_at(authority.find('/').unwrap_or(authority.len()))
        }
        _ => ("", rest),
    };
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    checked_host(host).map_err(&fail)?;
    let path = escaped_path(path).map_err(&fail)?;
    // Without a slash after the scheme there is no path: `mailto:someone`.
    let path = if rest.starts_with('/') { path } else { String::new() };
    let (host, query) = (host.to_owned(), query.to_owned());
    Ok(Url { scheme, host, path, query, fragment: fragment.to_owned() })
}

/// The scheme in lower case, with what follows its colon.
fn scheme(text: &str) -> Result<(String, &str), String> {
    for (at, character) in text.char_indices() {
        match character {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if at > 0 => {}
            ':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            ':' => return Ok((text[..at].to_ascii_lowercase(), &text[at + 1..])),
            _ => break,
        }
    }
    let first = text.split('/').next().unwrap_or_default();
    if !text.starts_with('/') && first.contains(':') {
        return Err("first path segment in URL cannot contain colon".to_owned());
    }
    Ok((String::new(), text))
}

fn checked_host(host: &str) -> Result<(), String> {
    let after = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |at| &host[at..]),
    };
    let port = after.strip_prefix(':').unwrap_or(after);
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    if !is_port || (!after.is_empty() && !after.starts_with(':')) {
        return Err(format!("invalid port {} after host", quoted(after)));
    }
    if let Some(wrong) = host
        .chars()
        .find(|c| matches!(c, ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}'))
    {
        return Err(format!("invalid character {} in host name", quoted(&wrong.to_string())));
    }
    Ok(())
}

/// The path with everything escaped that must be; what is escaped already stays.
fn escaped_path(path: &str) -> Result<String, String> {
    let mut escaped = String::with_capacity(path.len());
    let bytes = path.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'%' => {
                let digits = bytes.get(at + 1..at + 3);
                if !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) {
                    let end = (at + 3).min(path.len());
                    return Err(format!(
                        "invalid URL escape {}",
                        quoted(path.get(at..end).unwrap_or("%"))
                    ));
                }
                escaped.push('%');
            }
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => escaped.push(char::from(*byte)),
            _ if b"-_.~$&+,/:;=@!'()*[]".contains(byte) => escaped.push(char::from(*byte)),
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    Ok(escaped)
}

/// What a part of a query means; `None` where its escapes are wrong.
fn unescaped(text: &str) -> Option<String> {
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
        if let (Some(key), Some(value)) = (unescaped(key), unescaped(value)) {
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
