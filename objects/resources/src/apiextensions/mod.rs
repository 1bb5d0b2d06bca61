//! The kind CustomResourceDefinition (CRD): its validation, its accepted names and its conditions.

pub mod conditions;
pub(super) mod custom_resource_definition;
mod deletion;
pub mod names;
pub mod versions;
