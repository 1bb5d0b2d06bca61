//! The kinds of the group `resource.k8s.io`.

mod capacity;
mod claim_access;
mod claim_status;
pub(crate) mod device_class;
pub(crate) mod device_taint_rule;
mod devices;
mod go_json;
mod names;
pub(crate) mod resource_claim;
pub(crate) mod resource_claim_template;
pub(crate) mod resource_slice;
mod slice_device;
