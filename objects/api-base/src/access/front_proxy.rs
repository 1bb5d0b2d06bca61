//! Request header authentication: reads the user from the headers that a front proxy sets, and sets
//! the same kind of headers on requests to aggregated API servers.
//!
//! Invariant: the headers are trusted only on a connection whose certificate was signed by the
//! front proxy CA.

use std::path::PathBuf;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::headers::{self, UnreadableHeader};
use super::user::User;

const USER: &str = "X-Remote-User";
const UID: &str = "X-Remote-Uid";
const GROUP: &str = "X-Remote-Group";
const EXTRA: &str = "X-Remote-Extra-";

/// The `--requestheader-*` flags, which define the trusted front proxies and the headers in which
/// they identify users.
#[derive(Debug, Clone, Default)]
pub struct RequestHeaders {
    /// The path of the CA bundle that signs the certificates of front proxies.
    pub ca: PathBuf,
    /// The common names allowed in front proxy certificates. An empty list allows any name.
    pub allowed_names: Vec<String>,
    /// The headers that carry the user name. The first header with a value is used.
    pub user: Vec<String>,
    /// The headers that carry the user's UID. The first header with a value is used.
    pub uid: Vec<String>,
    /// The headers that carry the user's groups. The values of all these headers are used.
    pub group: Vec<String>,
    /// The name prefixes of the headers that carry the user's extra values.
    pub extra_prefixes: Vec<String>,
}

impl RequestHeaders {
    /// Returns the standard `X-Remote-*` headers that Kubernetes' own servers send.
    pub fn standard() -> Self {
        let [user, uid, group, extra_prefixes] =
            [USER, UID, GROUP, EXTRA].map(|name| vec![name.to_owned()]);
        Self { user, uid, group, extra_prefixes, ..Self::default() }
    }

    /// Returns the user that the headers identify, if any.
    pub(super) fn user(&self, headers: &HeaderMap) -> Result<Option<User>, UnreadableHeader> {
        // Compat: only the first value of each header is used, even if that value is empty.
        let first = |names: &[String]| {
            let mut values = names.iter().map(|name| headers::first(headers, name));
            values.find(|value| *value != Ok("")).unwrap_or(Ok("")).map(str::to_owned)
        };
        let name = first(&self.user)?;
        if name.is_empty() {
            return Ok(None);
        }
        let mut groups = Vec::new();
        for header in &self.group {
            groups.extend(headers::all(headers, header)?.into_iter().filter(|it| !it.is_empty()));
        }
        let extra = headers::extra(headers, |header| self.extra_key(header))?;
        Ok(Some(User { name, uid: first(&self.uid)?, groups, extra }.authenticated()))
    }

    /// Returns whether `header` is one of the configured identity headers.
    pub fn contains(&self, header: &HeaderName) -> bool {
        let mut names = self.user.iter().chain(&self.uid).chain(&self.group);
        names.any(|name| header == name.as_str()) || self.extra_key(header).is_some()
    }

    fn extra_key<'a>(&self, header: &'a HeaderName) -> Option<&'a str> {
        self.extra_prefixes.iter().find_map(|prefix| {
            let (start, key) = header.as_str().split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then_some(key)
        })
    }
}

/// Adds the standard headers that identify `user`. *Errors*: one of the values is not valid in an
/// HTTP header.
pub fn set_user_headers(user: &User, headers: &mut HeaderMap) -> Result<(), http::Error> {
    let mut add = |name: &str, value: &str| -> Result<(), http::Error> {
        headers.try_append(HeaderName::try_from(name)?, HeaderValue::try_from(value)?)?;
        Ok(())
    };
    add(USER, &user.name)?;
    if !user.uid.is_empty() {
        add(UID, &user.uid)?;
    }
    user.groups.iter().try_for_each(|group| add(GROUP, group))?;
    for (key, values) in &user.extra {
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        let name = EXTRA.to_owned() + &key.bytes().map(escape).collect::<String>();
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(())
}
