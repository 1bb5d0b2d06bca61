//! The volumes that must be attached to a node before a pod can mount them, and their names.
//!
//! Compat: kubelets compute the same names, and wait for them in the node's status.

use controller_runtime::objects::migrated_volumes::MigratedVolume;
use credentials::digest::sha256_hex;
use k8s_openapi::api::core::v1::{FCVolumeSource, PersistentVolume, PersistentVolumeSpec, Volume};
use kube::ResourceExt;

use crate::storage::fields::VolumeFields;

const CSI: &str = "kubernetes.io/csi/";

/// The unique name of a disk, as it appears in a node's `status.volumesAttached`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct DiskId(pub(super) String);

impl DiskId {
    /// Returns the CSI driver and the volume handle. Returns `None` for iSCSI and Fibre Channel, to
    /// which the node connects by itself.
    pub(super) fn csi(&self) -> Option<(&str, &str)> {
        self.0.strip_prefix(CSI)?.split_once('^')
    }

    /// Returns the name of the VolumeAttachment for this disk on a node.
    pub(super) fn attachment_name(&self, node: &str) -> Option<String> {
        let (driver, handle) = self.csi()?;
        Some(format!("csi-{}", sha256_hex([handle, driver, node].concat().as_bytes())))
    }

    fn from_iscsi(portal: &str, target: &str, lun: i32) -> Self {
        Self(format!("kubernetes.io/iscsi/{portal}:{target}:{lun}"))
    }

    fn from_fibre_channel(source: &FCVolumeSource) -> Option<Self> {
        Some(Self(match (&source.target_wwns, source.lun) {
            (Some(targets), Some(lun)) => format!("kubernetes.io/fc/[{}]:{lun}", targets.join(" ")),
            _ => format!("kubernetes.io/fc/[{}]", source.wwids.as_ref()?.join(" ")),
        }))
    }
}

#[derive(Debug)]
pub(super) struct AttachableDisk {
    pub(super) id: DiskId,
    /// The name of the PersistentVolume, or of the volume in the pod.
    pub(super) volume: String,
    /// Whether the disk can be attached to only one node at a time.
    pub(super) is_exclusive: bool,
    /// The description for the CSI driver, if the disk has no PersistentVolume.
    pub(super) inline_spec: Option<PersistentVolumeSpec>,
}

impl AttachableDisk {
    pub(super) fn from_persistent_volume(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let id = match (&spec.csi, &spec.iscsi, &spec.fc) {
            (Some(csi), ..) => DiskId(format!("{CSI}{}^{}", csi.driver, csi.volume_handle)),
            (_, Some(iscsi), _) => DiskId::from_iscsi(&iscsi.target_portal, &iscsi.iqn, iscsi.lun),
            (.., Some(source)) => DiskId::from_fibre_channel(source)?,
            _ => {
                let migrated = MigratedVolume::from_volume(volume)?;
                DiskId(format!("{CSI}{}^{}", migrated.driver, migrated.handle?))
            }
        };
        let is_exclusive = !volume.access_modes().iter().any(|mode| mode.ends_with("Many"));
        Some(Self { id, volume: volume.name_any(), is_exclusive, inline_spec: None })
    }

    pub(super) fn from_inline_volume(volume: &Volume) -> Option<Self> {
        if let Some(translated) = super::inline::translate(volume) {
            let disk = Self::from_persistent_volume(&translated)?;
            return Some(Self { inline_spec: translated.spec, ..disk });
        }
        let id = match &volume.iscsi {
            Some(iscsi) => DiskId::from_iscsi(&iscsi.target_portal, &iscsi.iqn, iscsi.lun),
            None => DiskId::from_fibre_channel(volume.fc.as_ref()?)?,
        };
        Some(Self { id, volume: volume.name.clone(), is_exclusive: false, inline_spec: None })
    }
}
