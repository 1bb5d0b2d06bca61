//! The credentials that this server presents to the servers that it calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderValue;
use rustls::sign::CertifiedKey;

/// The credentials for one server.
#[derive(Debug, Clone, Default)]
pub struct CallCredentials {
    /// The client certificate and its key.
    pub identity: Option<Arc<CertifiedKey>>,
    /// The value of the `Authorization` header.
    pub authorization: Option<HeaderValue>,
}

/// Credentials by `HOST:PORT`, `*.DOMAIN:PORT` or `*`. The port 443 may be left out.
#[derive(Debug, Default)]
pub struct CredentialsByHost(pub BTreeMap<String, CallCredentials>);

impl CredentialsByHost {
    /// Returns the most specific entry for `HOST:PORT`. Compat: all entries with the port take
    /// precedence over those without it.
    pub(super) fn find(&self, address: &str) -> Option<&CallCredentials> {
        let by_name = |name: &str| {
            let mut wildcards = name.match_indices('.').map(|(at, _)| format!("*{}", &name[at..]));
            self.0.get(name).or_else(|| wildcards.find_map(|wildcard| self.0.get(&wildcard)))
        };
        by_name(address)
            .or_else(|| by_name(address.strip_suffix(":443")?.trim_matches(['[', ']'])))
            .or_else(|| self.0.get("*"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_credentials_are_selected() {
        let table = [
            ("hook.a.svc:443", "hook.a.svc"),
            ("other.a.svc:443", "*.a.svc"),
            ("hook.b.svc:443", "*.svc"),
            ("hook.a.svc:8443", "*.svc:8443"),
            ("hook.a.svc:9443", "*"),
        ];
        let entries = table.map(|(_, name)| (name.to_owned(), CallCredentials::default()));
        let all = CredentialsByHost(entries.into());
        for (address, name) in table {
            assert!(std::ptr::eq(all.find(address).expect(address), &all.0[name]), "{address}");
        }
    }
}
