//! Tests which node names a join token may claim, and the settings that the first node publishes
//! for other nodes.

use std::sync::Arc;
use std::time::Duration;

use controllers::joining::{
    ClusterAdmin, ClusterApi, ControlPlaneState, CredentialFiles, JOIN_KEY_ANNOTATION, JoinToken,
    ListedServer, OwnNode, admit_nodes,
};
use futures::FutureExt as _;
use rcgen::{KeyPair, PublicKeyData as _};
use rig::x509::signing_request;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::guards::GuardedServer;
use crate::support::*;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// Returns a node's certificate request as base64-encoded PEM.
fn encode_request(node: &str, names: &[&str], key: &KeyPair) -> String {
    to_base64(&signing_request("system:nodes", &format!("system:node:{node}"), names, key))
}

/// Admits nodes as a server of `engram cluster` does, until the guard is dropped.
fn admit(server: &GuardedServer, state: &watch::Sender<ControlPlaneState>) -> DropGuard {
    let (state, shutdown) = (state.clone(), CancellationToken::new());
    let source = Arc::new(move || std::future::ready(Ok(state.borrow().clone())).boxed());
    tokio::spawn(admit_nodes(server.rig.kubeconfig(), vec![], None, source, shutdown.clone()));
    shutdown.drop_guard()
}

fn listed(name: &str, number: u8) -> ListedServer {
    ListedServer { name: name.to_owned(), address: ([192, 0, 2, number], 6443).into() }
}

/// Requests a client certificate for a node with a token, and returns the hash of its key.
async fn request(admin: &ClusterAdmin, token: &JoinToken, name: &str, node: &str) -> String {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let kubeconfig = admin.endpoint.kubeconfig(&json!({"token": token.bearer()}));
    let api = ClusterApi::new(&kubeconfig).await.expect("a client");
    let object = json!({"metadata": {"name": name}, "spec": {
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["digital signature", "client auth"],
        "request": encode_request(node, &[], &key),
    }});
    retry("the token may request certificates", async || Ok(api.create(REQUESTS, &object).await?))
        .await;
    credentials::digest::sha256_hex(&key.subject_public_key_info())
}

#[tokio::test]
async fn join_token_is_approved_only_for_a_node_name_that_is_not_in_use() {
    let server = GuardedServer::start().await;
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    let other = admin.create_token(TOKEN_LIFE).await.expect("a token");
    let shutdown = CancellationToken::new();
    let first_node = OwnNode { name: "one".to_owned(), address: [192, 0, 2, 1].into() };
    admin.start_approvers(Some(first_node), None, shutdown.clone());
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
    get("free", "Approved").await;
    for name in ["first", "taken"] {
        let (events, advice) = ("admin GET /api/v1/events", format!("certificate approve {name}"));
        server.expect(events, &Value::Null, 200, &advice).await;
    }
    for (name, _) in denied {
        assert!(!get(name, "").await.contains("Approved"), "{name}");
    }

    // Only the machine with the Node's join key gets its name again.
    let digest = request(&admin, &other, "again", "two").await;
    admin.api.annotate("two", JOIN_KEY_ANNOTATION, &digest).await.expect("annotated");
    request(&admin, &other, "stranger", "two").await;
    get("again", "Approved").await;
    server.expect("admin GET /api/v1/events", &Value::Null, 200, "approve stranger").await;
    assert!(!get("stranger", "").await.contains("Approved"));

    // A reinstalled machine joins once its former Node is deleted.
    server.expect("admin DELETE /api/v1/nodes/two", &Value::Null, 200, "").await;
    get("taken", "Approved").await;
    shutdown.cancel();
}

#[tokio::test]
async fn worker_gets_no_certificate_for_a_server_that_was_added_later() {
    let server = GuardedServer::start().await;
    let get = async |path: &str, text: &str| {
        server.expect(&format!("admin GET {path}"), &Value::Null, 200, text).await
    };
    let request_serving = async |node: &str, address: &str| {
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        let object = json!({"metadata": {"name": node}, "status": status});
        server.expect("admin POST /api/v1/nodes", &object, 201, "").await;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let object = json!({"metadata": {"name": node}, "spec": {
            "signerName": "kubernetes.io/kubelet-serving",
            "usages": ["digital signature", "server auth"],
            "request": encode_request(node, &[node, address], &key),
        }});
        server.expect(&format!("system:node:{node} POST {REQUESTS}"), &object, 201, "").await;
    };
    let state = watch::Sender::new(ControlPlaneState::default());
    let _admitting = admit(&server, &state);
    request_serving("early", "192.0.2.10").await;
    get(&format!("{REQUESTS}/early"), "Approved").await;

    state.send_modify(|it| {
        it.servers = vec![listed("two", 2), listed("three", 3)];
        it.other_names = ["API.example", "*.lb.example", "192.0.2.99"].map(String::from).into();
    });
    let denied = [("two", 11), ("a", 2), ("b", 99), ("api.example", 12), ("c.lb.example", 13)];
    for (node, number) in denied {
        request_serving(node, &format!("192.0.2.{number}")).await;
    }
    for (node, _) in &denied[1..] {
        get("/api/v1/events", &format!("the signing request {node} has")).await;
    }
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    let token = admin.create_token(TOKEN_LIFE).await.expect("a token");
    request(&admin, &token, "three", "three").await;
    get("/api/v1/events", "certificate approve three").await;
    request_serving("late", "fd00::14").await;
    get(&format!("{REQUESTS}/late"), "Approved").await;
    assert_eq!(get(REQUESTS, "").await.matches("AutoApproved").count(), 2);
}

