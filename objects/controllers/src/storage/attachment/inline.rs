//! Describes to a CSI driver the disk of a former built-in plugin that a pod names directly.
//!
//! Compat: the attributes are those that the drivers get from kube-controller-manager.

use controller_runtime::objects::migrated_volumes::MigratedVolume;
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, PersistentVolume, PersistentVolumeSpec, Volume,
};

/// Returns the PersistentVolume that stands for such a disk, or `None` for any other volume.
pub(super) fn translate(volume: &Volume) -> Option<PersistentVolume> {
    let MigratedVolume { driver, handle, .. } = MigratedVolume::from_inline_disk(volume)?;
    let volume_handle = handle?;
    let mut name = format!("{driver}-{volume_handle}");
    let mut attributes = Vec::new();
    let mut is_shared = false;
    let (fs_type, read_only) = if let Some(disk) = &volume.aws_elastic_block_store {
        attributes.push(("partition", disk.partition.unwrap_or(0).to_string()));
        (&disk.fs_type, disk.read_only)
    } else if let Some(disk) = &volume.azure_disk {
        name.clone_from(&volume_handle);
        attributes.push(("kind", disk.kind.clone().filter(|kind| kind == "Managed")?));
        attributes.extend(disk.caching_mode.clone().map(|it| ("cachingmode", it)));
        attributes.extend(disk.fs_type.clone().map(|it| ("fstype", it)));
        (&disk.fs_type, disk.read_only)
    } else if let Some(disk) = &volume.cinder {
        (&disk.fs_type, disk.read_only)
    } else if let Some(disk) = &volume.gce_persistent_disk {
        name = format!("{driver}-{}", disk.pd_name);
        attributes.push(("partition", disk.partition.map(|it| it.to_string()).unwrap_or_default()));
        is_shared = disk.read_only == Some(true);
        (&disk.fs_type, disk.read_only)
    } else if let Some(disk) = &volume.portworx_volume {
        is_shared = disk.read_only == Some(true);
        (&disk.fs_type, None)
    } else {
        let disk = volume.vsphere_volume.as_ref()?;
        attributes.extend(disk.storage_policy_name.clone().map(|it| ("storagepolicyname", it)));
        (&disk.fs_type, None)
    };
    let source = CSIPersistentVolumeSource {
        driver: driver.to_owned(),
        volume_handle,
        fs_type: fs_type.clone(),
        read_only,
        volume_attributes: Some(attributes.into_iter().map(|(key, it)| (key.into(), it)).collect()),
        ..Default::default()
    };
    let spec = PersistentVolumeSpec {
        csi: Some(source),
        access_modes: Some(vec![if is_shared { "ReadOnlyMany" } else { "ReadWriteOnce" }.into()]),
        volume_mode: Some("Filesystem".into()),
        ..Default::default()
    };
    let mut translated = PersistentVolume { spec: Some(spec), ..Default::default() };
    translated.metadata.name = Some(name);
    Some(translated)
}
