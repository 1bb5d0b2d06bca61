//! The controllers that bind, attach, expand and protect volumes and claims.

pub mod attachment;
pub mod binder;
pub mod ephemeral;
pub mod expander;
mod fields;
pub mod folders;
mod migration;
mod pod_claims;
pub mod protection;

use std::time::Duration;

/// The flags of kube-controller-manager that are about volumes.
#[derive(Debug, Clone)]
pub struct VolumeSettings {
    /// The interval at which a pending claim repeats its event and a failed recycling is retried.
    pub retry_period: Duration,
    /// Whether dynamic provisioning is enabled.
    pub provisions: bool,
    /// Whether a volume is detached from a lost node that has not unmounted it for six minutes.
    pub forces_detach: bool,
}

impl Default for VolumeSettings {
    fn default() -> Self {
        Self { retry_period: Duration::from_secs(15), provisions: true, forces_detach: true }
    }
}
