//! The kinds of the API group `autoscaling`.

pub(crate) mod horizontal_pod_autoscaler;
pub(crate) mod scale;
mod v1;
mod v1_annotations;
