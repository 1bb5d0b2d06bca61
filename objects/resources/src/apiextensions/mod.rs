//! The kind CustomResourceDefinition (CRD): its validation, its accepted names and its conditions.

pub mod conditions;
pub(super) mod custom_resource_definition;
mod defaults;
mod deletion;
mod internal_form;
pub mod names;
mod schemas;
pub mod versions;
