//! The address ranges from which Services get their cluster IPs.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// The ranges of `--service-cluster-ip-range`, which decide the IP families of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceRanges {
    /// The range of the Services that request no family.
    pub primary: Cidr,
    /// The range of the other family, in a dual-stack cluster.
    pub secondary: Option<Cidr>,
}

/// An IPv4 or IPv6 range with at least one address for a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr(IpNet);

/// An IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpFamily {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// The error for ranges that Services cannot use.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCidr {
    /// The text is not a CIDR, or its range is too small for a Service.
    #[error("{0:?} is not a range of Service addresses such as 10.0.0.0/24 or fd00::/108")]
    Range(String),
    /// Two ranges have the same family.
    #[error("{0:?} has more than one range of an IP family")]
    SameFamily(String),
}

impl ServiceRanges {
    /// Parses one range, or a comma-separated pair with a range of each family.
    pub fn parse(text: &str) -> Result<Self, InvalidCidr> {
        match text.split(',').map(Cidr::parse).collect::<Result<Vec<_>, _>>()?[..] {
            [primary] => Ok(Self { primary, secondary: None }),
            [primary, second] if primary.family() != second.family() => {
                Ok(Self { primary, secondary: Some(second) })
            }
            _ => Err(InvalidCidr::SameFamily(text.to_owned())),
        }
    }

    /// Iterates over the ranges, starting with the primary range.
    pub fn iter(self) -> impl Iterator<Item = Cidr> {
        [self.primary].into_iter().chain(self.secondary)
    }

    /// Returns the range of a family, if the cluster has that family.
    pub fn get(self, family: IpFamily) -> Option<Cidr> {
        self.iter().find(|range| range.family() == family)
    }
}

impl IpFamily {
    /// Returns the family of an address. An IPv4-mapped address counts as IPv4.
    pub fn of(address: IpAddr) -> Self {
        if address.to_canonical().is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns the family of an address in an API field, if the address is valid.
    pub fn of_text(address: &str) -> Option<Self> {
        api_base::validation::ip::parse(address).map(Self::of)
    }

    /// Parses `IPv4` or `IPv6`.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::V4, Self::V6].into_iter().find(|family| family.name() == name)
    }

    /// Returns the name that the API uses for the family.
    pub fn name(self) -> &'static str {
        if self == Self::V4 { "IPv4" } else { "IPv6" }
    }

    /// Returns IPv6 for IPv4, and IPv4 for IPv6.
    #[must_use]
    pub fn other(self) -> Self {
        if self == Self::V4 { Self::V6 } else { Self::V4 }
    }
}

impl Cidr {
    /// Parses a range such as `10.0.0.0/24`. *Errors*: the range is invalid or too small.
    pub fn parse(text: &str) -> Result<Self, InvalidCidr> {
        // Compat: like Go, and unlike `IpNet`'s parser, this rejects leading zeros.
        let network = text.trim().split_once('/').and_then(|(address, prefix)| {
            IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()
        });
        network
            .map(|network| Self(api_base::validation::ip::unmap_network(network).trunc()))
            .filter(|range| range.0.prefix_len() > 0 && range.usable() > 0)
            .ok_or_else(|| InvalidCidr::Range(text.to_owned()))
    }

    /// Returns the family of the range's addresses.
    pub fn family(self) -> IpFamily {
        IpFamily::of(self.network())
    }

    /// Returns the network address, which no Service can have.
    pub fn network(self) -> IpAddr {
        self.0.network()
    }

    fn size(self) -> u128 {
        1 << (self.0.max_prefix_len() - self.0.prefix_len())
    }

    /// Counts the addresses other than the network address and IPv4's broadcast address.
    fn usable(self) -> u128 {
        self.size().saturating_sub(if self.family() == IpFamily::V4 { 2 } else { 1 })
    }

    fn address_at(self, offset: u128) -> IpAddr {
        match self.network() {
            IpAddr::V4(base) => {
                let offset = u32::try_from(offset).expect("the offset is inside the range");
                Ipv4Addr::from_bits(base.to_bits() + offset).into()
            }
            IpAddr::V6(base) => Ipv6Addr::from_bits(base.to_bits() + offset).into(),
        }
    }

    /// Returns the first usable address. In the primary range, it belongs to the `kubernetes`
    /// Service.
    #[must_use]
    pub fn first(self) -> IpAddr {
        self.address_at(1)
    }

    /// Returns whether an address can be assigned to a Service.
    pub fn contains(self, address: IpAddr) -> bool {
        (self.first()..=self.address_at(self.usable())).contains(&address)
    }

    /// Iterates over all allocatable addresses. The addresses outside the band reserved for
    /// explicit requests come first, starting at a random offset.
    pub fn candidates(self, random: u64) -> impl Iterator<Item = IpAddr> + use<> {
        let fixed = (self.size() / 16).clamp(16, 256).min(self.usable());
        let free = self.usable() - fixed;
        (0..free)
            .map(move |step| fixed + (u128::from(random) + step) % free)
            .chain(0..fixed)
            .map(move |offset| self.address_at(offset + 1))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_range_and_returns_its_first_usable_address() {
        let cidr = Cidr::parse("10.96.3.7/12").expect("a range");
        assert_eq!(cidr.to_string(), "10.96.0.0/12");
        assert_eq!(cidr.first().to_string(), "10.96.0.1");
        for bad in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/32", "fd00::/128", "::/0", "x/24"] {
            assert!(Cidr::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn candidates_yield_each_address_once_except_network_and_broadcast() {
        for text in ["10.0.0.0/30", "10.0.0.0/28", "10.0.0.0/24"] {
            let cidr = Cidr::parse(text).expect("a range");
            let mut all: Vec<_> = cidr.candidates(77).collect();
            assert!(all.iter().all(|address| cidr.contains(*address)), "{text}");
            let count = all.len();
            all.sort_unstable();
            all.dedup();
            assert_eq!(all.len(), count, "{text}");
            assert_eq!(count, 2_usize.pow(32 - u32::from(cidr.0.prefix_len())) - 2, "{text}");
        }
        let cidr = Cidr::parse("10.0.0.0/24").expect("a range");
        for outside in ["10.0.0.0", "10.0.0.255", "10.0.1.1", "9.255.255.255"] {
            assert!(!cidr.contains(outside.parse().expect("an address")), "{outside}");
        }
    }
}
