//! The kinds of the group `flowcontrol.apiserver.k8s.io`.

pub mod defaults;
pub(crate) mod flow_schema;
pub(crate) mod priority_level_configuration;
mod validation;
