//! Users cannot grant permissions that they do not have.

use serde_json::json;

use super::*;
use crate::access::authz::{AlwaysDeny, Authorizers};

const RBAC: &str = "rbac.authorization.k8s.io";

fn role(name: &str, resource: &str, verbs: &[&str]) -> Value {
    let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": verbs}]);
    json!({"metadata": {"name": name}, "rules": rules})
}

fn binding(kind: &str, role: &str, user: &str) -> Value {
    json!({
        "metadata": {"name": format!("{role}-of-{user}")},
        "roleRef": {"kind": kind, "name": role},
        "subjects": [{"kind": "User", "name": user}],
    })
}

/// Returns an API whose later requests come from ann, a user who may read pods in the namespace
/// `default`.
async fn with_ann() -> Api {
    let mut api = Api::new().await;
    let path = |plural: &str| format!("{RBAC}/{plural}");
    for (plural, object) in [
        ("clusterroles", role("nodes", "nodes", &["get"])),
        ("roles", role("pods", "pods", &["get", "list"])),
        ("roles", role("secrets", "secrets", &["get"])),
        ("rolebindings", binding("Role", "pods", "ann")),
    ] {
        api.create(&path(plural), object).await.expect("a master may do everything");
    }
    api.ask_as(User::named("ann", "staff"));
    api
}

#[tokio::test]
async fn a_role_gives_no_more_than_its_maker_has() {
    let api = with_ann().await;
    let path = format!("{RBAC}/roles");
    api.create(&path, role("fewer", "pods", &["get"])).await.expect("ann has the permission");
    let refusal = api.create(&path, role("more", "pods", &["get", "delete", "watch"])).await;
    let refusal = refusal.expect_err("ann may not delete");
    assert_eq!(refusal.code, 403);
    assert_eq!(
        refusal.message,
        "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"ann\" (groups=[\"staff\"]) \
         is attempting to grant RBAC permissions not currently held:\n\
         {APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\" \"watch\"]}"
    );
    // Permissions in one namespace do not allow her to grant them cluster-wide.
    let everywhere = api.create(&format!("{RBAC}/clusterroles"), role("x", "pods", &["get"])).await;
    assert_eq!(everywhere.expect_err("ann has it in one namespace").code, 403);
}

#[tokio::test]
async fn a_binding_gives_no_more_than_its_maker_has() {
    let api = with_ann().await;
    let path = format!("{RBAC}/rolebindings");
    api.create(&path, binding("Role", "pods", "joe")).await.expect("ann has the permission");
    for (kind, role) in [("Role", "secrets"), ("ClusterRole", "nodes")] {
        let refusal = api.create(&path, binding(kind, role, "joe")).await;
        let refusal = refusal.expect_err("ann lacks the permission");
        assert!(refusal.message.contains("not currently held"), "{}", refusal.message);
    }
    let refusal = api.create(&path, binding("Role", "nothing", "joe")).await;
    let refusal = refusal.expect_err("there is no such role");
    assert_eq!(refusal.message, "roles.rbac.authorization.k8s.io \"nothing\" not found");
}

#[tokio::test]
async fn only_who_has_every_right_gathers_roles() {
    let mut api = with_ann().await;
    let gathers = |name: &str| {
        let selectors = json!([{"matchLabels": {"a": "b"}}]);
        json!({"metadata": {"name": name}, "aggregationRule": {"clusterRoleSelectors": selectors}})
    };
    let path = format!("{RBAC}/clusterroles");
    let refusal = api.create(&path, gathers("all")).await.expect_err("ann is no admin");
    let why = "must have cluster-admin privileges to use the aggregationRule";
    assert!(refusal.message.ends_with(why), "{}", refusal.message);
    api.ask_as(User::named("root", MASTERS));
    api.create(&path, gathers("all")).await.expect("a master may do everything");
}

#[tokio::test]
async fn an_update_that_makes_an_object_needs_the_right_to_create_it() {
    let mut api = Api::new().await;
    let path = "coordination.k8s.io/leases";
    let one = format!("{path} one");
    let there = api.update(&one, named("one")).await.expect("a master may do everything");
    api.ask_as(User::named("ann", "staff"));
    api.context.authorizers = Some(Arc::new(Authorizers::new(vec![Arc::new(AlwaysDeny)])));
    let refusal = api.update(&format!("{path} two"), named("two")).await;
    let refusal = refusal.expect_err("ann may not create it");
    let why =
        "leases.coordination.k8s.io \"two\" is forbidden: alwaysdeny: Everything is forbidden.";
    assert_eq!((refusal.code, refusal.message.as_str()), (403, why));
    // An update of an existing object needs no further check, because the HTTP handler has already
    // authorized it.
    api.update(&one, there).await.expect("the lease exists");
}
