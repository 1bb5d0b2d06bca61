//! Tests the authorization configuration file.

use serde_json::{Value, json};

use super::login::LoginRig;
use super::review_webhooks::{authorize, read_as_ann};
use crate::support::*;

const FILE: &str = "--authorization-config=authorization.yaml";

fn webhook(login: &LoginRig, failure_policy: &str, conditions: &[&str]) -> Value {
    let conditions: Vec<Value> = conditions.iter().map(|it| json!({"expression": it})).collect();
    json!({"type": "Webhook", "name": "guard", "webhook": {
        "timeout": "5s", "subjectAccessReviewVersion": "v1", "failurePolicy": failure_policy,
        "cacheAuthorizedRequests": false,
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": login.rig.path("hook.yaml")},
        "matchConditionSubjectAccessReviewVersion": "v1", "matchConditions": conditions,
    }})
}

fn mode(name: &str) -> Value {
    json!({"type": name, "name": name.to_lowercase()})
}

fn write_file(login: &LoginRig, authorizers: &[Value]) {
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
        "authorizers": authorizers,
    });
    login.rig.write("authorization.yaml", &file.to_string());
}

#[tokio::test]
async fn match_conditions_select_the_requests_that_a_webhook_receives() {
    let mut login = LoginRig::new(authorize).await;
    let conditions =
        ["request.resourceAttributes.namespace == 'default'", "'shop' in request.groups"];
    write_file(&login, &[webhook(&login, "Deny", &conditions), mode("AlwaysAllow")]);
    login.start(FILE).await;
    assert_eq!(login.get("ann", "/api/v1/namespaces/other/configmaps/denied").await.0, 404);
    assert_eq!(login.get("ann", "/api/v1/nodes/denied").await.0, 404);
    // The first condition cannot be evaluated for a path, so the failure policy applies.
    assert_eq!(login.get("ann", "/version").await.0, 500);
    assert_eq!(login.take_calls().len(), 0);
    for _ in 0..2 {
        assert_eq!(read_as_ann(&login, "denied").await, 403);
        assert_eq!(read_as_ann(&login, "allowed").await, 404);
    }
    assert_eq!(login.take_calls().len(), 3, "only the denial is cached");
}

#[tokio::test]
async fn failure_policy_applies_to_errors_and_timeouts_and_is_reloaded() {
    let mut login = LoginRig::new(authorize).await;
    write_file(&login, &[webhook(&login, "Deny", &[]), mode("AlwaysAllow")]);
    login.start(FILE).await;
    for (name, wanted) in [("other", 404), ("broken", 500), ("hangs", 500)] {
        assert_eq!(read_as_ann(&login, name).await, wanted, "{name}");
    }
    write_file(&login, &[webhook(&login, "NoOpinion", &[]), mode("AlwaysAllow")]);
    let is_allowed = async || read_as_ann(&login, "broken").await == 404;
    wait_until("the file is reloaded", is_allowed).await;
}

#[tokio::test]
async fn a_create_through_an_update_is_reviewed_with_its_version() {
    let mut login = LoginRig::new(authorize).await;
    let conditions = [
        "has(request.resourceAttributes) && request.resourceAttributes.verb == 'create'",
        "has(request.resourceAttributes) && request.resourceAttributes.version == 'v1'",
        "'shop' in request.groups",
    ];
    write_file(&login, &[webhook(&login, "Deny", &conditions), mode("AlwaysAllow")]);
    login.start(FILE).await;
    let (line, object) = (
        "PUT /api/v1/namespaces/default/limitranges/denied",
        json!({"metadata": {"name": "denied"}}),
    );
    assert_eq!(login.send("ann", line, &object).await.0, 403);
}

#[tokio::test]
async fn authorization_file_with_rbac_creates_the_default_roles_and_can_gain_a_webhook() {
    let mut login = LoginRig::new(authorize).await;
    write_file(&login, &[mode("Node"), mode("RBAC")]);
    login.start(FILE).await;
    assert_eq!(login.get("ann", "/apis").await.0, 200);
    assert_eq!(read_as_ann(&login, "allowed").await, 403);
    write_file(&login, &[mode("Node"), mode("RBAC"), webhook(&login, "Deny", &[])]);
    let is_allowed = async || read_as_ann(&login, "allowed").await == 404;
    wait_until("the webhook is added", is_allowed).await;
    login.take_calls();
    assert_eq!(login.get("ann", "/apis").await.0, 200);
    assert_eq!(login.take_calls().len(), 0, "RBAC keeps its rules");
}

#[tokio::test]
async fn authorization_file_cannot_be_combined_with_the_mode_flags() {
    let login = LoginRig::new(authorize).await;
    write_file(&login, &[mode("RBAC")]);
    for flag in ["--authorization-mode=RBAC", "--authorization-webhook-version=v1"] {
        let error = login.startup_error(&format!("{FILE} {flag}")).await;
        assert!(error.contains("--authorization-config can not be specified"), "{error}");
    }
}
