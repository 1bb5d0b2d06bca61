//! Tests the controller of token Secrets.

use credentials::SigningKey;
use credentials::reload::Reloading;
use engram_controllers::access::account_tokens;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use serde_json::{Value, json};

use crate::server::{ScriptedServer, failure, object, with_metadata};

const SECRETS: &str = "/api/v1/namespaces/n/secrets";
const READ_ACCOUNT: &str = "GET /api/v1/namespaces/n/serviceaccounts/a";

fn secret(kind: &str) -> Value {
    let annotations = json!({"kubernetes.io/service-account.name": "a"});
    with_metadata(object("s", json!({"type": kind})), "annotations", annotations)
}

/// Starts the controller with an empty token Secret, whose ServiceAccount is not in the cache.
fn start() -> ScriptedServer {
    let server = ScriptedServer::new();
    server.store::<Secret>(SECRETS, &secret("kubernetes.io/service-account-token"));
    server.cache::<ServiceAccount>(json!([]));
    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .expect("a key")
        .serialize_pem();
    let key = Reloading::new(move |_| SigningKey::from_pem(&pem)).expect("a signing key");
    tokio::spawn(account_tokens::run(server.context.clone(), Some(key), None));
    server
}

#[tokio::test(start_paused = true)]
async fn a_token_without_an_account_is_deleted_only_if_it_is_unchanged() {
    let server = start();
    server.run_for(1).await;
    let unchanged = json!({"uid": "s", "resourceVersion": "1"});
    assert_eq!(server.sent("DELETE")[0]["preconditions"], unchanged);
}

#[tokio::test(start_paused = true)]
async fn a_secret_that_takes_the_name_of_a_queued_token_is_left_alone() {
    for account in [failure(404), object("a", json!({}))] {
        let server = start();
        server.on(READ_ACCOUNT, &[failure(500)]);
        server.run_for(1).await;
        server.on(READ_ACCOUNT, &[account]);
        server.store::<Secret>(SECRETS, &with_metadata(secret("Opaque"), "uid", "new"));
        server.run_for(10).await;
        assert!(server.sent("DELETE").is_empty() && server.sent("PUT").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_is_written_again_after_admission_has_denied_it() {
    for code in [404, 409] {
        let server = start();
        server.on(READ_ACCOUNT, &[object("a", json!({}))]);
        server.on(&format!("PUT {SECRETS}/s"), &[failure(code), object("s", json!({}))]);
        server.run_for(10).await;
        assert_eq!(server.sent("PUT").len(), 2, "{code}");
    }
}
