//! The address ranges of a cluster with real nodes, as `engram dev --containers` and `engram
//! cluster` take them.
//!
//! Invariant: IPv4 is the primary family, because nodes and API servers reach each other over it.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use clap::Args;
use controllers::network::ip_range::IpRange;
use controllers::node::ranges::NodeRangeSettings;

// The flags for the ranges of pods and Services. This is not a doc comment, because clap would use
// it in place of each command's description.
#[expect(missing_docs, reason = "clap would print a doc comment")]
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct RangeFlags {
    /// The address range for pods, of which each node gets a /24; for dual stack, add an IPv6
    /// range, as in 10.244.0.0/16,fd00:10:244::/56 [default: 10.244.0.0/16]
    #[arg(long, value_name = "CIDR[,CIDR]")]
    pub pod_range: Option<RangeList>,
    /// The address range for Services; for dual stack, add an IPv6 range, as in
    /// 10.96.0.0/16,fd00:10:96::/112 [default: 10.96.0.0/16]
    #[arg(long, value_name = "CIDR[,CIDR]")]
    pub service_range: Option<RangeList>,
}

impl RangeFlags {
    /// Applies the defaults, and validates the ranges.
    pub fn resolve(&self) -> Result<AddressRanges> {
        let or_default = |flag: &Option<RangeList>, default: &str| {
            flag.clone().unwrap_or_else(|| default.parse().expect("a valid range"))
        };
        AddressRanges::new(
            or_default(&self.pod_range, "10.244.0.0/16"),
            or_default(&self.service_range, "10.96.0.0/16"),
        )
    }
}

/// The validated ranges of a cluster. They are displayed as the flags that select them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressRanges {
    /// The addresses of pods.
    pub pods: RangeList,
    /// The cluster IPs of Services.
    pub services: RangeList,
}

impl AddressRanges {
    /// Validates the ranges. *Errors*: their families differ, they overlap, or a size is wrong.
    pub fn new(pods: RangeList, services: RangeList) -> Result<Self> {
        ensure!(
            pods.0.len() == services.0.len(),
            "dual stack needs an IPv6 range in both --pod-range and --service-range"
        );
        for (&pods, &services) in pods.0.iter().zip(&services.0) {
            ensure_disjoint(pods, services)?;
            let (family, pod_sizes, service_sizes) = match pods.is_v6() {
                true => (" for IPv6", (48, 64), (64, 120)),
                false => ("", (12, 24), (12, 24)),
            };
            for (flag, range, (min, max)) in
                [("--pod-range", pods, pod_sizes), ("--service-range", services, service_sizes)]
            {
                let is_allowed = (min..=max).contains(&range.prefix());
                ensure!(is_allowed, "{flag} must be from /{min} to /{max}{family}");
            }
        }
        Ok(Self { pods, services })
    }

    /// Rejects an address of this machine that lies in one of the ranges.
    pub fn check_address(&self, address: IpAddr) -> Result<()> {
        self.pods.check_address(address, "--pod-range")?;
        self.services.check_address(address, "--service-range")
    }

    /// Returns the settings with which the controllers give each node its share of the pod range.
    pub fn node_ranges(&self) -> NodeRangeSettings {
        let with_node_prefix = |range: &IpRange| (*range, if range.is_v6() { 64 } else { 24 });
        let cluster = self.pods.0.iter().map(with_node_prefix).collect();
        NodeRangeSettings { cluster, services: self.services.0.clone() }
    }
}

impl fmt::Display for AddressRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--pod-range {} --service-range {}", self.pods, self.services)
    }
}

/// An IPv4 range, optionally followed by an IPv6 range. The text form separates them by a comma.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeList(pub Vec<IpRange>);

impl RangeList {
    /// Rejects an address of this machine that lies in the ranges of the given flag.
    pub fn check_address(&self, address: IpAddr, flag: &str) -> Result<()> {
        match self.0.iter().find(|range| range.contains(address.into())) {
            Some(range) => {
                bail!("this machine's address {address} is in {range}: choose another {flag}")
            }
            None => Ok(()),
        }
    }
}

impl FromStr for RangeList {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        ensure!(text.split(',').all(|part| !part.trim().is_empty()), "a range is empty");
        let ranges = text.split(',').map(str::parse).collect::<Result<Vec<IpRange>, _>>()?;
        ensure!(!ranges[0].is_v6(), "the first range, {}, is not IPv4", ranges[0]);
        ensure!(
            ranges.len() <= 2 && ranges[1..].iter().all(|range| range.is_v6()),
            "only one IPv6 range may follow the IPv4 range"
        );
        Ok(Self(ranges))
    }
}

impl fmt::Display for RangeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(IpRange::to_string).collect::<Vec<_>>().join(","))
    }
}

/// Rejects two ranges that overlap.
pub fn ensure_disjoint(one: IpRange, other: IpRange) -> Result<()> {
    ensure!(!one.contains(other) && !other.contains(one), "{one} and {other} overlap");
    Ok(())
}
