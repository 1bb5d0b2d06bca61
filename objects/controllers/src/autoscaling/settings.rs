//! The settings that all autoscalers share.

use std::time::Duration;

/// How the horizontal autoscaler works. The defaults are kube-controller-manager's.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AutoscalerSettings {
    /// How often each autoscaler is evaluated. Must not be zero.
    pub sync_period: Duration,
    /// How many autoscalers are evaluated at the same time.
    pub workers: usize,
    /// How long a higher recommendation prevents a scale-down, unless `behavior` sets it.
    pub downscale_stabilization: Duration,
    /// The part by which a metric may miss its target, unless `behavior` sets it.
    pub tolerance: f64,
    /// For this long after its start, a pod's CPU usage counts only if it was ready all through
    /// the measurement.
    pub cpu_initialization_period: Duration,
    /// An unready pod whose readiness last changed this soon after its start has never been ready.
    pub initial_readiness_delay: Duration,
}

impl Default for AutoscalerSettings {
    fn default() -> Self {
        Self {
            sync_period: Duration::from_secs(15),
            workers: 5,
            downscale_stabilization: Duration::from_secs(300),
            tolerance: 0.1,
            cpu_initialization_period: Duration::from_secs(300),
            initial_readiness_delay: Duration::from_secs(30),
        }
    }
}
