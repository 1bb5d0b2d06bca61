//! Tests the webhook that receives audit events.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::login::{LoginRig, MockCall};
use crate::support::*;

/// Starts a server that records one event for each request of `ann`, at the stage `stage`.
async fn start(login: &mut LoginRig, stage: &str, flags: &str) {
    let omitted = ["RequestReceived", "ResponseComplete"].into_iter().filter(|it| *it != stage);
    let policy = json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": Vec::from_iter(omitted),
        "rules": [{"level": "Metadata", "users": ["ann"]}],
    });
    login.rig.write("policy.yaml", &policy.to_string());
    let files = "--audit-policy-file=policy.yaml --audit-webhook-config-file=hook.yaml";
    login.start(&format!("{files} --audit-webhook-initial-backoff=1ms {flags}")).await;
}

fn request_uris(call: &MockCall) -> Vec<&str> {
    let events = call.body["items"].as_array().expect("a list");
    events.iter().filter_map(|event| event["requestURI"].as_str()).collect()
}

async fn next_call(login: &LoginRig) -> MockCall {
    eventually("the webhook is called", async || login.take_calls().pop()).await
}

#[tokio::test]
async fn audit_webhook_receives_full_batches_and_the_rest_at_shutdown() {
    let mut login = LoginRig::new(|_| (200, Value::Null)).await;
    let flags = "--audit-webhook-batch-max-size=2 --audit-webhook-batch-max-wait=1h \
                 --audit-log-path=audit.log";
    start(&mut login, "RequestReceived", flags).await;
    for path in ["/api", "/apis", "/version"] {
        assert_eq!(login.get("ann", path).await.0, 200);
    }
    let call = next_call(&login).await;
    assert_eq!(call.body["kind"], "EventList");
    assert_eq!(call.body["apiVersion"], "audit.k8s.io/v1");
    assert_eq!(request_uris(&call), ["/api", "/apis"]);
    login.stop().await;
    assert_eq!(request_uris(&next_call(&login).await), ["/version"]);
    let log = std::fs::read_to_string(login.rig.path("audit.log")).expect("a file");
    assert_eq!(log.lines().count(), 3);
}

#[tokio::test]
async fn partial_audit_batch_is_sent_after_its_wait_and_retried() {
    let has_failed = AtomicBool::new(false);
    let code = move || if has_failed.swap(true, Ordering::SeqCst) { 200 } else { 400 };
    let mut login = LoginRig::new(move |_| (code(), Value::Null)).await;
    start(&mut login, "ResponseComplete", "--audit-webhook-batch-max-wait=10ms").await;
    login.get("ann", "/api").await;
    let mut calls = Vec::new();
    let is_retried = async || {
        calls.extend(login.take_calls());
        (calls.len() == 2).then_some(())
    };
    eventually("the batch is sent again", is_retried).await;
    assert_eq!(calls[0].body, calls[1].body);
    assert_eq!(calls[1].body["items"][0]["responseStatus"]["code"], 200);
}

#[tokio::test]
async fn strict_audit_webhook_rejects_a_request_that_it_cannot_record() {
    let code = |call: &MockCall| if request_uris(call) == ["/api"] { 200 } else { 400 };
    let mut login = LoginRig::new(move |call| (code(call), Value::Null)).await;
    start(&mut login, "RequestReceived", "--audit-webhook-mode=blocking-strict").await;
    assert_eq!(login.get("ann", "/api").await.0, 200);
    assert_eq!(login.take_calls().len(), 1);
    assert_eq!(login.get("ann", "/apis").await.0, 500);
    assert_eq!(login.take_calls().len(), 5);
}
