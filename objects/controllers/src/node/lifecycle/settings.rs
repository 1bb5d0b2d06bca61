//! The settings of the node lifecycle controller.

use std::time::Duration;

use super::zones::Disruption;

/// The timeouts after which a node counts as lost, and the rates at which pods are evicted from
/// lost nodes.
///
/// *Source*: the flags and defaults of kube-controller-manager 1.37.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeLifecycleSettings {
    /// The interval at which all nodes are checked.
    pub monitor_period: Duration,
    /// How long a node may go without a heartbeat before it counts as lost. This must span several
    /// heartbeats, which arrive every ten seconds.
    pub grace_period: Duration,
    /// The grace period for a node that has never posted a status.
    pub startup_grace_period: Duration,
    /// The number of nodes per second whose pods are evicted in a healthy zone.
    pub eviction_rate: f64,
    /// The number of nodes per second whose pods are evicted in a large, unhealthy zone. Evictions
    /// stop in a small, unhealthy zone.
    pub secondary_eviction_rate: f64,
    /// The number of nodes above which a zone counts as large.
    pub large_zone_size: usize,
    /// The fraction of nodes that must be not ready for a zone to count as unhealthy.
    pub unhealthy_zone_threshold: f64,
}

impl Default for NodeLifecycleSettings {
    fn default() -> Self {
        Self {
            monitor_period: Duration::from_secs(5),
            grace_period: Duration::from_secs(50),
            startup_grace_period: Duration::from_secs(60),
            eviction_rate: 0.1,
            secondary_eviction_rate: 0.01,
            large_zone_size: 50,
            unhealthy_zone_threshold: 0.55,
        }
    }
}

impl NodeLifecycleSettings {
    /// Returns the eviction rate, in nodes per second, for a zone of this state and size.
    pub(super) fn rate(&self, state: Disruption, zone_size: usize) -> f64 {
        match state {
            Disruption::Partial if zone_size > self.large_zone_size => self.secondary_eviction_rate,
            Disruption::Partial => 0.0,
            Disruption::Normal | Disruption::Full => self.eviction_rate,
        }
    }
}
