//! Reads the flags for the addresses and ports of Services, including the address that this server
//! publishes in the `kubernetes` Service.

use anyhow::{Result, anyhow, bail};
use apiserver::serve::{IpFamily, Options, ServiceRanges};
use system::machine;

use crate::flags::GivenFlags;

const RECONCILER: &str = "endpoint-reconciler-type";
const RANGES: &str = "service-cluster-ip-range";

/// Reads the flags into `options`. *Errors*: a message for the user.
pub(super) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    if let Some(ranges) = given.last(RANGES).filter(|ranges| !ranges.is_empty()) {
        options.service_cidr = ranges.to_owned();
    }
    // Earlier releases started with any text after the first range.
    if let Err(error) = ServiceRanges::parse(&options.service_cidr)
        && let Some((first, rest)) = options.service_cidr.split_once(',')
    {
        given.warnings.push(format!("--{RANGES}: {rest} is ignored: {error}"));
        options.service_cidr = first.to_owned();
    }
    let ranges = ServiceRanges::parse(&options.service_cidr);
    let family = ranges.map_err(|error| anyhow!("--{RANGES}: {error}"))?.primary.family();
    options.node_ports = given.parsed("service-node-port-range")?.unwrap_or_default();
    match given.non_empty(RECONCILER) {
        None | Some("lease") => {}
        Some("none") => options.publishes_endpoint = false,
        Some("master-count") => given.warnings.push(format!("--{RECONCILER}: lease is used")),
        Some(other) => bail!("--{RECONCILER} must be lease or none, not {other:?}"),
    }
    options.advertise = given.parsed("advertise-address")?;
    let ip = options.address.ip();
    if options.advertise.is_none() && (ip.is_loopback() || ip.is_unspecified()) {
        // Compat: like kube-apiserver, advertise the machine's default address unless a flag gives
        // a better one, even when listening on a loopback address.
        options.advertise = machine::addresses().min_by_key(|ip| IpFamily::of(*ip) != family);
    }
    Ok(())
}
