//! Implements `--containers` for `engram dev`: the control plane admits real nodes, and this
//! machine becomes the first node.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use clap::Args;
use controllers::joining::ClusterAdmin;
use controllers::network::ip_range::IpRange;
use controllers::node::ranges::NodeRangeSettings;
use controllers::storage::folders::PROVISIONER;
use serde_json::json;

use crate::node::{HostFlags, NodeHost};

/// The prefix length of each node's share of the pod range.
const NODE_PREFIX: u32 = 24;
/// The file in the node's directory that records the range flags, which must not change. Only a
/// cluster with containers has this file.
const RANGES_FILE: &str = "cluster-ranges";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Containers")]
pub(crate) struct ContainerFlags {
    /// Run real containers on this machine, and let other machines join; needs root
    #[arg(long, conflicts_with_all = ["no_kubernetes", "sim_nodes"])]
    pub(super) containers: bool,
    /// The address range for pods; each node gets 256 addresses
    #[arg(long, default_value = "10.244.0.0/16", value_name = "CIDR", requires = "containers")]
    pub(super) pod_range: IpRange,
    /// The address range for Services
    #[arg(long, default_value = "10.96.0.0/16", value_name = "CIDR", requires = "containers")]
    service_range: IpRange,
    /// The address range for LoadBalancer Services [default: 10.245.0.0/24 with --containers]
    #[arg(long, value_name = "CIDR")]
    load_balancer_range: Option<IpRange>,
    #[command(flatten)]
    host_flags: HostFlags,
    /// This machine as a node, which `claim_host` sets.
    #[arg(skip)]
    pub(super) host: Option<Arc<NodeHost>>,
}

impl ContainerFlags {
    /// Validates the flags against the machine and the existing data, and claims the machine as a
    /// node, before anything starts.
    pub(super) fn claim_host(&mut self, data_dir: &Path) -> Result<()> {
        let (pods, services, folder) = (self.pod_range, self.service_range, data_dir.display());
        let ranges = format!("--pod-range {pods} --service-range {services}");
        match fs::read_to_string(data_dir.join("node").join(RANGES_FILE)) {
            Ok(_) if !self.containers => bail!("the cluster in {folder} needs --containers"),
            Ok(stored) => ensure!(stored == ranges, "the cluster in {folder} needs {stored}"),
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
        for (one, other) in [(pods, services), (services, balancers), (balancers, pods)] {
            ensure!(!one.is_v6(), "the range {one} is not IPv4");
            ensure!(!one.contains(other) && !other.contains(one), "{one} and {other} overlap");
        }
        for (flag, range) in [("--pod-range", pods), ("--service-range", services)] {
            ensure!((12..=NODE_PREFIX).contains(&range.prefix()), "{flag} must be from /12 to /24");
        }
        let host = NodeHost::claim(data_dir, self.host_flags.clone())?;
        let address = IpAddr::V4(host.address);
        for (flag, range) in [("pod", pods), ("service", services), ("load-balancer", balancers)] {
            ensure!(
                !range.contains(address.into()),
                "this machine's address {address} is in {range}: choose another --{flag}-range"
            );
        }
        host.write(RANGES_FILE, &ranges)?;
        self.host = Some(Arc::new(host));
        Ok(())
    }

    pub(super) fn adjust_apiserver(&self, options: &mut apiserver::serve::Options) {
        let Some(host) = &self.host else { return };
        options.address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        options.advertise = Some(host.address.into());
        options.names.push(host.name.clone());
        options.service_cidr = self.service_range.to_string();
        options.simulated_metrics = false;
        options.bootstrap_tokens = true;
        options.admission.enabled.push("NodeRestriction".to_owned());
        options.kubelets.generates_client = true;
        options.kubelets.trusts_own_ca = true;
        options.kubelets.address_types = vec!["InternalIP".to_owned()];
    }

    pub(super) fn adjust_controllers(&self, options: &mut controllers::Options) {
        options.load_balancer_ranges.extend(self.load_balancer_range);
        if !self.containers {
            return;
        }
        crate::controllers::use_real_nodes(options);
        let cluster = vec![(self.pod_range, NODE_PREFIX)];
        options.node_ranges = NodeRangeSettings { cluster, services: vec![self.service_range] };
    }
}

/// Creates the default StorageClass, unless a class with that name already exists.
pub(crate) async fn create_storage_class(kubeconfig: &Path) -> Result<()> {
    let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    let class = json!({
        "metadata": {"name": "folders", "annotations": annotations},
        "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer",
    });
    let admin = ClusterAdmin::open(kubeconfig).await?;
    Ok(admin.api.create("/apis/storage.k8s.io/v1/storageclasses", &class).await?)
}
