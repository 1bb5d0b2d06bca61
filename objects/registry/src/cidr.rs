//! The address range from which Services get their cluster IPs.

use std::fmt;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

/// An IPv4 range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr(Ipv4Net);

/// The error for a string that is not an IPv4 CIDR, or whose range is too small for a Service.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an IPv4 range such as 10.0.0.0/24")]
pub struct InvalidCidr(String);

impl Cidr {
    /// Parses a range such as `10.0.0.0/24`, or the first range of a comma-separated list.
    /// *Errors*: the range is invalid or too small.
    pub fn parse(text: &str) -> Result<Self, InvalidCidr> {
        let first = text.split(',').next().unwrap_or_default().trim();
        // Compat: like Go, and unlike `Ipv4Net`'s parser, this rejects leading zeros.
        let network = first.split_once('/').and_then(|(address, prefix)| {
            Ipv4Net::new(address.parse().ok()?, prefix.parse().ok()?).ok()
        });
        let network = network.filter(|network| (1..=30).contains(&network.prefix_len()));
        network.map(|network| Self(network.trunc())).ok_or_else(|| InvalidCidr(text.to_owned()))
    }

    /// Returns the number of addresses in the range, including the network and broadcast addresses.
    fn size(self) -> u32 {
        self.0.hostmask().to_bits() + 1
    }

    /// Returns the first usable address, which belongs to the `kubernetes` Service.
    #[must_use]
    pub fn first(self) -> Ipv4Addr {
        Ipv4Addr::from(self.0.network().to_bits() + 1)
    }

    /// Returns whether an address can be assigned to a Service.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.0.network() < address && address < self.0.broadcast()
    }

    /// Iterates over all allocatable addresses. The addresses outside the band reserved for
    /// explicit requests come first, starting at a random offset.
    pub fn candidates(self, random: u64) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let usable = self.size() - 2;
        let fixed = (self.size() / 16).clamp(16, 256).min(usable);
        let free = usable - fixed;
        let start =
            if free == 0 { 0 } else { u32::try_from(random % u64::from(free)).unwrap_or(0) };
        (0..free)
            .map(move |step| fixed + (start + step) % free)
            .chain(0..fixed)
            .map(move |offset| Ipv4Addr::from(self.first().to_bits() + offset))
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
        for bad in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/32", "fd00::/64", "x/24"] {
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
