//! Implements `--containers` for `engram dev`: the control plane admits real nodes, and this
//! machine becomes the first node.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use clap::Args;
use controllers::network::ip_range::IpRange;
use node::ranges::{AddressRanges, RangeFlags, RangeList, ensure_disjoint};
use node::{HostFlags, NodeHost};

/// The file in the node's directory that records the range flags, which must not change. Only a
/// cluster with containers has this file.
const RANGES_FILE: &str = "cluster-ranges";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Containers")]
pub(crate) struct ContainerFlags {
    /// Run real containers on this machine, and let other machines join; needs root
    #[arg(long, conflicts_with_all = ["no_kubernetes", "sim_nodes"])]
    pub(super) containers: bool,
    #[command(flatten)]
    range_flags: RangeFlags,
    /// The address range for LoadBalancer Services [default: 10.245.0.0/24 with --containers]
    #[arg(long, value_name = "CIDR")]
    load_balancer_range: Option<IpRange>,
    #[command(flatten)]
    host_flags: HostFlags,
    /// This machine as a node, which `claim_host` sets.
    #[arg(skip)]
    pub(super) host: Option<Arc<NodeHost>>,
    /// The validated ranges, which `claim_host` sets.
    #[arg(skip)]
    pub(super) ranges: Option<AddressRanges>,
}

impl ContainerFlags {
    /// Validates the flags against the machine and the existing data, and claims the machine as a
    /// node, before anything starts.
    pub(super) fn claim_host(&mut self, data_dir: &Path) -> Result<()> {
        let has_range_flags = self.range_flags != RangeFlags::default();
        ensure!(self.containers || !has_range_flags, "the flags for ranges need --containers");
        let (ranges, folder) = (self.range_flags.resolve()?, data_dir.display());
        let flags = ranges.to_string();
        match fs::read_to_string(data_dir.join("node").join(RANGES_FILE)) {
            Ok(_) if !self.containers => bail!("the cluster in {folder} needs --containers"),
            Ok(stored) => ensure!(stored == flags, "the cluster in {folder} needs {stored}"),
            Err(_) => ensure!(
                !self.containers || !data_dir.join("kubernetes").exists(),
                "the cluster in {folder} has simulated nodes: --containers needs another --data-dir"
            ),
        }
        if !self.containers {
            ensure!(self.host_flags == HostFlags::default(), "a node's flags need --containers");
            return Ok(());
        }
        let default = "10.245.0.0/24".parse().expect("a valid range");
        let balancers = *self.load_balancer_range.get_or_insert(default);
        ensure!(!balancers.is_v6(), "the range {balancers} is not IPv4");
        for range in ranges.pods.0.iter().chain(&ranges.services.0) {
            ensure_disjoint(*range, balancers)?;
        }
        let host = NodeHost::claim(data_dir, self.host_flags.clone())?;
        let address = IpAddr::V4(host.address);
        ranges.check_address(address)?;
        RangeList(vec![balancers]).check_address(address, "--load-balancer-range")?;
        host.write(RANGES_FILE, &flags)?;
        self.ranges = Some(ranges);
        self.host = Some(Arc::new(host));
        Ok(())
    }

    pub(super) fn adjust_apiserver(&self, options: &mut apiserver::serve::Options) {
        let (Some(host), Some(ranges)) = (&self.host, &self.ranges) else { return };
        options.address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        options.advertise = Some(host.address.into());
        options.names.push(host.name.clone());
        options.service_cidr = ranges.services.to_string();
        options.simulated_metrics = false;
        options.bootstrap_tokens = true;
        options.admission.enabled.push("NodeRestriction".to_owned());
        options.kubelets.generates_client = true;
        options.kubelets.trusts_own_ca = true;
        options.kubelets.address_types = vec!["InternalIP".to_owned()];
    }

    pub(super) fn adjust_controllers(&self, options: &mut controllers::Options) {
        options.load_balancer_ranges.extend(self.load_balancer_range);
        let Some(ranges) = &self.ranges else { return };
        components::controllers::use_real_nodes(options);
        options.node_ranges = ranges.node_ranges();
    }
}
