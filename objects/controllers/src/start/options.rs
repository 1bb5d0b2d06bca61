//! What runs, and how.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_runtime::connect::AnonymousClient;
use controller_runtime::health::Health;
use controller_runtime::leader;
use credentials::SigningKey;
use scheduler::SchedulerConfig;

use crate::access::certificates::Signers;
use crate::autoscaling::AutoscalerSettings;
use crate::network::ip_range::IpRange;
use crate::node::lifecycle::NodeLifecycleSettings;
use crate::node::ranges::NodeRangeSettings;
use crate::start::names;
use crate::storage::VolumeSettings;

/// What runs, and how. [`Options::default`] is all of it in one process, with a few nodes.
#[derive(Debug, Clone)]
pub struct Options {
    /// The names of the controllers that run.
    pub controllers: BTreeSet<&'static str>,
    /// The scheduler's profiles and extenders.
    pub scheduler: SchedulerConfig,
    /// How many simulated nodes there are; 0 for none.
    pub sim_nodes: usize,
    /// How many keys of one kind and one namespace are worked on at the same time.
    pub workers: usize,
    /// Whether only the holder of a Lease works; needed as soon as two of these processes run.
    pub leader_elect: bool,
    /// The name this process has in the Lease. Must differ between processes.
    pub identity: String,
    /// For how long a holder that does not renew keeps the Lease.
    pub lease_duration: Duration,
    /// The name of the Lease.
    pub lease_name: String,
    /// The way by which each controller works as a ServiceAccount of its own; if absent, all of
    /// them are the user of the client.
    pub accounts_by: Option<AnonymousClient>,
    /// What is published as `kube-root-ca.crt` in every namespace; nothing if absent.
    pub root_ca_pem: Option<String>,
    /// What signs the tokens in Secrets; nothing fills them if absent.
    pub token_key: Option<SigningKey>,
    /// What signs certificates, by signer; nothing signs for the others.
    pub signers: Signers,
    /// How long a generated token Secret may be unused before it is marked invalid.
    pub legacy_token_period: Duration,
    /// How many endpoints an EndpointSlice of pods holds.
    pub slice_endpoints_max: usize,
    /// Where nodes get their ranges of pod addresses from.
    pub node_ranges: NodeRangeSettings,
    /// Where Services of type LoadBalancer get their addresses from: a range for each IP family.
    pub load_balancer_ranges: Vec<IpRange>,
    /// How volumes are provisioned and detached.
    pub volumes: VolumeSettings,
    /// How the horizontal autoscaler works.
    pub autoscaler: AutoscalerSettings,
    /// How many finished pods are kept in all namespaces together; 0 for all of them.
    pub finished_pods_max: usize,
    /// When a node counts as lost, and how fast lost nodes lose their pods.
    pub node_lifecycle: NodeLifecycleSettings,
    /// Where the controllers report whether they work.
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
    /// Switches controllers as kube-controller-manager's `--controllers` does: `*` is all that are
    /// on by default, a name is this one, `-name` is not this one; what is named wins over `*`.
    ///
    /// # Errors
    /// A name that is not known.
    pub fn select(&mut self, words: &[impl AsRef<str>]) -> Result<(), names::UnknownController> {
        self.controllers = names::select(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>())?;
        Ok(())
    }
}
