//! ClusterRoleBinding: grants a role in the whole cluster.

use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;

use super::escalation::RoleBindings;
use super::role_binding::{COLUMNS, default, validate_binding, validate_role_ref_update};

/// The defaults, validation, storage rules and table columns of ClusterRoleBinding.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        default,
        create: |it, errors| validate_binding(it, false, errors),
        update: |new, old, errors| {
            validate_binding(new, false, errors);
            validate_role_ref_update(&new.at("roleRef"), &old.at("roleRef"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { create_on_update: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &RoleBindings,
    ..Kind::of("rbac.authorization.k8s.io", "ClusterRoleBinding")
};
