//! The kinds of the group `flowcontrol.apiserver.k8s.io`.

mod defaults;
pub(crate) mod flow_schema;
pub(crate) mod priority_level_configuration;
pub(crate) mod upkeep;
mod validation;
