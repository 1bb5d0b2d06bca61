//! The kind CustomResourceDefinition (CRD): its validation, its accepted names and its conditions.

pub(crate) mod conditions;
pub(super) mod custom_resource_definition;
mod deletion;
pub(crate) mod names;
pub(crate) mod versions;
