//! Tests which node names a join token may claim, and the settings that the first node publishes
//! for other nodes.

use std::time::Duration;

use controllers::joining::{ClusterAdmin, ClusterApi, CredentialFiles, JoinToken};
use kubernetes_harness::guards::signing_request;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::guards::GuardedServer;
use crate::support::TIMEOUT;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// Requests a client certificate for a node with a token, as a kubelet does.
async fn request(admin: &ClusterAdmin, token: &JoinToken, name: &str, node: &str) {
    let kubeconfig = admin.endpoint.kubeconfig(&json!({"token": token.bearer()}));
    let api = ClusterApi::new(&kubeconfig).await.expect("a client");
    let object = json!({"metadata": {"name": name}, "spec": {
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "client auth"],
        "request": signing_request(node).expect("a request"),
    }});
    let created = programs::pause::until("the request is created", TIMEOUT, async || {
        api.create(REQUESTS, &object).await.map_err(|error| error.to_string())
    });
    created.await.expect("the token may request certificates");
}

#[tokio::test]
async fn join_token_is_approved_only_for_a_node_name_that_is_not_in_use() {
    let server = GuardedServer::start().await;
    let admin = ClusterAdmin::open(&server.api.kubeconfig).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    let own = admin.create_token(TOKEN_LIFE).await.expect("a token");
    let other = admin.create_token(TOKEN_LIFE).await.expect("a token");
    let shutdown = CancellationToken::new();
    let first_node = ("one", [192, 0, 2, 1].into());
    let service_range = "admin GET /apis/networking.k8s.io/v1/servicecidrs/kubernetes";
    server.expect(service_range, &Value::Null, 200, "").await;
    admin.start_approvers(first_node, &own, shutdown.clone()).await.expect("they start");
    server.expect("admin POST /api/v1/nodes", &json!({"metadata": {"name": "two"}}), 201, "").await;
    let get = async |name: &str, text: &str| {
        server.expect(&format!("admin GET {REQUESTS}/{name}"), &Value::Null, 200, text).await
    };

    // The first node has not registered yet, but its name is already reserved.
    let denied = [("first", "one"), ("taken", "two"), ("disguised", "two/../free")];
    for (name, node) in denied {
        request(&admin, &other, name, node).await;
    }
    request(&admin, &other, "free", "three").await;
    request(&admin, &own, "own", "one").await;
    get("free", "Approved").await;
    get("own", "Approved").await;
    for name in ["first", "taken"] {
        let (events, advice) = ("admin GET /api/v1/events", format!("certificate approve {name}"));
        server.expect(events, &Value::Null, 200, &advice).await;
    }
    for (name, _) in denied {
        assert!(!get(name, "").await.contains("Approved"), "{name}");
    }

    // A reinstalled machine joins once its former Node is deleted.
    server.expect("admin DELETE /api/v1/nodes/two", &Value::Null, 200, "").await;
    get("taken", "Approved").await;
    shutdown.cancel();
}

#[tokio::test]
async fn upgrade_revokes_the_join_token_permission_to_claim_any_node_name() {
    const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let server = GuardedServer::start().await;
    let role = json!({"metadata": {"name": "engram:node-joining"}, "rules": [
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]},
        {"apiGroups": ["certificates.k8s.io"], "verbs": ["create"],
         "resources": ["certificatesigningrequests/nodeclient"]},
    ]});
    server.expect(&format!("admin POST {ROLES}"), &role, 201, "").await;
    let admin = ClusterAdmin::open(&server.api.kubeconfig).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    let get = format!("admin GET {ROLES}/engram:node-joining");
    let role = server.expect(&get, &Value::Null, 200, "\"nodes\"").await;
    assert!(!role.contains("nodeclient"), "{role}");
}

#[tokio::test]
async fn nodes_can_read_the_published_pod_range_but_not_change_it() {
    const PATH: &str = "/api/v1/namespaces/kube-public/configmaps/engram-pod-range";
    let server = GuardedServer::start().await;
    let admin = ClusterAdmin::open(&server.api.kubeconfig).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    assert_eq!(admin.api.pod_range().await.expect("a response"), None);
    for text in ["10.244.0.0/16", "10.240.0.0/12"] {
        let range = text.parse().expect("a range");
        admin.publish_pod_range(range).await.expect("published");
        assert_eq!(admin.api.pod_range().await.expect("a response"), Some(range));
        server.expect(&format!("system:node:two GET {PATH}"), &Value::Null, 200, text).await;
    }
    let change = json!({"data": {"range": "0.0.0.0/0"}});
    server.expect(&format!("system:node:two PATCH {PATH}"), &change, 403, "").await;
}

/// The kubelet's credential file is split because Java's fabric8 client cannot read a file with
/// both a certificate and a key.
#[test]
fn kubelet_credential_file_is_split_into_a_certificate_chain_and_a_key() {
    let [leaf, issuer] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).expect("a pair"));
    let chain = leaf.cert.pem() + &issuer.cert.pem();
    let key = credentials::pem::encode_private_key(&leaf.signing_key.into());
    let files = CredentialFiles::split(format!("{chain}{key}").as_bytes()).expect("both parts");
    assert_eq!((&files.certificate, &files.key), (&chain, &key));
    assert!(key.starts_with("-----BEGIN EC PRIVATE KEY-----"));
    assert!(CredentialFiles::split(chain.as_bytes()).is_err());
}
