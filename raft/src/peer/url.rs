//! Normalized peer URLs: two spellings of the same address compare equal.
//!
//! Must not know: the addresses of host names. The code that resolves a name passes the address in
//! with [`PeerUrl::with_address`].

use std::net::IpAddr;

/// A peer URL, normalized so that different spellings of one address are equal.
///
/// *Source*: etcd compares peer URLs this way. etcd does not allow a URL without a port; here the
/// port defaults to that of the scheme.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerUrl {
    scheme: String,
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    Address(IpAddr),
    /// A host name, in lower case.
    Name(String),
    /// The path of a Unix socket, or everything after the scheme if the URL cannot be parsed.
    Path(String),
}

impl PeerUrl {
    /// Parses a URL that has already been validated. An unparsable string compares equal only to
    /// itself.
    pub fn parse(url: &str) -> Self {
        let (scheme, rest) = url.trim().split_once(':').unwrap_or(("", url));
        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.strip_prefix("//").unwrap_or(rest);
        let port_default = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            _ => return Self { scheme, host: Host::Path(rest.to_owned()), port: 0 },
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        // Colons inside a bracketed IPv6 address do not separate a port.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (authority, ""),
        };
        let port = if port.is_empty() { Ok(port_default) } else { port.parse() };
        let Ok(port) = port else {
            return Self { scheme, host: Host::Path(rest.to_owned()), port: 0 };
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let host = match host.parse::<IpAddr>() {
            Ok(address) => Host::Address(address.to_canonical()),
            Err(_) => Host::Name(host.to_ascii_lowercase()),
        };
        Self { scheme, host, port }
    }

    /// Returns the host name and port if the host is a name that needs resolving.
    ///
    /// Compat: `localhost` is treated like an address and is never looked up.
    pub fn name(&self) -> Option<(&str, u16)> {
        match &self.host {
            Host::Name(name) if name != "localhost" => Some((name, self.port)),
            _ => None,
        }
    }

    /// Returns whether the host is `localhost`, which stands for both the IPv4 and the IPv6
    /// loopback address.
    pub fn is_localhost(&self) -> bool {
        matches!(&self.host, Host::Name(name) if name == "localhost")
    }

    /// Returns this URL with its host replaced by `address`.
    #[must_use]
    pub fn with_address(self, address: IpAddr) -> Self {
        Self { host: Host::Address(address.to_canonical()), ..self }
    }

    /// Parses several URLs and sorts them, so that the order does not depend on their spelling.
    pub fn parse_all<'a>(urls: impl IntoIterator<Item = &'a str>) -> Vec<Self> {
        let mut all: Vec<_> = urls.into_iter().map(Self::parse).collect();
        all.sort();
        all
    }

    /// Returns whether two URL lists refer to the same endpoints. Each URL is given as the list of
    /// its resolved addresses, and two URLs match if they share one address.
    pub fn have_same_endpoints(one: &[Vec<Self>], other: &[Vec<Self>]) -> bool {
        let is_among = |url: &Vec<Self>, others: &[Vec<Self>]| {
            others.iter().any(|other| other.iter().any(|place| url.contains(place)))
        };
        one.len() == other.len()
            && one.iter().all(|url| is_among(url, other))
            && other.iter().all(|url| is_among(url, one))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_of_one_address_are_equal() {
        let cases = [
            ("http://[2001:db8:0:0:0:0:0:1]:2380", "http://[2001:DB8::1]:2380", true),
            ("http://[::ffff:127.0.0.1]:2380", "http://127.0.0.1:2380", true),
            ("HTTP://Example.COM:2380", "http://example.com:2380", true),
            ("http://a:80", "http://a", true),
            ("https://a:443/", "https://a:", true),
            ("https://[::1]:443", "https://[::1]", true),
            ("unix:///tmp/a", "unix:/tmp/a", true),
            ("http://a:2380", "https://a:2380", false),
            ("http://a:2380", "http://a:2381", false),
            ("http://127.0.0.1:2380", "http://127.0.0.2:2380", false),
            ("http://a:x", "http://a:y", false),
            ("unix:///tmp/a", "unix:///tmp/A", false),
        ];
        for (one, other, equal) in cases {
            let same = PeerUrl::parse(one) == PeerUrl::parse(other);
            assert_eq!(same, equal, "{one} and {other}");
        }
    }

    #[test]
    fn resolved_host_name_equals_its_address() {
        let url = PeerUrl::parse("http://one.test:2380");
        assert_eq!(url.name(), Some(("one.test", 2380)));
        let address = "127.0.0.1".parse().expect("an address");
        assert_eq!(url.with_address(address), PeerUrl::parse("http://127.0.0.1:2380"));
        assert_eq!(PeerUrl::parse("http://localhost:2380").name(), None);
        assert_eq!(PeerUrl::parse("http://127.0.0.1:2380").name(), None);
    }

    #[test]
    fn url_lists_match_when_each_url_shares_an_address_with_the_other_list() {
        let places = |text: &str| -> Vec<Vec<PeerUrl>> {
            let url = |address: &str| PeerUrl::parse(&format!("http://{address}:1"));
            text.split_whitespace().map(|one| one.split('|').map(url).collect()).collect()
        };
        let cases = [
            ("10.0.0.1|10.0.0.2", "10.0.0.2", true),
            ("10.0.0.1 10.0.0.2", "10.0.0.2 10.0.0.1", true),
            ("10.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.3", false),
            ("10.0.0.1 10.0.0.1", "10.0.0.1", false),
        ];
        for (one, other, same) in cases {
            let found = PeerUrl::have_same_endpoints(&places(one), &places(other));
            assert_eq!(found, same, "{one} and {other}");
        }
    }
}
