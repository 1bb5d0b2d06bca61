//! Dynamic resource allocation (`resource.k8s.io`): the allocator by which the scheduler picks
//! devices for ResourceClaims.

mod allocation;
pub(crate) mod allocator;
mod capacity;
pub(crate) mod error;
pub(crate) mod extended;
pub(crate) mod inventory;
mod pool;
pub(crate) mod requests;
#[cfg(test)]
mod tests;
