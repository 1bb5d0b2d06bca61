//! Reads the headers that carry credentials or identify users.
//!
//! Invariant: a header value must be UTF-8, as Go clients send it, or the request is rejected.
//! Skipping a value would run the request as another user. `HeaderValue::to_str` is not enough
//! because it accepts only ASCII.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::path::decode_bytes;

/// The error for a header that is not valid UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadableHeader;

/// Decodes a header value as UTF-8.
pub fn text(value: &HeaderValue) -> Result<&str, UnreadableHeader> {
    str::from_utf8(value.as_bytes()).map_err(|_| UnreadableHeader)
}

/// Returns the first value of a header, or an empty string. Compat: Go's `Header.Get`.
pub fn first<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a str, UnreadableHeader> {
    headers.get(name).map_or(Ok(""), text)
}

/// Returns every value of a header.
pub(crate) fn all(headers: &HeaderMap, name: &str) -> Result<Vec<String>, UnreadableHeader> {
    headers.get_all(name).iter().map(|value| text(value).map(str::to_owned)).collect()
}

/// Returns a user's extra values, sorted by key. `key_of` extracts the escaped key from a header
/// name.
pub(super) fn extra(
    headers: &HeaderMap,
    key_of: impl Fn(&HeaderName) -> Option<&str>,
) -> Result<Vec<(String, Vec<String>)>, UnreadableHeader> {
    let mut extra = BTreeMap::<String, Vec<String>>::new();
    for (name, value) in headers {
        let Some(key) = key_of(name) else { continue };
        // Compat: a key with an invalid escape is kept unchanged.
        let key = decode_bytes(key).unwrap_or_else(|_| key.into());
        let key = String::from_utf8(key).map_err(|_| UnreadableHeader)?;
        extra.entry(key).or_default().push(text(value)?.to_owned());
    }
    Ok(extra.into_iter().collect())
}
