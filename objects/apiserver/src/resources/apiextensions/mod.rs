//! Definitions of custom resources: what may stand in one, and what is served for it.

mod conversion;
pub(super) mod custom_resource_definition;
mod deletion;
mod emptying;
mod judgement;
mod names;
mod reading;
pub(crate) mod serving;
#[cfg(test)]
mod tests;
mod versions;
