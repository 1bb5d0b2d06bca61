//! The result of a successful scheduling decision.

use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

use super::config::SchedulerProfile;
use super::cycle::Cycle;
use super::plugins::dynamic_resources::{DeviceNeeds, DevicePlan};
use super::plugins::volume_binding::{VolumeChoice, VolumeNeeds};
use super::rejection::Rejection;
use crate::snapshot::{NodeInfo, PodInfo};

/// A pod, the node chosen for it, and the volumes and devices that it gets on that node.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) node: String,
    pub(crate) volumes: Vec<VolumeChoice>,
    pub(crate) devices: DevicePlan,
    /// Cancels the wait for volumes and devices when the pod is deleted or preempted.
    pub(crate) abort: CancellationToken,
    /// The first pod that has cancelled the wait to take this pod's place.
    pub(crate) preemptor: OnceLock<Arc<PodInfo>>,
    pub(crate) profile: Arc<SchedulerProfile>,
}

impl Placement {
    /// Chooses the pod's volumes and devices on `node`. Fails only if a claim or volume changed
    /// after the filters ran.
    pub(crate) fn new(
        cycle: &Cycle<'_>,
        pod: Arc<PodInfo>,
        profile: Arc<SchedulerProfile>,
        node: &NodeInfo,
    ) -> Result<Self, Rejection> {
        let (mut volumes, mut devices) = (Vec::new(), DevicePlan::default());
        if profile.filters_by("VolumeBinding") {
            volumes = VolumeNeeds::from_cycle(cycle)?.choose(cycle, node)?;
        }
        if profile.filters_by("DynamicResources") {
            devices = DeviceNeeds::from_cycle(cycle)?.choose(cycle, node)?;
        }
        let abort = CancellationToken::new();
        let preemptor = OnceLock::new();
        Ok(Self { pod, node: node.name.clone(), volumes, devices, abort, preemptor, profile })
    }

    /// Returns whether volumes or device claims must be written before the binding.
    pub(crate) fn is_slow(&self) -> bool {
        !self.volumes.is_empty() || !self.devices.claims.is_empty()
    }
}
