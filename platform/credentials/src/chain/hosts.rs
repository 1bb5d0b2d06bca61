//! Decides whether a certificate is valid for a host.
//!
//! Compat: Go's `VerifyHostname`. The common name never counts.

use std::net::IpAddr;

use crate::Certificate;
use crate::names::AlternativeName;

impl Certificate {
    /// Returns whether a subject alternative name matches the host, which is a DNS name or an IP
    /// address.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
        let address = bare.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        self.names.iter().any(|name| match (name, address) {
            (AlternativeName::Dns(pattern), None) => matches_host(pattern, host),
            (_, Some(address)) => name.ip().is_some_and(|ip| ip.to_canonical() == address),
            _ => false,
        })
    }
}

/// Matches a host against a DNS pattern. A wildcard stands for exactly the first label. Names that
/// are not valid host names must match literally.
fn matches_host(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    let parent = pattern.strip_prefix("*.");
    if !is_host_name(relative) || !is_host_name(parent.unwrap_or(pattern)) {
        return !relative.is_empty() && pattern.eq_ignore_ascii_case(host);
    }
    match parent {
        Some(parent) => {
            relative.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent))
        }
        None => pattern.eq_ignore_ascii_case(relative),
    }
}

fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}
