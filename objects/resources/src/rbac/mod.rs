//! The kinds in the `rbac.authorization.k8s.io` API group, and the permissions that they grant.

pub(crate) mod cluster_role;
pub(crate) mod cluster_role_binding;
mod escalation;
pub mod grants;
#[cfg(test)]
mod grants_tests;
pub(crate) mod role;
pub(crate) mod role_binding;

pub use escalation::changes_only_gc_fields;

/// The name of the API group.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// The version of the API group.
pub const VERSION: &str = "v1";
