//! Role: a set of permissions within one namespace.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;

use super::escalation::Roles;

/// The validation, escalation checks and storage rules of Role.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        create: |role, errors| validate_rules(role, true, errors),
        update: |role, _, errors| validate_rules(role, true, errors),
        ..GENERIC
    },
    rule: ResourceRule { create_on_update: true, ..ResourceRule::BASE },
    behaviour: &Roles,
    ..Kind::of("rbac.authorization.k8s.io", "Role")
};

pub(super) fn validate_rules(role: &At, namespaced: bool, errors: &mut FieldErrors) {
    let list = role.at("rules");
    for rule in list.items() {
        let urls = rule.at("nonResourceURLs");
        let (groups, resources) = (rule.at("apiGroups"), rule.at("resources"));
        if !urls.is_empty() {
            if namespaced {
                urls.invalid(errors, "namespaced rules cannot apply to non-resource URLs");
            }
            if groups.len() + resources.len() + rule.at("resourceNames").len() > 0 {
                urls.invalid(
                    errors,
                    "rules cannot apply to both regular resources and non-resource URLs",
                );
            }
        } else {
            if groups.is_empty() {
                groups.required(errors, "resource rules must supply at least one api group");
            }
            if resources.is_empty() {
                resources.required(errors, "resource rules must supply at least one resource");
            }
        }
    }
    for rule in list.items() {
        if rule.at("verbs").is_empty() {
            rule.at("verbs").required(errors, "");
        }
    }
}
