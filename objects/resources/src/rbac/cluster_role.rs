//! ClusterRole: a set of permissions that can be granted cluster-wide or in one namespace.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use values::selector::LabelSelector;

use super::escalation::Roles;
use super::role::validate_rules;

/// The validation, escalation checks and storage rules of ClusterRole.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        create: validate_cluster_role,
        update: |role, _, errors| validate_cluster_role(role, errors),
        ..GENERIC
    },
    rule: ResourceRule { create_on_update: true, ..ResourceRule::BASE },
    behaviour: &Roles,
    ..Kind::of("rbac.authorization.k8s.io", "ClusterRole")
};

fn validate_cluster_role(role: &At, errors: &mut FieldErrors) {
    validate_rules(role, false, errors);
    let aggregation = role.at("aggregationRule");
    let selectors = aggregation.at("clusterRoleSelectors");
    if aggregation.is_set() && selectors.is_empty() {
        let message = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        selectors.required(errors, message);
    }
    for selector in selectors.items() {
        checks::label_selector(&selector, errors);
        if LabelSelector::from_object(selector.value).is_err() {
            selector.invalid_as(errors, Value::Null, "invalid label selector.");
        }
    }
}
