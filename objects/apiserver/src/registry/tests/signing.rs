//! Tests that approving or signing a CertificateSigningRequest requires permission for its signer.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::*;

const REQUESTS: &str = "certificates.k8s.io/certificatesigningrequests";

/// Returns a CertificateSigningRequest for a client certificate for joe.
fn request() -> Value {
    let key = rcgen::KeyPair::generate().expect("generated");
    let params = rcgen::CertificateParams::new(Vec::new()).expect("no names");
    let asked = params.serialize_request(&key).expect("signed").pem().expect("a text");
    json!({"metadata": {"name": "joe"}, "spec": {
        "request": STANDARD.encode(asked),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
    }})
}

#[tokio::test]
async fn who_approves_needs_a_right_to_the_signer() {
    let mut api = Api::new().await;
    let mut made = api.create(REQUESTS, request()).await.expect("the CSR is created");
    made["status"] = json!({"conditions": [{"type": "Approved", "status": "True", "reason": "x"}]});
    let approval = format!("{REQUESTS} joe approval");
    api.ask_as(User::named("ann", "staff"));
    let refusal = api.update(&approval, made.clone()).await.expect_err("ann may not approve");
    assert_eq!(
        (refusal.code, &refusal.message[..]),
        (
            403,
            "certificatesigningrequests.certificates.k8s.io \"joe\" is forbidden: user not \
             permitted to approve requests with signerName \
             \"kubernetes.io/kube-apiserver-client\""
        )
    );
    api.ask_as(User::named("root", MASTERS));
    let approved = api.update(&approval, made).await.expect("a master may do everything");
    assert_eq!(approved["status"]["conditions"][0]["type"], "Approved");
    // Only a user with permission to sign may add the `Failed` condition.
    api.ask_as(User::named("ann", "staff"));
    let failed = json!({"status": {"conditions": [
        {"type": "Approved", "status": "True", "reason": "x"},
        {"type": "Failed", "status": "True", "reason": "x"},
    ]}});
    let refusal = api.merge(&format!("{REQUESTS} joe status"), failed).await;
    let refusal = refusal.expect_err("ann may not sign");
    assert!(refusal.message.contains("not permitted to sign requests"), "{}", refusal.message);
}
