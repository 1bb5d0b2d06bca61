//! `VolumeRestrictions`: disks that one pod per node may write, and `ReadWriteOncePod` claims.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::Volume;

use super::volume_binding::find_claim;
use super::{Cycle, PreFilter, RejectionReason, occupied_if, per_node};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let mut exclusive = HashSet::new();
    for key in cycle.pod.named_claims() {
        let claim = find_claim(cycle, &key)?;
        let mut modes = claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
        if modes.any(|mode| mode == "ReadWriteOncePod") {
            exclusive.insert(key);
        }
    }
    let disks: HashSet<_> = cycle.pod.volumes().iter().flat_map(disks_of).collect();
    if disks.is_empty() && exclusive.is_empty() {
        return Ok(None);
    }
    let users: i64 = exclusive.iter().map(|key| cycle.snapshot.index.claim_users(key)).sum();
    per_node(move |view| {
        let mut mounted = view.pods().flat_map(|pod| pod.volumes()).flat_map(disks_of);
        let collides = mounted.any(|(disk, is_shared)| {
            disks.contains(&(disk.clone(), false)) || (!is_shared && disks.contains(&(disk, true)))
        });
        occupied_if(collides, RejectionReason::DiskConflict)?;
        let more = view.difference(&|pod| {
            pod.named_claims().filter(|key| exclusive.contains(key)).count() as i64
        });
        occupied_if(users + more > 0, RejectionReason::ReadWriteOncePodConflict)
    })
}

/// Returns the identifiers of a volume's disk, each with whether other pods may mount the disk
/// read-only too.
fn disks_of(volume: &Volume) -> Vec<(String, bool)> {
    if let Some(disk) = &volume.gce_persistent_disk {
        vec![(format!("gce {}", disk.pd_name), disk.read_only == Some(true))]
    } else if let Some(disk) = &volume.aws_elastic_block_store {
        vec![(format!("aws {}", disk.volume_id), false)]
    } else if let Some(disk) = &volume.iscsi {
        vec![(format!("iscsi {}", disk.iqn), disk.read_only == Some(true))]
    } else if let Some(disk) = &volume.rbd {
        let name = |monitor| format!("rbd {monitor} {:?} {}", disk.pool, disk.image);
        disk.monitors.iter().map(|monitor| (name(monitor), disk.read_only == Some(true))).collect()
    } else {
        Vec::new()
    }
}
