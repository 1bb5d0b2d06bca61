//! The flags of kube-controller-manager for address ranges, endpoint slices, volumes and legacy
//! service account tokens.

use anyhow::{Result, anyhow, bail};
use controllers::Options;
use controllers::network::ip_range::IpRange;
use controllers::node::ranges::NodeRangeSettings;

use super::node_flags::duration;
use crate::component::flags::{Flag, GivenFlags, supported};

const TOKEN_PERIOD: &str = "legacy-service-account-token-clean-up-period";

/// The table of flags for address ranges, endpoint slices, volumes and legacy tokens.
pub(crate) const CLUSTER_FLAGS: &[Flag] = &[
    supported("allocate-node-cidrs", "whether each node gets a range of pod addresses").switch(),
    supported("cidr-allocator-type", "only RangeAllocator is supported"),
    supported(
        "cluster-cidr",
        "the range from which the nodes' pod ranges are allocated; one for each IP family",
    ),
    supported(
        "node-cidr-mask-size",
        "the prefix length of a node's range in a single-stack cluster",
    ),
    supported("node-cidr-mask-size-ipv4", "the prefix length of a node's IPv4 range (24)"),
    supported("node-cidr-mask-size-ipv6", "the prefix length of a node's IPv6 range (64)"),
    supported(
        "service-cluster-ip-range",
        "the Service IP ranges, which are never allocated to a node",
    ),
    supported(
        "load-balancer-range",
        "the addresses for Services of type LoadBalancer; one range for each IP family",
    ),
    supported("max-endpoints-per-slice", "how many pods an EndpointSlice lists (100)"),
    supported("enable-dynamic-provisioning", "whether volumes are provisioned dynamically")
        .switch(),
    supported("pvclaimbinder-sync-period", "how often a pending claim repeats its event (15s)"),
    supported("disable-force-detach-on-timeout", "whether a lost node keeps its mounted disks")
        .switch(),
    supported(TOKEN_PERIOD, "how long a generated token Secret may be unused (8760h)"),
];

/// Reads the flags of this table into `options`. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags, options: &mut Options) -> Result<()> {
    if given.is_on("allocate-node-cidrs", false)
        && options.controllers.contains("node-ipam-controller")
    {
        options.node_ranges = node_ranges(given)?;
    }
    options.load_balancer_ranges = ranges(given, "load-balancer-range")?;
    if let Some(range) = options.load_balancer_ranges.iter().find(|it| it.hosts().next().is_none())
    {
        bail!("--load-balancer-range: {range} has no address for a host");
    }
    match given.parsed("max-endpoints-per-slice")? {
        Some(size @ 1..=1000) => options.slice_endpoints_max = size,
        Some(_) => bail!("--max-endpoints-per-slice must be from 1 to 1000"),
        None => {}
    }
    options.volumes.provisions = given.is_on("enable-dynamic-provisioning", true);
    options.volumes.forces_detach = !given.is_on("disable-force-detach-on-timeout", false);
    for (flag, period) in [
        ("pvclaimbinder-sync-period", &mut options.volumes.retry_period),
        (TOKEN_PERIOD, &mut options.legacy_token_period),
    ] {
        *period = duration(given, flag)?.unwrap_or(*period);
        if period.is_zero() {
            bail!("--{flag} must be longer than 0s");
        }
    }
    Ok(())
}

fn node_ranges(given: &GivenFlags) -> Result<NodeRangeSettings> {
    if given.last("cidr-allocator-type").is_some_and(|name| name != "RangeAllocator") {
        bail!("--cidr-allocator-type must be RangeAllocator");
    }
    let cluster = ranges(given, "cluster-cidr")?;
    if cluster.is_empty() {
        bail!("--allocate-node-cidrs needs --cluster-cidr");
    }
    let size = |flag| given.parsed::<u32>(flag).map(|size| size.filter(|size| *size != 0));
    let any = size("node-cidr-mask-size")?;
    let (v4, v6) = (size("node-cidr-mask-size-ipv4")?, size("node-cidr-mask-size-ipv6")?);
    if any.is_some() && (cluster.len() > 1 || v4.or(v6).is_some()) {
        bail!(
            "--node-cidr-mask-size is not allowed with dual-stack clusters, or together with the \
                    flags for IPv4 and IPv6"
        );
    }
    let cluster = cluster.into_iter().map(|range| {
        let prefix = any.unwrap_or(if range.is_v6() { v6.unwrap_or(64) } else { v4.unwrap_or(24) });
        match (range.prefix()..=range.prefix_max()).contains(&prefix) {
            true => Ok((range, prefix)),
            false => {
                Err(anyhow!("--cluster-cidr: {range} cannot be split into ranges of /{prefix}"))
            }
        }
    });
    let services = ranges(given, "service-cluster-ip-range")?;
    Ok(NodeRangeSettings { cluster: cluster.collect::<Result<_, _>>()?, services })
}

fn ranges(given: &GivenFlags, flag: &str) -> Result<Vec<IpRange>> {
    let texts = given.last(flag).unwrap_or_default().split_terminator(',');
    let ranges: Result<Vec<IpRange>, _> = texts.map(str::parse).collect();
    let ranges = ranges.map_err(|error| anyhow!("--{flag}: {error}"))?;
    match ranges[..] {
        [] | [_] => Ok(ranges),
        [first, second] if first.is_v6() != second.is_v6() => Ok(ranges),
        _ => Err(anyhow!("--{flag} takes at most one range of each IP family")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefixes(line: &str) -> Result<Vec<u32>> {
        let args = line.split(' ').chain(["--allocate-node-cidrs"]).map(str::to_owned);
        let mut options = Options::default();
        read(&GivenFlags::read(&args.collect::<Vec<_>>(), &[CLUSTER_FLAGS])?, &mut options)?;
        Ok(options.node_ranges.cluster.iter().map(|(_, prefix)| *prefix).collect())
    }

    #[test]
    fn cluster_cidrs_that_cannot_be_split_into_node_ranges_are_rejected() {
        assert_eq!(prefixes("--cluster-cidr=fd00::/56,10.0.0.0/16").expect("valid"), vec![64, 24]);
        assert_eq!(
            prefixes("--cluster-cidr=10.0.0.0/16 --node-cidr-mask-size=26").expect("valid"),
            vec![26]
        );
        for rest in [
            "",
            "10.0.0.0",
            "10.0.0.0/25",
            "10.0.0.0/16,10.1.0.0/16",
            "10.0.0.0/16 --node-cidr-mask-size=33",
            "10.0.0.0/16,fd00::/16 --node-cidr-mask-size=24",
        ] {
            assert!(prefixes(&format!("--cluster-cidr={rest}")).is_err(), "{rest}");
        }
    }
}
