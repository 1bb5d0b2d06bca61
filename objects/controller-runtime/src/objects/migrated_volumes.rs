//! Volume types that were once built into Kubernetes and are served by CSI drivers now.

use k8s_openapi::api::core::v1::{
    CinderPersistentVolumeSource, PersistentVolume, PersistentVolumeSpec, Volume,
};
use kube::ResourceExt;

/// Returns the CSI driver that replaces an in-tree plugin.
pub fn driver_for(plugin: &str) -> Option<&'static str> {
    Some(match plugin.strip_prefix("kubernetes.io/")? {
        "aws-ebs" => "ebs.csi.aws.com",
        "azure-disk" => "disk.csi.azure.com",
        "azure-file" => "file.csi.azure.com",
        "cinder" => "cinder.csi.openstack.org",
        "gce-pd" => "pd.csi.storage.gke.io",
        "portworx-volume" => "pxd.portworx.com",
        "vsphere-volume" => "csi.vsphere.vmware.com",
        _ => return None,
    })
}

/// A volume of an in-tree plugin that a CSI driver has replaced.
#[derive(Debug)]
pub struct MigratedVolume {
    /// The name of the in-tree plugin.
    pub plugin: String,
    /// The name of the CSI driver.
    pub driver: &'static str,
    /// The CSI volume handle, or `None` for file shares, which are not attached.
    pub handle: Option<String>,
}

impl MigratedVolume {
    /// Translates a disk that a pod names directly.
    pub fn from_inline_disk(volume: &Volume) -> Option<Self> {
        // Almost every pod has a projected volume, and the scheduler asks for each pod of a node.
        if volume.projected.is_some() {
            return None;
        }
        let spec = PersistentVolumeSpec {
            aws_elastic_block_store: volume.aws_elastic_block_store.clone(),
            azure_disk: volume.azure_disk.clone(),
            cinder: volume.cinder.as_ref().map(|it| CinderPersistentVolumeSource {
                volume_id: it.volume_id.clone(),
                ..Default::default()
            }),
            gce_persistent_disk: volume.gce_persistent_disk.clone(),
            portworx_volume: volume.portworx_volume.clone(),
            vsphere_volume: volume.vsphere_volume.clone(),
            ..Default::default()
        };
        Self::from_volume(&PersistentVolume { spec: Some(spec), ..Default::default() })
    }

    /// Translates a PersistentVolume. Returns `None` if its type has not been replaced.
    pub fn from_volume(volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let last_part = |id: &str| id.trim_end_matches('/').rsplit('/').next().map(str::to_owned);
        let sources = [
            spec.aws_elastic_block_store.as_ref().map(|it| ("aws-ebs", last_part(&it.volume_id))),
            spec.azure_disk.as_ref().map(|it| ("azure-disk", Some(it.disk_uri.clone()))),
            spec.azure_file.as_ref().map(|_| ("azure-file", None)),
            spec.cinder.as_ref().map(|it| ("cinder", Some(it.volume_id.clone()))),
            spec.gce_persistent_disk.as_ref().map(|it| ("gce-pd", gce_handle(volume, &it.pd_name))),
            spec.portworx_volume.as_ref().map(|it| ("portworx-volume", Some(it.volume_id.clone()))),
            spec.vsphere_volume.as_ref().map(|it| ("vsphere-volume", Some(it.volume_path.clone()))),
        ];
        let (plugin, handle) = sources.into_iter().flatten().next()?;
        let plugin = format!("kubernetes.io/{plugin}");
        Some(Self { driver: driver_for(&plugin)?, plugin, handle })
    }
}

/// Returns the CSI volume handle of a GCE disk. A disk whose label lists several zones is a
/// regional disk.
fn gce_handle(volume: &PersistentVolume, disk: &str) -> Option<String> {
    let labels = ["failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"];
    let zones = labels.iter().find_map(|key| volume.labels().get(*key).filter(|it| !it.is_empty()));
    let zones = zones.map_or("UNSPECIFIED", String::as_str);
    let place = match zones.split_once("__") {
        Some((first, _)) => format!("regions/{}", first.rsplit_once('-')?.0),
        None => format!("zones/{zones}"),
    };
    Some(format!("projects/UNSPECIFIED/{place}/disks/{disk}"))
}
