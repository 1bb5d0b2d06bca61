//! Tests service account tokens from the perspective of programs in pods and their operators.

use std::path::Path;

use credentials::SigningKey;
use serde_json::{Value, json};

use crate::kubernetes::Kubectl;
use crate::support::{Process, free_ports};

/// Starts `engram dev` and returns it with the administrator's kubectl.
async fn cluster(folder: &Path) -> (Process, Kubectl) {
    let (dev, _) = Process::dev(folder, free_ports(), &["--sim-nodes", "1"]).await;
    let kubectl = Kubectl::find(&folder.join("kubeconfig"));
    (dev, kubectl)
}

/// Runs `kubectl auth whoami` with this token, and returns the exit code and output.
async fn whoami(dev: &Process, kubectl: &Kubectl, token: &str) -> (i32, String) {
    let user = format!("{{token: '{}'}}", token.trim());
    kubectl.as_user(dev.port + 300, "by-token", &user).run("auth whoami -o yaml").await
}

async fn is_refused(dev: &Process, kubectl: &Kubectl, token: &str) {
    let (code, text) = whoami(dev, kubectl, token).await;
    assert_ne!(code, 0, "{token}: {text}");
    let refused = text.contains("Unauthorized") || text.contains("must be logged in");
    assert!(refused, "{token}: {text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_token_counts_as_long_as_its_account_is_there() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, kubectl) = cluster(folder.path()).await;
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
    is_refused(&dev, &kubectl, &kubectl.ok("create token app --audience=elsewhere").await).await;
    kubectl.ok("delete serviceaccount app").await;
    is_refused(&dev, &kubectl, &token).await;
    // A recreated account with the same name does not make the old token valid again.
    kubectl.ok("create serviceaccount app").await;
    is_refused(&dev, &kubectl, &token).await;
    let (code, text) = kubectl.run("create token app --duration=1m").await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("may not specify a duration less than 10 minutes"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_pod_has_an_account_and_its_token_ends_with_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, kubectl) = cluster(folder.path()).await;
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
    is_refused(&dev, &kubectl, &token).await;
    let overrides = "{\"spec\":{\"serviceAccountName\":\"nobody\"}}";
    let (code, text) = kubectl.run(&format!("run q --image=demo --overrides={overrides}")).await;
    assert_ne!(code, 0, "{text}");
    let why =
        "error looking up service account default/nobody: serviceaccount \"nobody\" not found";
    assert!(text.contains(why), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn forged_expired_and_foreign_tokens_are_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, kubectl) = cluster(folder.path()).await;
    let pem = std::fs::read_to_string(folder.path().join("kubernetes/sa.key")).expect("the key");
    let own = SigningKey::from_pem(&pem).expect("a key");
    let other = rcgen::KeyPair::generate().expect("made").serialize_pem();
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
    let refused = [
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
    for token in refused {
        is_refused(&dev, &kubectl, &token).await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_secret_is_filled_with_a_token_that_ends_with_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, kubectl) = cluster(folder.path()).await;
    let secret = |name: &str, account: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, metadata: \
             {{name: {name}, annotations: {{kubernetes.io/service-account.name: {account}}}}}}}"
        )
    };
    let (code, text) = kubectl.apply(&secret("old", "default")).await;
    assert_eq!(code, 0, "{text}");
    kubectl.until("describe secret old", "token:").await;
    let described = kubectl.ok("describe secret old").await;
    let token = described.lines().find_map(|line| line.strip_prefix("token:")).expect("a token");
    let (code, text) = whoami(&dev, &kubectl, token).await;
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("username: system:serviceaccount:default:default"), "{text}");
    let labels = kubectl.ok("get secret old --show-labels").await;
    assert!(labels.contains("kubernetes.io/legacy-token-last-used"), "{labels}");
    kubectl.ok("delete secret old").await;
    is_refused(&dev, &kubectl, token).await;
    kubectl.apply(&secret("lost", "nobody")).await;
    kubectl.ok("wait --for=delete secret/lost --timeout=20s").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn others_check_tokens_by_the_pages_of_the_issuer() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_dev, kubectl) = cluster(folder.path()).await;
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
