//! The flags of kube-controller-manager for address ranges, endpoint slices, volumes, quotas and
//! legacy service account tokens.

use anyhow::{Result, anyhow, bail};
use controllers::Options;
use controllers::network::ip_range::IpRange;
use controllers::node::ranges::NodeRangeSettings;

use super::node_flags::duration;
use crate::flags::{Flag, GivenFlags, supported};

const MIRRORED_MAX: &str = "mirroring-max-endpoints-per-subset";
const ENDPOINTS_BATCH: &str = "endpoint-updates-batch-period";
const SLICE_BATCH: &str = "endpointslice-updates-batch-period";
const MIRRORING_BATCH: &str = "mirroring-endpointslice-updates-batch-period";
const HOST_PATH_MIN: &str = "pv-recycler-minimum-timeout-hostpath";
const HOST_PATH_PER_GIB: &str = "pv-recycler-timeout-increment-hostpath";
const NFS_MIN: &str = "pv-recycler-minimum-timeout-nfs";
const NFS_PER_GIB: &str = "pv-recycler-increment-timeout-nfs";
const QUOTA_PERIOD: &str = "resource-quota-sync-period";
const TOKEN_PERIOD: &str = "legacy-service-account-token-clean-up-period";

/// The table of flags for address ranges, endpoint slices, volumes, quotas and legacy tokens.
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
    supported(MIRRORED_MAX, "how many addresses of a subset of Endpoints are mirrored (1000)"),
    supported(ENDPOINTS_BATCH, "how long changes of pods are collected for Endpoints (0s)"),
    supported(SLICE_BATCH, "how long changes of pods are collected for EndpointSlices (0s)"),
    supported(MIRRORING_BATCH, "how long changes of Endpoints are collected for mirroring (0s)"),
    supported("enable-dynamic-provisioning", "whether volumes are provisioned dynamically")
        .switch(),
    supported("pvclaimbinder-sync-period", "how often a pending claim repeats its event (15s)"),
    supported("disable-force-detach-on-timeout", "whether a lost node keeps its mounted disks")
        .switch(),
    supported(HOST_PATH_MIN, "the least time in seconds for recycling a hostPath volume (60)"),
    supported(HOST_PATH_PER_GIB, "the seconds per GiB for recycling a hostPath volume (30)"),
    supported(NFS_MIN, "the least time in seconds for recycling an NFS volume (300)"),
    supported(NFS_PER_GIB, "the seconds per GiB for recycling an NFS volume (30)"),
    supported(QUOTA_PERIOD, "how often all quotas are recounted (5m); 0s for never"),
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
    let Options { endpoints, volumes, quota_period, .. } = options;
    for (flag, size) in [
        ("max-endpoints-per-slice", &mut endpoints.slice_endpoints_max),
        (MIRRORED_MAX, &mut endpoints.mirrored_endpoints_max),
    ] {
        *size = given.parsed(flag)?.unwrap_or(*size);
        if !(1..=1000).contains(size) {
            bail!("--{flag} must be from 1 to 1000");
        }
    }
    for (flag, period) in [
        (ENDPOINTS_BATCH, &mut endpoints.endpoints_batch_period),
        (SLICE_BATCH, &mut endpoints.slice_batch_period),
        (MIRRORING_BATCH, &mut endpoints.mirroring_batch_period),
        (QUOTA_PERIOD, quota_period),
    ] {
        *period = duration(given, flag)?.unwrap_or(*period);
    }
    for (flag, seconds) in [
        (HOST_PATH_MIN, &mut volumes.host_path_recycling.seconds_min),
        (HOST_PATH_PER_GIB, &mut volumes.host_path_recycling.seconds_per_gib),
        (NFS_MIN, &mut volumes.nfs_recycling.seconds_min),
        (NFS_PER_GIB, &mut volumes.nfs_recycling.seconds_per_gib),
    ] {
        *seconds = given.parsed(flag)?.unwrap_or(*seconds);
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
