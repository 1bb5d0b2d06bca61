//! Tests service account tokens from the perspective of programs in pods and their operators.

use credentials::SigningKey;
use serde_json::{Value, json};

use crate::support::*;

/// Runs `kubectl auth whoami` with this token, and returns the exit code and output.
async fn whoami(dev: &Server, kubectl: &Kubectl, token: &str) -> (i32, String) {
    let user = format!("{{token: '{}'}}", token.trim());
    kubectl.as_user(dev.port + 300, "by-token", &user).run("auth whoami -o yaml").await
}

async fn assert_token_rejected(dev: &Server, kubectl: &Kubectl, token: &str) {
    let (code, text) = whoami(dev, kubectl, token).await;
    assert_ne!(code, 0, "{token}: {text}");
    let rejected = text.contains("Unauthorized") || text.contains("must be logged in");
    assert!(rejected, "{token}: {text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn token_is_valid_only_while_its_service_account_exists() {
    let (_folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    kubectl.ok("create serviceaccount app").await;
    let token = kubectl.ok("create token app --duration=15m").await;
    let (code, text) = whoami(&dev, &kubectl, &token).await;
    assert_eq!(code, 0, "{text}");
    for part in [
        "username: system:serviceaccount:default:app",
        "- system:serviceaccounts:default",
        "- system:authenticated",
        "authentication.kubernetes.io/credential-id",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_token_rejected(
        &dev,
        &kubectl,
        &kubectl.ok("create token app --audience=elsewhere").await,
    )
    .await;
    kubectl.ok("delete serviceaccount app").await;
    assert_token_rejected(&dev, &kubectl, &token).await;
    // A recreated account with the same name does not make the old token valid again.
    kubectl.ok("create serviceaccount app").await;
    assert_token_rejected(&dev, &kubectl, &token).await;
    let (code, text) = kubectl.run("create token app --duration=1m").await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("may not specify a duration less than 10 minutes"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn pod_gets_a_service_account_and_its_bound_token_is_revoked_on_deletion() {
    let (_folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    kubectl.until("get configmap kube-root-ca.crt -o yaml", "BEGIN CERTIFICATE").await;
    kubectl.ok("run p --image=demo").await;
    let pod = kubectl.ok("get pod p -o yaml").await;
    for part in [
        "serviceAccountName: default",
        "mountPath: /var/run/secrets/kubernetes.io/serviceaccount",
        "expirationSeconds: 3607",
        "name: kube-root-ca.crt",
    ] {
        assert!(pod.contains(part), "{part}: {pod}");
    }
    let bind = "create token default --bound-object-kind=Pod --bound-object-name=p";
    let token = kubectl.ok(bind).await;
    let (_, text) = whoami(&dev, &kubectl, &token).await;
    assert!(text.contains("authentication.kubernetes.io/pod-name"), "{text}");
    kubectl.ok("delete pod p --force --grace-period=0").await;
    assert_token_rejected(&dev, &kubectl, &token).await;
    let overrides = "{\"spec\":{\"serviceAccountName\":\"nobody\"}}";
    let (code, text) = kubectl.run(&format!("run q --image=demo --overrides={overrides}")).await;
    assert_ne!(code, 0, "{text}");
    let message =
        "error looking up service account default/nobody: serviceaccount \"nobody\" not found";
    assert!(text.contains(message), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn forged_expired_and_foreign_tokens_are_rejected() {
    let (folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let pem = std::fs::read_to_string(folder.path().join("kubernetes/sa.key")).expect("the key");
    let own = SigningKey::from_pem(&pem).expect("a key");
    let other =
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made").serialize_pem();
    let other = SigningKey::from_pem(&other).expect("a key");
    let uid = kubectl.ok("get serviceaccount default -o jsonpath={.metadata.uid}").await;
    let claims = |change: Value| {
        let mut claims = json!({
            "aud": ["https://kubernetes.default.svc.cluster.local"],
            "iss": "https://kubernetes.default.svc.cluster.local",
            "exp": 4_000_000_000_i64,
            "kubernetes.io": {
                "namespace": "default", "serviceaccount": {"name": "default", "uid": uid},
            },
            "sub": "system:serviceaccount:default:default",
        });
        let change = change.as_object().cloned().unwrap_or_default();
        claims.as_object_mut().expect("an object").extend(change);
        claims
    };
    let sign = |key, change| credentials::token::sign(key, &claims(change)).expect("signed");
    let good = sign(&own, json!({}));
    let (code, text) = whoami(&dev, &kubectl, &good).await;
    assert_eq!(code, 0, "{text}");
    let [_, body, signature] = good.split('.').collect::<Vec<_>>()[..] else { panic!("{good}") };
    let rejected = [
        sign(&own, json!({"exp": 1_000_000_000})),
        sign(&own, json!({"nbf": 3_999_999_999_i64})),
        sign(&own, json!({"iss": "https://elsewhere"})),
        sign(&own, json!({"aud": ["elsewhere"]})),
        sign(&other, json!({})),
        // The encoded header is `{"alg":"none"}`.
        format!("eyJhbGciOiJub25lIn0.{body}."),
        format!("eyJhbGciOiJub25lIn0.{body}.{signature}"),
        "a.b.c".to_owned(),
    ];
    for token in rejected {
        assert_token_rejected(&dev, &kubectl, &token).await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn token_secret_is_populated_and_its_token_is_revoked_on_deletion() {
    let (_folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let secret = |name: &str, account: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, metadata: \
             {{name: {name}, annotations: {{kubernetes.io/service-account.name: {account}}}}}}}"
        )
    };
    apply(&kubectl, &secret("old", "default")).await;
    kubectl.until("describe secret old", "token:").await;
    let described = kubectl.ok("describe secret old").await;
    let token = described.lines().find_map(|line| line.strip_prefix("token:")).expect("a token");
    let (code, text) = whoami(&dev, &kubectl, token).await;
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("username: system:serviceaccount:default:default"), "{text}");
    let labels = kubectl.ok("get secret old --show-labels").await;
    assert!(labels.contains("kubernetes.io/legacy-token-last-used"), "{labels}");
    kubectl.ok("delete secret old").await;
    assert_token_rejected(&dev, &kubectl, token).await;
    kubectl.apply(&secret("lost", "nobody")).await;
    kubectl.ok("wait --for=delete secret/lost").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn oidc_discovery_jwks_and_token_review_are_served_for_token_verification() {
    let (folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let page = kubectl.ok("get --raw /.well-known/openid-configuration").await;
    let page: Value = serde_json::from_str(&page).expect("JSON");
    assert_eq!(page["issuer"], "https://kubernetes.default.svc.cluster.local");
    let keys = kubectl.ok("get --raw /openid/v1/jwks").await;
    let keys: Value = serde_json::from_str(&keys).expect("JSON");
    assert_eq!(keys["keys"][0]["alg"], "ES256");
    let token = kubectl.ok("create token default").await;
    let review = format!(
        "---\n{{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {{token: {}}}}}",
        token.trim()
    );
    let file = folder.path().join("review.yaml");
    std::fs::write(&file, review).expect("written");
    let review = kubectl.ok(&format!("create -o yaml -f {}", file.display())).await;
    assert!(review.contains("authenticated: true"), "{review}");
}
