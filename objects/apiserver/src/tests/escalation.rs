//! Users cannot grant permissions that they do not have.

use api_base::access::authz::{AlwaysDeny, Authorizers};
use serde_json::json;

use super::*;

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
async fn api_as_ann() -> Api {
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
    api.set_user(User::named("ann", "staff"));
    api
}

#[tokio::test]
async fn role_cannot_grant_permissions_that_its_creator_lacks() {
    let api = api_as_ann().await;
    let path = format!("{RBAC}/roles");
    api.create(&path, role("fewer", "pods", &["get"])).await.expect("ann has the permission");
    let rejection = api.create(&path, role("more", "pods", &["get", "delete", "watch"])).await;
    let rejection = rejection.expect_err("ann may not delete");
    assert_eq!(rejection.code, 403);
    assert_eq!(
        rejection.message,
        "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"ann\" (groups=[\"staff\"]) \
         is attempting to grant RBAC permissions not currently held:\n\
         {APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\" \"watch\"]}"
    );
    // Permissions in one namespace do not allow her to grant them cluster-wide.
    let everywhere = api.create(&format!("{RBAC}/clusterroles"), role("x", "pods", &["get"])).await;
    assert_eq!(everywhere.expect_err("ann has it in one namespace").code, 403);
}

#[tokio::test]
async fn binding_cannot_grant_permissions_that_its_creator_lacks() {
    let api = api_as_ann().await;
    let path = format!("{RBAC}/rolebindings");
    api.create(&path, binding("Role", "pods", "joe")).await.expect("ann has the permission");
    for (kind, role) in [("Role", "secrets"), ("ClusterRole", "nodes")] {
        let rejection = api.create(&path, binding(kind, role, "joe")).await;
        let rejection = rejection.expect_err("ann lacks the permission");
        assert!(rejection.message.contains("not currently held"), "{}", rejection.message);
    }
    let rejection = api.create(&path, binding("Role", "nothing", "joe")).await;
    let rejection = rejection.expect_err("there is no such role");
    assert_eq!(rejection.message, "roles.rbac.authorization.k8s.io \"nothing\" not found");
}

#[tokio::test]
async fn only_a_cluster_admin_can_create_aggregated_roles() {
    let mut api = api_as_ann().await;
    let aggregated_role = |name: &str| {
        let selectors = json!([{"matchLabels": {"a": "b"}}]);
        json!({"metadata": {"name": name}, "aggregationRule": {"clusterRoleSelectors": selectors}})
    };
    let path = format!("{RBAC}/clusterroles");
    let rejection = api.create(&path, aggregated_role("all")).await.expect_err("ann is no admin");
    let expected = "must have cluster-admin privileges to use the aggregationRule";
    assert!(rejection.message.ends_with(expected), "{}", rejection.message);
    api.set_user(User::named("root", MASTERS));
    api.create(&path, aggregated_role("all")).await.expect("a master may do everything");
}

#[tokio::test]
async fn create_on_update_requires_create_permission() {
    let mut api = Api::new().await;
    let path = "coordination.k8s.io/leases";
    let existing_path = format!("{path} one");
    let existing =
        api.update(&existing_path, named("one")).await.expect("a master may do everything");
    api.set_user(User::named("ann", "staff"));
    api.context.authorizers = Some(Arc::new(Authorizers::new(vec![Arc::new(AlwaysDeny)])));
    let rejection = api.update(&format!("{path} two"), named("two")).await;
    let rejection = rejection.expect_err("ann may not create it");
    let expected = "leases.coordination.k8s.io \"two\" is forbidden: User \"ann\" cannot create \
                    resource \"leases\" in API group \"coordination.k8s.io\" in the namespace \
                    \"default\": alwaysdeny: Everything is forbidden.";
    assert_eq!((rejection.code, rejection.message.as_str()), (403, expected));
    // An update of an existing object needs no further check, because the HTTP handler has already
    // authorized it.
    api.update(&existing_path, existing).await.expect("the lease exists");
}
