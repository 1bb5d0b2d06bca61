//! The kinds of the core API group.

pub(crate) mod amounts;
pub(crate) mod binding;
pub(crate) mod component_status;
pub(crate) mod config_data;
pub(crate) mod config_map;
pub(crate) mod endpoints;
pub(crate) mod event;
pub(crate) mod limit_range;
pub(crate) mod namespace;
pub(crate) mod node;
pub(crate) mod persistent_volume;
pub mod persistent_volume_claim;
pub mod pod;
pub(crate) mod pod_template;
pub mod references;
pub(crate) mod replication_controller;
pub(crate) mod resource_quota;
pub(crate) mod secret;
pub mod service;
pub(crate) mod service_account;
pub mod simulated;
pub(crate) mod taints;
pub(crate) mod volume_columns;
mod volume_sources;
pub(crate) mod volumes;
pub(crate) mod workload;
