//! Request header authentication: reads the user from the headers that a front proxy sets, and sets
//! the same kind of headers on requests to aggregated API servers.
//!
//! Invariant: the headers are trusted only on a connection whose certificate was signed by the
//! front proxy CA. Unless the proxies are listed by name, a certificate that was issued to a user
//! is never taken for that of a proxy.

use std::path::PathBuf;

use credentials::{Certificate, TrustedCertificates, pem};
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

    /// Returns whether these settings cannot tell users from proxies: no names are required, and a
    /// CA of the proxies is, or has signed, a CA of the users.
    pub fn is_ambiguous(&self, users: &TrustedCertificates, proxies: &TrustedCertificates) -> bool {
        self.allowed_names.is_empty()
            && !self.user.is_empty()
            && list_cas(users).iter().any(|ca| is_issued_by_any(ca, proxies))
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

/// Returns whether a certificate that both bundles trust was issued to a proxy: only the bundle of
/// the proxies has its direct issuer.
pub(super) fn is_issued_to_proxy(
    leaf: &[u8],
    users: &TrustedCertificates,
    proxies: &TrustedCertificates,
) -> bool {
    Certificate::from_der(leaf)
        .is_some_and(|leaf| is_issued_by_any(&leaf, proxies) && !is_issued_by_any(&leaf, users))
}

/// Compares keys, because a renewed CA has another certificate but trusts the same clients.
fn is_issued_by_any(certificate: &Certificate, cas: &TrustedCertificates) -> bool {
    let is_same = |ca: &Certificate| ca.key == certificate.key && ca.subject == certificate.subject;
    list_cas(cas).iter().any(|ca| is_same(ca) || certificate.is_signed_by(ca))
}

fn list_cas(cas: &TrustedCertificates) -> Vec<Certificate> {
    let all = pem::certificates(cas.to_pem().as_bytes()).unwrap_or_default();
    all.iter().filter_map(|der| Certificate::from_der(der)).collect()
}

/// Adds the standard headers that identify `user`. *Errors*: one of the values is not valid in an
/// HTTP header.
pub fn set_user_headers(user: &User, headers: &mut HeaderMap) -> Result<(), http::Error> {
    let mut add = |name: &str, value: &str| -> Result<(), http::Error> {
        headers
            .try_append(HeaderName::try_from(name)?, HeaderValue::from_bytes(value.as_bytes())?)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_not_ascii_is_forwarded_as_utf_8() {
        let mut headers = HeaderMap::new();
        set_user_headers(&User { name: "józef".into(), ..User::default() }, &mut headers).unwrap();
        assert_eq!(headers[USER].as_bytes(), "józef".as_bytes());
    }
}
