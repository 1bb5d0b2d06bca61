//! The two controllers of dynamic resource allocation (`resource.k8s.io`).

pub mod claim_controller;
pub mod taint_eviction;
