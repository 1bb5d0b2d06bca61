//! The kinds in the `discovery.k8s.io` API group.

pub(crate) mod endpoint_slice;