#[tokio::test]
async fn cluster_info_follows_the_server_with_the_newest_keys() {
    const GET: &str = "system:node:a GET /api/v1/namespaces/kube-public/configmaps/cluster-info";
    let server = GuardedServer::start().await;
    let state = |name: &str, generation| {
        let (servers, ca_bundle) = (vec![listed(name, 1)], name.to_owned());
        watch::Sender::new(ControlPlaneState {
            servers,
            ca_bundle,
            generation,
            ..ControlPlaneState::default()
        })
    };
    let _behind = admit(&server, &state("behind", 1));
    server.expect(GET, &Value::Null, 200, "behind").await;
    let ahead = state("ahead", 2);
    let _ahead = admit(&server, &ahead);
    server.expect(GET, &Value::Null, 200, "ahead").await;
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    for count in 2..5 {
        ahead.send_modify(|it| it.servers.push(listed("added", count)));
        wait_until("the server is listed", async || {
            let (list, cas) = admin.api.cluster_info().await.expect("read").expect("published");
            assert_eq!(cas.ca_pem().as_deref(), Some(&b"ahead"[..]));
            list.servers.len() == usize::from(count)
        })
        .await;
    }
}

#[tokio::test]
async fn token_stays_usable_when_the_published_server_changes_while_no_signer_runs() {
    const PATH: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
    let server = GuardedServer::start().await;
    let state = ControlPlaneState { servers: vec![listed("one", 1)], ..Default::default() };
    let state = watch::Sender::new(state);
    let _admitting = admit(&server, &state);
    server.expect(&format!("admin GET {PATH}"), &Value::Null, 200, "https://192.0.2.1").await;
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    let bearer = admin.create_token(TOKEN_LIFE).await.expect("a token").bearer();
    let (id, secret) = bearer.split_once('.').expect("two parts");
    let key = format!("jws-kubeconfig-{id}");
    let sign = |info: &Value| {
        let kubeconfig = info["data"]["kubeconfig"].as_str().expect("a kubeconfig");
        json!(credentials::digest::detached_signature(kubeconfig, id, secret))
    };
    let add_signature = |info: &mut Value| {
        info["data"][&key] = sign(info);
        info["data"]["jws-kubeconfig-former"] = json!("of a deleted token");
        true
    };
    admin.api.update(PATH, "", add_signature).await.expect("signed");

    state.send_modify(|it| it.servers = vec![listed("two", 2)]);
    server.expect(&format!("admin GET {PATH}"), &Value::Null, 200, "https://192.0.2.2").await;
    let info = admin.api.get(PATH).await.expect("cluster-info");
    assert_eq!(info["data"][&key], sign(&info));
    assert_eq!(info["data"]["jws-kubeconfig-former"], Value::Null);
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
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    let get = format!("admin GET {ROLES}/engram:node-joining");
    let role = server.expect(&get, &Value::Null, 200, "\"nodes\"").await;
    assert!(!role.contains("nodeclient"), "{role}");
}

#[tokio::test]
async fn nodes_can_read_the_published_pod_range_but_not_change_it() {
    const PATH: &str = "/api/v1/namespaces/kube-public/configmaps/engram-pod-range";
    let server = GuardedServer::start().await;
    let admin = ClusterAdmin::open(&server.rig.kubeconfig()).await.expect("a kubeconfig");
    admin.prepare().await.expect("the roles");
    assert_eq!(admin.api.pod_ranges().await.expect("a response"), []);
    for text in ["10.244.0.0/16", "10.240.0.0/12"] {
        let range = text.parse().expect("a range");
        admin.publish_pod_ranges(&[range]).await.expect("published");
        assert_eq!(admin.api.pod_ranges().await.expect("a response"), [range]);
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
