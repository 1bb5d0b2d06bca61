//! The kinds of the group `storage.k8s.io`.

pub(crate) mod csi_driver;
pub(crate) mod csi_node;
pub(crate) mod csi_storage_capacity;
pub mod storage_class;
pub(crate) mod volume_attachment;
pub(crate) mod volume_attributes_class;
