//! Users in request headers: how a proxy in front of this server names them, and how this server
//! names them to the servers behind it.
//!
//! Invariant: headers count only on a connection whose certificate the proxies' CA signed.

use std::path::PathBuf;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::headers::{self, UnreadableHeader};
use super::user::User;

const USER: &str = "X-Remote-User";
const UID: &str = "X-Remote-Uid";
const GROUP: &str = "X-Remote-Group";
const EXTRA: &str = "X-Remote-Extra-";

/// Which proxies may name users, and in which headers: the flags `--requestheader-*`.
#[derive(Debug, Clone, Default)]
pub struct RequestHeaders {
    /// The file of the CAs that sign the certificates of proxies.
    pub ca: PathBuf,
    /// The common names of those certificates; an empty list allows any name.
    pub allowed_names: Vec<String>,
    /// Headers with the user's name; the first that has a value counts.
    pub user: Vec<String>,
    /// The same for the uid.
    pub uid: Vec<String>,
    /// Headers with groups; all of them count.
    pub group: Vec<String>,
    /// What the names of headers with extra values begin with.
    pub extra_prefixes: Vec<String>,
}

impl RequestHeaders {
    /// The headers that Kubernetes' own servers send.
    pub(crate) fn standard() -> Self {
        let [user, uid, group, extra_prefixes] =
            [USER, UID, GROUP, EXTRA].map(|name| vec![name.to_owned()]);
        Self { user, uid, group, extra_prefixes, ..Self::default() }
    }

    /// The user that the headers name, if they name one.
    pub(super) fn user(&self, headers: &HeaderMap) -> Result<Option<User>, UnreadableHeader> {
        // Compat: only the first value of each header counts, even if it is empty.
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

    /// Whether a header is one of these.
    pub(crate) fn contains(&self, header: &HeaderName) -> bool {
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

/// Adds the standard headers that name a user. *Errors*: no header can carry one of the values.
pub(crate) fn name_user(user: &User, headers: &mut HeaderMap) -> Result<(), http::Error> {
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
