//! The options that select and configure the controllers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::connect::AnonymousClient;
use controller_runtime::health::Health;
use controller_runtime::leader;
use credentials::SigningKey;
use credentials::reload::Reloading;
use scheduler::SchedulerConfig;

use crate::access::certificates::Signers;
use crate::autoscaling::AutoscalerSettings;
use crate::network::ip_range::IpRange;
use crate::node::lifecycle::NodeLifecycleSettings;
use crate::node::ranges::NodeRangeSettings;
use crate::start::names;
use crate::storage::VolumeSettings;

/// The options that select and configure the controllers. [`Options::default`] runs all default
/// controllers in one process, with a few simulated nodes.
#[derive(Debug, Clone)]
pub struct Options {
    /// The names of the controllers that run.
    pub controllers: BTreeSet<&'static str>,
    /// The scheduler's profiles and extenders.
    pub scheduler: SchedulerConfig,
    /// The number of simulated nodes, which may be 0.
    pub sim_nodes: usize,
    /// The maximum number of keys of one kind and namespace that are reconciled concurrently.
    pub workers: usize,
    /// Whether to run the controllers only while holding the leader Lease. This is required as soon
    /// as two of these processes run.
    pub leader_elect: bool,
    /// The holder identity of this process in the Lease. It must be unique among processes.
    pub identity: String,
    /// How long a leader keeps the Lease without renewing it.
    pub lease_duration: Duration,
    /// The name of the Lease.
    pub lease_name: String,
    /// The client through which each controller authenticates as its own ServiceAccount. If absent,
    /// all controllers act as the user of the main client.
    pub accounts_by: Option<AnonymousClient>,
    /// The CA bundle to publish as `kube-root-ca.crt` in every namespace. If absent, nothing is
    /// published.
    pub root_ca_pem: Option<Arc<Reloading<String>>>,
    /// The key that signs the tokens in ServiceAccount token Secrets. If absent, these Secrets are
    /// not populated.
    pub token_key: Option<Arc<Reloading<SigningKey>>>,
    /// The CA for each certificate signer name. Requests for other signers are not signed.
    pub signers: Signers,
    /// How long a generated token Secret may be unused before it is marked invalid.
    pub legacy_token_period: Duration,
    /// The maximum number of pod endpoints in an EndpointSlice.
    pub slice_endpoints_max: usize,
    /// The ranges from which nodes get their pod address ranges.
    pub node_ranges: NodeRangeSettings,
    /// The address ranges for Services of type LoadBalancer, one per IP family.
    pub load_balancer_ranges: Vec<IpRange>,
    /// The settings for provisioning and detaching volumes.
    pub volumes: VolumeSettings,
    /// The settings of the horizontal pod autoscaler.
    pub autoscaler: AutoscalerSettings,
    /// The maximum number of finished pods to keep across all namespaces. 0 keeps all of them.
    pub finished_pods_max: usize,
    /// The settings for detecting lost nodes and evicting their pods.
    pub node_lifecycle: NodeLifecycleSettings,
    /// The registry to which the controllers report their health.
    pub health: Health,
}

/// Returns a name for the holder of the lease. As in Kubernetes, it starts with the host name.
fn new_identity() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    format!("{}_{:016x}", host.as_deref().unwrap_or("engram").trim(), rand::random::<u64>())
}

impl Default for Options {
    fn default() -> Self {
        Self {
            controllers: names::defaults().collect(),
            scheduler: SchedulerConfig::default(),
            sim_nodes: 3,
            workers: 5,
            leader_elect: false,
            identity: new_identity(),
            lease_duration: Duration::from_secs(15),
            lease_name: leader::LEASE_NAME.to_owned(),
            accounts_by: None,
            root_ca_pem: None,
            token_key: None,
            signers: Signers::default(),
            legacy_token_period: Duration::from_secs(365 * 24 * 3600),
            slice_endpoints_max: 100,
            node_ranges: NodeRangeSettings::default(),
            load_balancer_ranges: Vec::new(),
            volumes: VolumeSettings::default(),
            autoscaler: AutoscalerSettings::default(),
            finished_pods_max: 12_500,
            node_lifecycle: NodeLifecycleSettings::default(),
            health: Health::default(),
        }
    }
}

impl Options {
    /// Selects controllers like kube-controller-manager's `--controllers`: `*` enables all default
    /// controllers, `name` enables one, and `-name` disables one. An explicit name takes precedence
    /// over `*`.
    ///
    /// *Errors*: fails if a name is unknown.
    pub fn select(&mut self, items: &[impl AsRef<str>]) -> Result<(), names::UnknownController> {
        self.controllers = names::select(&items.iter().map(AsRef::as_ref).collect::<Vec<_>>())?;
        Ok(())
    }
}
