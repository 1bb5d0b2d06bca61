//! The options that select and configure the controllers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::rate::RequestRate;
use controller_runtime::connect::AnonymousClient;
use controller_runtime::health::Health;
use controller_runtime::leader::Election;
use credentials::SigningKey;
use credentials::reload::Reloading;
use scheduler::SchedulerConfig;

use crate::access::certificates::Signers;
use crate::autoscaling::AutoscalerSettings;
use crate::network::EndpointSettings;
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
    /// The controllers whose number of workers differs from `workers`, by name.
    pub workers_by_controller: BTreeMap<&'static str, usize>,
    /// The limit on the requests of each controller.
    pub rate: Option<RequestRate>,
    /// The limit on the requests of the scheduler.
    pub scheduler_rate: Option<RequestRate>,
    /// The pause between the starts of two controllers.
    pub start_interval: Duration,
    /// The leases that this process must hold while it runs the controllers. At least one is
    /// required as soon as two of these processes run. Order: all processes acquire their leases in
    /// the same order, or each could wait for a lease that the other holds.
    pub elections: Vec<Election>,
    /// The name of this process in events and leases. It must be unique among processes.
    pub identity: String,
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
    /// The settings for Endpoints and EndpointSlices.
    pub endpoints: EndpointSettings,
    /// The interval at which all quotas are recounted. 0 turns that off.
    pub quota_period: Duration,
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
            // The garbage collector spends most of its time waiting for the server.
            workers_by_controller: [
                ("garbage-collector-controller", 20),
                // A new node takes no pods until this controller has removed its taint.
                ("node-lifecycle-controller", 20),
            ]
            .into(),
            rate: None,
            scheduler_rate: None,
            start_interval: Duration::ZERO,
            elections: Vec::new(),
            identity: new_identity(),
            accounts_by: None,
            root_ca_pem: None,
            token_key: None,
            signers: Signers::default(),
            legacy_token_period: Duration::from_secs(365 * 24 * 3600),
            endpoints: EndpointSettings::default(),
            quota_period: Duration::from_secs(300),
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
    /// Returns the number of workers of the named controller.
    pub fn workers_of(&self, controller: &str) -> usize {
        self.workers_by_controller.get(controller).copied().unwrap_or(self.workers)
    }

    /// Returns the rate limit of the named controller. *Source*: kube-controller-manager's factors.
    pub(super) fn rate_of(&self, controller: &str) -> Option<RequestRate> {
        let (qps, burst) = match controller {
            "scheduler" => return self.scheduler_rate,
            // These nodes stand for many kubelets, and would be lost if their heartbeats waited.
            "simulated-nodes" => return None,
            "namespace-controller" | "storage-version-migrator-controller" => (20.0, 100),
            "garbage-collector-controller" => (2.0, 1),
            _ => (1.0, 1),
        };
        self.rate.map(|it| RequestRate { qps: it.qps * qps, burst: it.burst.saturating_mul(burst) })
    }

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
