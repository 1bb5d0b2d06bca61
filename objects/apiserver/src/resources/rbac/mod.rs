//! The kinds in the `rbac.authorization.k8s.io` API group, and the permissions that they grant.

pub(crate) mod cluster_role;
pub(crate) mod cluster_role_binding;
mod escalation;
pub(crate) mod grants;
#[cfg(test)]
mod grants_tests;
pub(crate) mod role;
pub(crate) mod role_binding;

pub(crate) use escalation::changes_only_gc_fields;

/// The name of the API group.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";
/// The version of the API group.
pub(crate) const VERSION: &str = "v1";
