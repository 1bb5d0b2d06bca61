//! Ranges of IPv4 and IPv6 addresses.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A range such as `10.0.0.0/24`. Ranges sort by family, then by their first address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IpRange {
    is_v6: bool,
    /// An IPv4 address fills the highest 32 bits, so that both families share the arithmetic.
    first: u128,
    prefix: u32,
}

impl IpRange {
    /// Whether its addresses are IPv6.
    pub fn is_v6(self) -> bool {
        self.is_v6
    }

    /// The number after the slash.
    pub fn prefix(self) -> u32 {
        self.prefix
    }

    /// The prefix of a single address of this family.
    pub fn prefix_max(self) -> u32 {
        if self.is_v6 { 128 } else { 32 }
    }

    /// The range of this prefix that holds the first address.
    #[must_use]
    pub fn with_prefix(self, prefix: u32) -> Self {
        Self { first: self.first & !host_bits(prefix), prefix, ..self }
    }

    /// The following range of the same size; none at the end of all addresses.
    pub(crate) fn next(self) -> Option<Self> {
        Some(Self { first: self.last().checked_add(1)?, ..self })
    }

    /// Whether it holds every address of the other.
    pub fn contains(self, other: Self) -> bool {
        self.prefix <= other.prefix && other.with_prefix(self.prefix) == self
    }

    /// Whether a host may have this address: not the network's own, nor IPv4's broadcast.
    pub(crate) fn has_host(self, address: IpAddr) -> bool {
        let host = Self::from(address);
        self.contains(host)
            && host.first != self.first
            && (self.is_v6 || host.last() != self.last())
    }

    /// The addresses that hosts may have, in rising order.
    pub fn hosts(self) -> impl Iterator<Item = IpAddr> {
        let second = self.with_prefix(self.prefix_max()).next();
        let following = std::iter::successors(second, |host| host.next());
        following.map(Self::first_address).take_while(move |address| self.has_host(*address))
    }

    fn first_address(self) -> IpAddr {
        let [a, b, c, d, ..] = self.first.to_be_bytes();
        if self.is_v6 {
            Ipv6Addr::from(self.first).into()
        } else {
            Ipv4Addr::new(a, b, c, d).into()
        }
    }

    fn last(self) -> u128 {
        self.first | host_bits(self.prefix)
    }
}

fn host_bits(prefix: u32) -> u128 {
    u128::MAX.checked_shr(prefix).unwrap_or(0)
}

impl From<IpAddr> for IpRange {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(ip) => {
                Self { is_v6: false, first: u128::from(ip.to_bits()) << 96, prefix: 32 }
            }
            IpAddr::V6(ip) => Self { is_v6: true, first: ip.to_bits(), prefix: 128 },
        }
    }
}

impl FromStr for IpRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let range = text.trim().split_once('/').and_then(|(address, prefix)| {
            let (host, prefix) =
                (Self::from(address.parse::<IpAddr>().ok()?), prefix.parse().ok()?);
            (host.prefix >= prefix).then(|| host.with_prefix(prefix))
        });
        range.ok_or_else(|| format!("invalid CIDR address: {text}"))
    }
}

impl fmt::Display for IpRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first_address(), self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_knows_its_hosts_and_its_neighbour() {
        let range = |text: &str| text.parse::<IpRange>().unwrap();
        let hosts = ["10.0.0.0", "10.0.0.1", "10.0.0.255", "10.0.1.1", "a00:1::"];
        let found = hosts.map(|host| range("10.0.0.9/24").has_host(host.parse().unwrap()));
        assert_eq!(found, [false, true, false, false, false]);
        assert_eq!(range("fd00::/64").next().unwrap().to_string(), "fd00:0:0:1::/64");
        assert_eq!(range("255.255.255.0/24").next(), None);
        for invalid in ["", "10.0.0.0", "10.0.0.0/33", "::/129", "x/8", "10.0.0.0/-1"] {
            assert!(invalid.parse::<IpRange>().is_err(), "{invalid}");
        }
    }
}
