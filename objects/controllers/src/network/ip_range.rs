//! Ranges of IPv4 and IPv6 addresses.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

/// An IP address range in CIDR form, such as `10.0.0.0/24`. Ranges sort by family, then by their
/// first address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IpRange(IpNet);

/// The error for a string that is not a valid CIDR.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid CIDR address: {0}")]
pub struct InvalidRange(String);

impl IpRange {
    /// Returns whether this is an IPv6 range.
    pub fn is_v6(self) -> bool {
        self.0.addr().is_ipv6()
    }

    /// Returns the prefix length, which is the number after the slash.
    pub fn prefix(self) -> u32 {
        self.0.prefix_len().into()
    }

    /// Returns the prefix length of a single address in this family: 32 or 128.
    pub fn prefix_max(self) -> u32 {
        self.0.max_prefix_len().into()
    }

    /// Returns the range with the given prefix length that contains this range's first address.
    #[must_use]
    pub fn with_prefix(self, prefix: u32) -> Self {
        Self::around(self.0.addr(), prefix).unwrap_or_else(|| self.0.addr().into())
    }

    /// Returns the next range of the same size, or `None` at the end of the address space.
    pub(crate) fn next(self) -> Option<Self> {
        let first = match self.0.broadcast() {
            IpAddr::V4(last) => Ipv4Addr::from_bits(last.to_bits().checked_add(1)?).into(),
            IpAddr::V6(last) => Ipv6Addr::from_bits(last.to_bits().checked_add(1)?).into(),
        };
        Self::around(first, self.prefix())
    }

    /// Returns whether this range contains every address of `other`.
    pub fn contains(self, other: Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Returns whether the address is a usable host address of this range. The network address and
    /// the IPv4 broadcast address are not.
    pub(crate) fn has_host(self, address: IpAddr) -> bool {
        self.0.contains(&address)
            && address != self.0.network()
            && (self.is_v6() || address != self.0.broadcast())
    }

    /// Returns the usable host addresses in ascending order.
    pub fn hosts(self) -> impl Iterator<Item = IpAddr> {
        self.0.hosts().filter(move |address| self.has_host(*address))
    }

    /// Returns the range that contains an address, or `None` if the prefix is too long.
    fn around(address: IpAddr, prefix: u32) -> Option<Self> {
        Some(Self(IpNet::new(address, prefix.try_into().ok()?).ok()?.trunc()))
    }
}

impl From<IpAddr> for IpRange {
    fn from(address: IpAddr) -> Self {
        Self(address.into())
    }
}

impl FromStr for IpRange {
    type Err = InvalidRange;

    /// Parses a CIDR. Compat: like Go, and unlike `IpNet`'s parser, this rejects leading zeros.
    fn from_str(text: &str) -> Result<Self, InvalidRange> {
        let parts = text.trim().split_once('/');
        let range = parts.and_then(|(address, prefix)| {
            Self::around(address.parse().ok()?, prefix.parse().ok()?)
        });
        range.ok_or_else(|| InvalidRange(text.to_owned()))
    }
}

impl fmt::Display for IpRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_range_parses_cidr_checks_hosts_and_finds_the_next_range() {
        let range = |text: &str| text.parse::<IpRange>().unwrap();
        let hosts = ["10.0.0.0", "10.0.0.1", "10.0.0.255", "10.0.1.1", "a00:1::"];
        let found = hosts.map(|host| range("10.0.0.9/24").has_host(host.parse().unwrap()));
        assert_eq!(found, [false, true, false, false, false]);
        assert_eq!(range("fd00::/64").next().unwrap().to_string(), "fd00:0:0:1::/64");
        assert_eq!(range("255.255.255.0/24").next(), None);
        for invalid in
            ["", "10.0.0.0", "10.0.0.0/33", "::/129", "x/8", "10.0.0.0/-1", "010.0.0.0/8"]
        {
            assert!(invalid.parse::<IpRange>().is_err(), "{invalid}");
        }
    }
}
