//! Tests the webhooks that authenticate tokens and authorize requests.

use std::sync::atomic::{AtomicBool, Ordering};

use rig::x509::Issuer;
use serde_json::{Value, json};

use super::login::{AUDIENCE, LoginRig, MockCall, review_response};

const TOKEN_WEBHOOK: &str = "--authentication-token-webhook-config-file=hook.yaml";
const ACCESS_WEBHOOK: &str = "--authorization-webhook-config-file=hook.yaml";

fn joe() -> Value {
    json!({"username": "joe", "uid": "7", "groups": ["dev"], "extra": {"a.example/b": ["c"]}})
}

fn authenticate(call: &MockCall) -> (u16, Value) {
    let valid = json!({"authenticated": true, "user": joe()});
    let status = match call.body["spec"]["token"].as_str().unwrap_or_default() {
        "valid" => valid,
        "for-vault" => json!({"authenticated": true, "user": joe(), "audiences": ["vault"]}),
        "locked" => json!({"error": "the account is locked"}),
        "wrong-code" => return (403, review_response(call, valid).1),
        "wrong-type" => json!({"authenticated": "true", "user": joe()}),
        _ => json!({"authenticated": false, "user": joe(), "audiences": null}),
    };
    review_response(call, status)
}

/// Decides by the name of the object. Any list, and the creation of any role, is allowed.
pub(super) fn authorize(call: &MockCall) -> (u16, Value) {
    let on = &call.body["spec"]["resourceAttributes"];
    let status = match on["name"].as_str().unwrap_or_default() {
        "" | "allowed" => json!({"allowed": true}),
        "denied" => json!({"denied": true, "reason": "never"}),
        "both" => json!({"allowed": true, "denied": true}),
        "broken" => return (400, review_response(call, json!({"allowed": true})).1),
        "hangs" => return (0, Value::Null),
        _ => json!({"allowed": false, "reason": "unknown"}),
    };
    review_response(call, status)
}

/// Reads a ConfigMap that does not exist as `ann`, so the code 404 means that she may read it.
pub(super) async fn read_as_ann(login: &LoginRig, name: &str) -> u16 {
    login.get("ann", &format!("/api/v1/namespaces/default/configmaps/{name}")).await.0
}

#[tokio::test]
async fn token_webhook_authenticates_unknown_tokens_and_its_results_are_cached() {
    let mut login = LoginRig::new(authenticate).await;
    login.start(TOKEN_WEBHOOK).await;
    let mut wanted = joe();
    wanted["groups"] = json!(["dev", "system:authenticated"]);
    for _ in 0..2 {
        assert_eq!(login.user_info("valid").await, Ok(wanted.clone()));
        assert_eq!(login.user_info("unknown").await, Err(401));
        assert!(login.user_info("ann").await.is_ok());
    }
    let calls = login.take_calls();
    let [call, _] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!((&*call.uri, &*call.authorization), ("/hook?timeout=30s", "Bearer secret"));
    assert!(call.has_certificate);
    assert_eq!(call.body["apiVersion"], "authentication.k8s.io/v1beta1");
    assert_eq!(call.body["spec"], json!({"token": "valid", "audiences": [AUDIENCE]}));
}

#[tokio::test]
async fn token_webhook_result_is_valid_only_for_its_audiences() {
    let mut login = LoginRig::new(authenticate).await;
    login.start(&format!("{TOKEN_WEBHOOK} --authentication-token-webhook-version=v1")).await;
    assert_eq!(login.user_info("for-vault").await, Err(401));
    let status = login.review_token("for-vault", &["other", "vault"]).await;
    assert_eq!(status["audiences"], json!(["vault"]));
    assert_eq!(login.review_token("valid", &["vault"]).await["authenticated"], Value::Null);
    assert_eq!(login.take_calls()[0].body["apiVersion"], "authentication.k8s.io/v1");
}

#[tokio::test]
async fn failed_token_review_rejects_the_token_and_is_not_cached() {
    let mut login = LoginRig::new(authenticate).await;
    login.start(TOKEN_WEBHOOK).await;
    for token in ["locked", "wrong-code", "wrong-type"] {
        for _ in 0..2 {
            assert_eq!(login.user_info(token).await, Err(401), "{token}");
        }
        assert_eq!(login.take_calls().len(), 2, "{token}");
    }
    let status = login.review_token("locked", &[]).await;
    assert_eq!(status["error"], "[invalid bearer token, the account is locked]");
}

#[tokio::test]
async fn review_is_retried_at_most_five_times_after_a_server_error() {
    let has_failed = AtomicBool::new(false);
    let mut login = LoginRig::new(move |call| match has_failed.swap(true, Ordering::SeqCst) {
        true if call.body["spec"]["token"] == "valid" => authenticate(call),
        _ => (500, Value::Null),
    })
    .await;
    login.start(TOKEN_WEBHOOK).await;
    assert!(login.user_info("valid").await.is_ok());
    assert_eq!(login.take_calls().len(), 2);
    assert_eq!(login.user_info("other").await, Err(401));
    assert_eq!(login.take_calls().len(), 5);
}

#[tokio::test]
async fn webhook_with_an_untrusted_certificate_receives_no_token() {
    let mut login = LoginRig::new(authenticate).await;
    login.rig.write("ca.crt", &Issuer::new("other").pair.certificate);
    login.start(TOKEN_WEBHOOK).await;
    assert_eq!(login.user_info("valid").await, Err(401));
    assert_eq!(login.take_calls().len(), 0);
}

