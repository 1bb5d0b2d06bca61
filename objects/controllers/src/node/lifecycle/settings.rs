//! When a node counts as lost, and how fast lost nodes lose their pods.

use std::time::Duration;

use super::zones::Disruption;

/// When a node counts as lost, and how fast lost nodes lose their pods.
///
/// *Source*: the flags of kube-controller-manager 1.37, with its defaults.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeLifecycleSettings {
    /// How often the nodes are looked at.
    pub monitor_period: Duration,
    /// For how long a node may be silent. Longer than a few of its heartbeats, which come every ten
    /// seconds.
    pub grace_period: Duration,
    /// The same for a node that never posted a status.
    pub startup_grace_period: Duration,
    /// Nodes per second that lose their pods, in a zone that works.
    pub eviction_rate: f64,
    /// The same in a large zone that is mostly lost; none do in a small one.
    pub secondary_eviction_rate: f64,
    /// A zone with more nodes is large.
    pub large_zone_size: usize,
    /// The part of its nodes with which a zone is mostly lost.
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
    /// Nodes per second that lose their pods in a zone of this state and size.
    pub(super) fn rate(&self, state: Disruption, zone_size: usize) -> f64 {
        match state {
            Disruption::Partial if zone_size > self.large_zone_size => self.secondary_eviction_rate,
            Disruption::Partial => 0.0,
            Disruption::Normal | Disruption::Full => self.eviction_rate,
        }
    }
}
