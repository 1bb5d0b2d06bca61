//! Validates CustomResourceDefinitions (CRDs) and serves the custom resources that they define.

mod conditions;
mod conversion;
pub(super) mod custom_resource_definition;
mod deletion;
mod finalizer;
mod names;
mod reading;
pub(crate) mod serving;
#[cfg(test)]
mod tests;
mod versions;