#[tokio::test]
async fn authorization_webhook_receives_the_attributes_of_a_request() {
    let mut login = LoginRig::new(authorize).await;
    login.start(&format!("--authorization-mode=RBAC,Webhook {ACCESS_WEBHOOK}")).await;
    let path = "/apis/apps/v1/deployments?labelSelector=a%3Db,!c&fieldSelector=metadata.name!%3Dd";
    assert_eq!(login.get("ann", path).await.0, 200);
    assert_eq!(login.get("ann", "/metrics").await.0, 200);
    let calls = login.take_calls();
    let [list, page] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!(list.body["apiVersion"], "authorization.k8s.io/v1beta1");
    let attributes = json!({
        "verb": "list", "group": "apps", "version": "v1", "resource": "deployments",
        "fieldSelector": {"requirements": [
            {"key": "metadata.name", "operator": "NotIn", "values": ["d"]},
        ]},
        "labelSelector": {"requirements": [
            {"key": "a", "operator": "In", "values": ["b"]},
            {"key": "c", "operator": "DoesNotExist"},
        ]},
    });
    let groups = ["shop", "system:authenticated"];
    let spec =
        json!({"user": "ann", "uid": "1", "group": groups, "resourceAttributes": attributes});
    assert_eq!(list.body["spec"], spec);
    let attributes = json!({"path": "/metrics", "verb": "get"});
    assert_eq!(page.body["spec"]["nonResourceAttributes"], attributes);

    let (code, status) = login.get("ann", "/api/v1/namespaces/other").await;
    assert_eq!(code, 403);
    assert!(status["message"].as_str().is_some_and(|it| it.ends_with(": default: unknown")));
    assert_eq!(read_as_ann(&login, "broken").await, 500);
}

#[tokio::test]
async fn webhook_denial_ends_the_chain_and_no_opinion_continues_it() {
    let mut login = LoginRig::new(authorize).await;
    let flags = "--authorization-mode=Webhook,AlwaysAllow --authorization-webhook-version=v1";
    login.start(&format!("{flags} {ACCESS_WEBHOOK}")).await;
    let table = [("allowed", 404), ("denied", 403), ("both", 500), ("other", 404), ("broken", 404)];
    for (name, wanted) in table {
        assert_eq!(read_as_ann(&login, name).await, wanted, "{name}");
    }
    assert_eq!(login.take_calls()[0].body["spec"]["groups"][0], "shop");
    assert_eq!(login.get("admin", "/api/v1/namespaces/denied").await.0, 404);
    assert_eq!(login.take_calls().len(), 0);

    let line = "POST /apis/authorization.k8s.io/v1/subjectaccessreviews";
    let labels = json!({"requirements": [{"key": "a", "operator": "In", "values": ["b"]}]});
    let on = json!({"verb": "get", "resource": "pods", "name": "denied", "labelSelector": labels});
    let review = json!({"spec": {"user": "joe", "resourceAttributes": on}});
    let (_, review) = login.send("admin", line, &review).await;
    assert_eq!(review["status"], json!({"allowed": false, "denied": true, "reason": "never"}));
    let sent = &login.take_calls()[0].body["spec"]["resourceAttributes"];
    assert_eq!((&sent["version"], &sent["labelSelector"]), (&json!("*"), &labels));

    let line = "POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let (_, review) = login.send("ann", line, &json!({"spec": {"namespace": "default"}})).await;
    assert_eq!(review["status"]["incomplete"], true);
}

#[tokio::test]
async fn allowed_and_forbidden_results_have_separate_cache_times() {
    let mut login = LoginRig::new(authorize).await;
    let flags = "--authorization-mode=Webhook --authorization-webhook-cache-unauthorized-ttl=0";
    login.start(&format!("{flags} {ACCESS_WEBHOOK}")).await;
    for (name, calls) in [("allowed", 1), ("other", 2), ("broken", 2)] {
        assert_eq!(read_as_ann(&login, name).await, read_as_ann(&login, name).await);
        assert_eq!(login.take_calls().len(), calls, "{name}");
    }
}

#[tokio::test]
async fn impersonation_and_escalation_checks_consult_the_webhook() {
    let mut login = LoginRig::new(authorize).await;
    login.start(&format!("--authorization-mode=RBAC,Webhook {ACCESS_WEBHOOK}")).await;
    for (name, wanted) in [("allowed", "allowed"), ("other", "403")] {
        let headers =
            [("authorization", &b"Bearer ann"[..]), ("impersonate-user", name.as_bytes())];
        assert_eq!(login.client().await.whoami(&headers).await, wanted);
    }
    let line = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    for (role, wanted) in [("allowed", 201), ("cluster-admin", 403)] {
        let binding =
            json!({"metadata": {"name": "x"}, "roleRef": {"kind": "ClusterRole", "name": role}});
        assert_eq!(login.send("ann", line, &binding).await.0, wanted, "{role}");
    }
}

#[tokio::test]
async fn invalid_webhook_flags_fail_the_startup() {
    let login = LoginRig::new(authorize).await;
    for (flags, wanted) in [
        (ACCESS_WEBHOOK, "without mode Webhook"),
        (&format!("{TOKEN_WEBHOOK} --authentication-token-webhook-version=v2"), "v2"),
        ("--authentication-token-webhook-config-file=tokens.csv", "tokens.csv: current-context"),
    ] {
        let error = login.startup_error(flags).await;
        assert!(error.contains(wanted), "{error}");
    }
}
