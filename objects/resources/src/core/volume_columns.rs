//! Table columns shared by PersistentVolume and PersistentVolumeClaim.

use api_base::tables::columns::Column;
use api_base::tables::read::{at, is_being_deleted, present_or, text};
use serde_json::json;

pub(super) const ATTRIBUTES: Column = Column::string(
    "VolumeAttributesClass",
    "The class of the volume's changeable attributes.",
    |object, _| json!(present_or(object, "spec.volumeAttributesClassName", "<unset>")),
);

pub(super) const MODE: Column =
    Column::string("VolumeMode", "A file system or a device.", |object, _| {
        json!(present_or(object, "spec.volumeMode", "<unset>"))
    })
    .wide();

pub(super) const STORAGE_CLASS: Column =
    Column::string("StorageClass", "The storage class of the volume.", |object, _| {
        let annotation =
            &at(object, "metadata.annotations")["volume.beta.kubernetes.io/storage-class"];
        json!(annotation.as_str().unwrap_or_else(|| text(object, "spec.storageClassName")))
    });

pub(super) const STATUS: Column =
    Column::string("Status", "The current lifecycle phase.", |object, _| {
        let phase = text(object, "status.phase");
        json!(if is_being_deleted(object) { "Terminating" } else { phase })
    });

pub(super) fn short_access_modes(modes: &[&str]) -> String {
    let short = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let given = short.iter().filter(|(mode, _)| modes.contains(mode));
    given.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}
