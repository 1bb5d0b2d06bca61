//! The controllers that bind, attach, expand and protect volumes and claims.

pub mod attachment;
pub mod binder;
pub mod ephemeral;
pub mod expander;
mod fields;
pub mod folders;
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
    /// The timeout for recycling a `hostPath` volume.
    pub host_path_recycling: RecyclingTimeout,
    /// The timeout for recycling an NFS volume.
    pub nfs_recycling: RecyclingTimeout,
}

/// The time that a recycler pod gets, which grows with the size of its volume.
#[derive(Debug, Clone, Copy)]
pub struct RecyclingTimeout {
    /// The timeout for a small volume.
    pub seconds_min: u32,
    /// The time for each whole GiB.
    pub seconds_per_gib: u32,
}

impl Default for VolumeSettings {
    fn default() -> Self {
        Self {
            retry_period: Duration::from_secs(15),
            provisions: true,
            forces_detach: true,
            host_path_recycling: RecyclingTimeout { seconds_min: 60, seconds_per_gib: 30 },
            nfs_recycling: RecyclingTimeout { seconds_min: 300, seconds_per_gib: 30 },
        }
    }
}
