//! The settings that all autoscalers share.

use std::time::Duration;

/// The settings of the horizontal pod autoscaler. The defaults are those of
/// kube-controller-manager.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AutoscalerSettings {
    /// How often each autoscaler is evaluated. Must not be zero.
    pub sync_period: Duration,
    /// How many autoscalers are evaluated at the same time.
    pub workers: usize,
    /// How long a higher recommendation prevents a scale-down, unless `behavior` sets it.
    pub downscale_stabilization: Duration,
    /// The fraction by which a metric may deviate from its target without causing scaling, unless
    /// `behavior` overrides it.
    pub tolerance: f64,
    /// The period after a pod starts during which its CPU usage counts only if the pod was ready
    /// for the whole measurement.
    pub cpu_initialization_period: Duration,
    /// The period after a pod starts in which readiness changes count as initial. An unready pod
    /// whose readiness last changed in this period is treated as never having been ready.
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
