//! `NodeVolumeLimits`: a CSI driver attaches only as many volumes as the node's CSINode allows.

use std::collections::BTreeSet;

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::migrated_volumes::{MigratedVolume, driver_for};

use super::volume_binding::{class_name, volume_key};
use super::{Cycle, PreFilter, Rejection, RejectionReason, occupied_if, per_node};
use crate::snapshot::PodInfo;

/// A CSI driver's name and the ID of a volume within that driver.
type DriverVolume = (String, String);

/// Compat: kube-scheduler counts the volumes of all replaced plugins except these.
const UNCOUNTED_PLUGINS: [&str; 2] = ["kubernetes.io/azure-file", "kubernetes.io/vsphere-volume"];

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let wanted: BTreeSet<_> = volumes_of(cycle, cycle.pod).collect();
    if wanted.is_empty() {
        return Ok(None);
    }
    let drivers: BTreeSet<_> = wanted.iter().map(|(driver, _)| driver.clone()).collect();
    per_node(move |view| {
        let csi_node = cycle.objects.csi_nodes.get(&ObjectKey::new("", &view.node.name));
        for driver in &drivers {
            let installed =
                csi_node.iter().flat_map(|it| &it.spec.drivers).find(|it| it.name == *driver);
            if installed.is_none() && must_be_installed(cycle, driver) {
                let reason = RejectionReason::DriverNotInstalled { driver: driver.clone() };
                return Err(Rejection::occupied(reason));
            }
            let Some(limit) = installed.and_then(|it| it.allocatable.as_ref()?.count) else {
                continue;
            };
            let mut used: BTreeSet<_> = view.pods().flat_map(|it| volumes_of(cycle, it)).collect();
            let new = wanted.difference(&used).filter(|volume| volume.0 == *driver).count();
            used.extend(attached_to(cycle, &view.node.name));
            let total = new + used.iter().filter(|volume| volume.0 == *driver).count();
            occupied_if(new > 0 && total as i64 > limit.into(), RejectionReason::TooManyVolumes)?;
        }
        Ok(())
    })
}

fn must_be_installed(cycle: &Cycle<'_>, driver: &str) -> bool {
    let driver = cycle.objects.csi_drivers.get(&ObjectKey::new("", driver));
    driver.is_some_and(|driver| driver.spec.prevent_pod_scheduling_if_missing == Some(true))
}

/// Returns the CSI volumes of a pod. A claim without a volume counts as one volume of its class's
/// provisioner.
fn volumes_of<'a>(cycle: &'a Cycle<'a>, pod: &'a PodInfo) -> impl Iterator<Item = DriverVolume> {
    pod.volumes().iter().filter_map(|volume| {
        let Some(key) = pod.claim_of(volume) else {
            return migrated_volume(MigratedVolume::from_inline_disk(volume)?);
        };
        let claim = cycle.objects.claims.get(&key)?;
        if let Some(key) = volume_key(&claim)
            && let Some(volume) = cycle.objects.volumes.get(&key)
        {
            return csi_volume(cycle, &key)
                .or_else(|| migrated_volume(MigratedVolume::from_volume(&volume)?));
        }
        let class = cycle.objects.storage_classes.get(&ObjectKey::new("", class_name(&claim)))?;
        let plugin = class.provisioner.as_str();
        let driver = driver_for(plugin).unwrap_or(plugin);
        (!UNCOUNTED_PLUGINS.contains(&plugin)).then(|| (driver.to_owned(), format!("claim {key}")))
    })
}

fn migrated_volume(volume: MigratedVolume) -> Option<DriverVolume> {
    let handle = volume.handle.filter(|_| !UNCOUNTED_PLUGINS.contains(&volume.plugin.as_str()))?;
    Some((volume.driver.to_owned(), handle))
}

fn csi_volume(cycle: &Cycle<'_>, key: &ObjectKey) -> Option<DriverVolume> {
    let volume = cycle.objects.volumes.get(key)?;
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some((source.driver.clone(), source.volume_handle.clone()))
}

/// Returns the volumes attached to a node. A volume stays attached for a while after its pod is
/// gone.
fn attached_to(cycle: &Cycle<'_>, node: &str) -> Vec<DriverVolume> {
    let attachments = cycle.objects.attachments.indexed(node);
    let names = attachments.iter().filter_map(|it| it.spec.source.persistent_volume_name.as_ref());
    names.filter_map(|name| csi_volume(cycle, &ObjectKey::new("", name))).collect()
}
