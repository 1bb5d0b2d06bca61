//! Tests that approving or signing a CertificateSigningRequest requires permission for its signer.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::*;

const REQUESTS: &str = "certificates.k8s.io/certificatesigningrequests";

/// Returns a CertificateSigningRequest for a client certificate for joe.
fn request() -> Value {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("generated");
    let params = rcgen::CertificateParams::new(Vec::new()).expect("no names");
    let csr_pem = params.serialize_request(&key).expect("signed").pem().expect("a text");
    json!({"metadata": {"name": "joe"}, "spec": {
        "request": STANDARD.encode(csr_pem),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
    }})
}

#[tokio::test]
async fn approving_a_csr_requires_permission_for_its_signer() {
    let mut api = Api::new().await;
    let mut csr = api.create(REQUESTS, request()).await.expect("the CSR is created");
    csr["status"] = json!({"conditions": [{"type": "Approved", "status": "True", "reason": "x"}]});
    let approval = format!("{REQUESTS} joe approval");
    api.set_user(User::named("ann", "staff"));
    let rejection = api.update(&approval, csr.clone()).await.expect_err("ann may not approve");
    assert_eq!(
        (rejection.code, &rejection.message[..]),
        (
            403,
            "certificatesigningrequests.certificates.k8s.io \"joe\" is forbidden: user not \
             permitted to approve requests with signerName \
             \"kubernetes.io/kube-apiserver-client\""
        )
    );
    api.set_user(User::named("root", MASTERS));
    let approved = api.update(&approval, csr).await.expect("a master may do everything");
    assert_eq!(approved["status"]["conditions"][0]["type"], "Approved");
    // Only a user with permission to sign may add the `Failed` condition.
    api.set_user(User::named("ann", "staff"));
    let failed = json!({"status": {"conditions": [
        {"type": "Approved", "status": "True", "reason": "x"},
        {"type": "Failed", "status": "True", "reason": "x"},
    ]}});
    let rejection = api.merge(&format!("{REQUESTS} joe status"), failed).await;
    let rejection = rejection.expect_err("ann may not sign");
    assert!(rejection.message.contains("not permitted to sign requests"), "{}", rejection.message);
}

#[tokio::test]
async fn invalid_approval_is_reported_before_the_missing_permission() {
    let mut api = Api::new().await;
    let mut csr = api.create(REQUESTS, request()).await.expect("the CSR is created");
    csr["status"] = json!({"conditions": [{"type": "Approved", "status": "False"}]});
    api.set_user(User::named("ann", "staff"));
    let (code, text) = code_and_message(api.update(&format!("{REQUESTS} joe approval"), csr).await);
    assert_eq!(code, 422, "{text}");
}
