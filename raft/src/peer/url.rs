//! A peer URL as an address: two texts that lead to the same place are equal.
//!
//! Must not know: the addresses of names. The code that resolves one passes it in with
//! [`PeerUrl::at`].

use std::net::IpAddr;

/// A peer URL without the ways in which one address can be written.
///
/// *Source*: etcd compares its peers' URLs so; it has no port without a number, which is that of
/// the scheme here.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerUrl {
    scheme: String,
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    Address(IpAddr),
    /// In small letters.
    Name(String),
    /// Of a unix socket; or all that follows the scheme, when it cannot be read.
    Path(String),
}

impl PeerUrl {
    /// Reads a URL that was checked before; any other text is equal to itself alone.
    pub fn read(url: &str) -> Self {
        let (scheme, rest) = url.trim().split_once(':').unwrap_or(("", url));
        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.strip_prefix("//").unwrap_or(rest);
        let port_default = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            _ => return Self { scheme, host: Host::Path(rest.to_owned()), port: 0 },
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        // The colons of an address in brackets are its own.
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

    /// The name that stands where an address could, with its port.
    ///
    /// Compat: `localhost` is one of them and is never looked up.
    pub fn name(&self) -> Option<(&str, u16)> {
        match &self.host {
            Host::Name(name) if name != "localhost" => Some((name, self.port)),
            _ => None,
        }
    }

    /// True for `localhost`, which is this machine at both families' own addresses.
    pub fn is_localhost(&self) -> bool {
        matches!(&self.host, Host::Name(name) if name == "localhost")
    }

    /// The same URL with the address of its name.
    #[must_use]
    pub fn at(self, address: IpAddr) -> Self {
        Self { host: Host::Address(address.to_canonical()), ..self }
    }

    /// The addresses of several URLs, in an order that does not depend on how they are written.
    pub fn read_all<'a>(urls: impl IntoIterator<Item = &'a str>) -> Vec<Self> {
        let mut all: Vec<_> = urls.into_iter().map(Self::read).collect();
        all.sort();
        all
    }

    /// Whether two lists lead to the same places. Each URL is given at all addresses that its name
    /// has; one in common is enough.
    pub fn lead_to_the_same(one: &[Vec<Self>], other: &[Vec<Self>]) -> bool {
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
        let rows = [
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
        for (one, other, equal) in rows {
            let same = PeerUrl::read(one) == PeerUrl::read(other);
            assert_eq!(same, equal, "{one} and {other}");
        }
    }

    #[test]
    fn a_name_is_equal_to_its_address_once_that_is_put_in() {
        let url = PeerUrl::read("http://one.test:2380");
        assert_eq!(url.name(), Some(("one.test", 2380)));
        let address = "127.0.0.1".parse().expect("an address");
        assert_eq!(url.at(address), PeerUrl::read("http://127.0.0.1:2380"));
        assert_eq!(PeerUrl::read("http://localhost:2380").name(), None);
        assert_eq!(PeerUrl::read("http://127.0.0.1:2380").name(), None);
    }

    #[test]
    fn lists_lead_to_the_same_when_each_url_has_an_address_in_the_other() {
        let places = |text: &str| -> Vec<Vec<PeerUrl>> {
            let url = |address: &str| PeerUrl::read(&format!("http://{address}:1"));
            text.split_whitespace().map(|one| one.split('|').map(url).collect()).collect()
        };
        let rows = [
            ("10.0.0.1|10.0.0.2", "10.0.0.2", true),
            ("10.0.0.1 10.0.0.2", "10.0.0.2 10.0.0.1", true),
            ("10.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.3", false),
            ("10.0.0.1 10.0.0.1", "10.0.0.1", false),
        ];
        for (one, other, same) in rows {
            let found = PeerUrl::lead_to_the_same(&places(one), &places(other));
            assert_eq!(found, same, "{one} and {other}");
        }
    }
}
