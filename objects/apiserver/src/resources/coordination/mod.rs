//! The kinds of the API group `coordination.k8s.io`.

pub(crate) mod lease;
