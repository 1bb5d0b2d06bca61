//! Tests which permissions users get from each kind of role and binding.

use api_base::access::action::{ActedOn, Action};
use api_base::access::user::User;
use schema::Value;
use serde_json::json;

use super::grants::{Grants, RbacPart};

fn role(verb: &str, resource: &str) -> Value {
    json!({"rules": [{"apiGroups": [""], "resources": [resource], "verbs": [verb]}]})
}

fn binding(kind: &str, role: &str, subjects: Value) -> Value {
    json!({"roleRef": {"kind": kind, "name": role}, "subjects": subjects})
}

/// Builds roles and bindings of each kind, for users, groups and service accounts.
fn grants() -> Grants {
    let mut grants = Grants::default();
    let objects = [
        (RbacPart::ClusterRoles, "viewer", role("get", "pods")),
        (RbacPart::ClusterRoles, "secrets", role("get", "secrets")),
        (RbacPart::Roles, "a/editor", role("update", "pods")),
        (RbacPart::Roles, "b/editor", role("delete", "pods")),
        (
            RbacPart::ClusterBindings,
            "viewers",
            binding("ClusterRole", "viewer", json!([{"kind": "Group", "name": "staff"}])),
        ),
        (
            RbacPart::Bindings,
            "a/editors",
            binding(
                "Role",
                "editor",
                json!([{"kind": "User", "name": "ann"}, {"kind": "ServiceAccount", "name": "bot"}]),
            ),
        ),
        (
            RbacPart::Bindings,
            "a/secrets",
            binding("ClusterRole", "secrets", json!([{"kind": "User", "name": "ann"}])),
        ),
        (
            RbacPart::ClusterBindings,
            "broken",
            binding("ClusterRole", "gone", json!([{"kind": "User", "name": "zoe"}])),
        ),
    ];
    for (part, place, object) in &objects {
        grants.put(*part, place, object);
    }
    grants
}

fn user(name: &str) -> User {
    User::named(name, if name == "joe" { "staff" } else { "others" })
}

fn reason(grants: &Grants, name: &str, verb: &str, resource: &str, namespace: &str) -> String {
    let objects = ActedOn { resource, namespace, ..ActedOn::default() };
    let user = user(name);
    let action = Action::on(&user, verb, objects);
    let reason = grants.reason(&action);
    assert_eq!(grants.allow(&action), reason.contains("allowed"), "{reason}");
    reason
}

#[test]
fn binding_grants_its_role_to_its_subjects_only_in_its_scope() {
    let grants = grants();
    let viewer = "RBAC: allowed by ClusterRoleBinding \"viewers\" of ClusterRole \"viewer\" to \
                  Group \"staff\"";
    let editor = "RBAC: allowed by RoleBinding \"editors/a\" of Role \"editor\" to ";
    let (ann, bot) = (format!("{editor}User \"ann\""), format!("{editor}ServiceAccount \"bot/a\""));
    let secrets = "RBAC: allowed by RoleBinding \"secrets/a\" of ClusterRole \"secrets\" to User \
                   \"ann\"";
    let gone = "RBAC: clusterrole.rbac.authorization.k8s.io \"gone\" not found";
    let table = [
        ("joe", "get", "pods", "", viewer),
        ("joe", "get", "pods", "b", viewer),
        ("joe", "update", "pods", "a", ""),
        ("ann", "update", "pods", "a", &ann),
        ("ann", "update", "pods", "b", ""),
        ("ann", "update", "pods", "", ""),
        ("ann", "delete", "pods", "a", ""),
        ("system:serviceaccount:a:bot", "update", "pods", "a", &bot),
        ("system:serviceaccount:b:bot", "update", "pods", "a", ""),
        ("ann", "get", "secrets", "a", secrets),
        ("ann", "get", "secrets", "b", ""),
        ("zoe", "get", "pods", "a", gone),
    ];
    for (name, verb, resource, namespace, wanted) in table {
        let line = format!("{name} {verb} {resource} in {namespace:?}");
        assert_eq!(reason(&grants, name, verb, resource, namespace), wanted, "{line}");
    }
}

#[test]
fn removed_roles_and_bindings_no_longer_grant_access() {
    let mut grants = grants();
    grants.remove(RbacPart::ClusterBindings, "viewers");
    assert_eq!(reason(&grants, "joe", "get", "pods", ""), "");
    let nobody = binding("Role", "editor", json!([]));
    grants.put(RbacPart::Bindings, "a/editors", &nobody);
    assert_eq!(reason(&grants, "ann", "update", "pods", "a"), "");
    grants.clear(RbacPart::ClusterRoles);
    let gone = "RBAC: clusterrole.rbac.authorization.k8s.io \"secrets\" not found";
    assert_eq!(reason(&grants, "ann", "get", "secrets", "a"), gone);
    grants.clear(RbacPart::Bindings);
    assert_eq!(reason(&grants, "ann", "get", "secrets", "a"), "");
}

#[test]
fn rules_are_listed_once_when_a_binding_matches_a_user_twice() {
    let mut grants = grants();
    let twice = json!([{"kind": "Group", "name": "staff"}, {"kind": "User", "name": "joe"}]);
    grants.put(RbacPart::ClusterBindings, "viewers", &binding("ClusterRole", "viewer", twice));
    assert_eq!(grants.rules(&user("joe"), "a").rules.len(), 1);
    assert_eq!(grants.rules(&user("ann"), "a").rules.len(), 2);
    assert_eq!(grants.rules(&user("ann"), "").rules.len(), 0);
}
