//! The kinds in the `rbac.authorization.k8s.io` API group, and the RBAC authorizer that uses them.

pub(crate) mod authorizer;
pub(crate) mod cluster_role;
pub(crate) mod cluster_role_binding;
mod escalation;
mod grants;
#[cfg(test)]
mod grants_tests;
pub(crate) mod role;
pub(crate) mod role_binding;

pub(crate) use escalation::changes_only_gc_fields;

const GROUP: &str = "rbac.authorization.k8s.io";
const VERSION: &str = "v1";
