//! The kinds of the API group `coordination.k8s.io`.

pub mod lease;
