//! Tests `engram cluster revoke` and `access`, and the other ways in which access ends.

use std::time::Duration;

use controllers::joining::{ClusterAdmin, ClusterApi, JoinError, JoinToken, KubeletCertificate};
use credentials::digest::sha256_hex;
use credentials::{Certificate, pem};
use rcgen::KeyPair;
use rig::x509::signing_request;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{OpenConnection, write};
use crate::cluster::rig::{TestServer, start_cluster};
use crate::cluster::security::read_pair;
use crate::ctl::ctl;
use crate::support::*;

const API: u16 = 0;
const STORE: u16 = 1;
const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const WATCH: &str = "GET /api/v1/services?watch=1&timeoutSeconds=31536000";
/// A certificate that the API port does not know, so that a token authenticates the request.
const NO_USER: &str = "cluster/pki/store-admin.pem";
/// The time in which a connection must end. It is below the idle timeouts.
const END_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns the absolute path of a file in `home`, with which any server can be called.
fn locate(server: &TestServer, name: &str) -> String {
    server.home.path().join(name).display().to_string()
}

async fn get_version(server: &TestServer, port: u16, pem: &str) -> String {
    OpenConnection::open(server, port, pem).await.get("/version").await
}

/// Opens a stream on the API port, as soon as the role bindings allow it.
async fn open_stream(server: &TestServer, pem: &str, line: &str, headers: &str) -> OpenConnection {
    let mut opened = None;
    wait_until(line, async || {
        let connection = opened.insert(OpenConnection::open(server, API, pem).await);
        let status = connection.send(line, &format!("{headers}\r\n")).await;
        status.contains(if headers.contains("Upgrade") { "101" } else { "200" })
    })
    .await;
    opened.expect("it was opened")
}

pub(super) async fn assert_ended(streams: impl IntoIterator<Item = OpenConnection>) {
    for (index, mut stream) in streams.into_iter().enumerate() {
        let end = tokio::time::timeout(END_TIMEOUT, stream.0.read_to_end(&mut Vec::new())).await;
        assert!(end.is_ok(), "stream {index} stays open");
    }
}

async fn open_admin(server: &TestServer) -> ClusterAdmin {
    ClusterAdmin::open(&server.folder().join("pki/admin.kubeconfig")).await.expect("a kubeconfig")
}

/// Issues a kubeconfig, and returns the path of a file with its certificate and key.
async fn issue_user(server: &TestServer, user: &str, file: &str) -> String {
    let text = server.ok(&format!("kubeconfig {user}")).await;
    let kubeconfig: Value = serde_saphyr::from_str(&text).expect("YAML");
    let parts = ["certificate", "key"].map(|part| {
        let data = kubeconfig.pointer(&format!("/users/0/user/client-{part}-data"));
        go_text::base64::decode(data.and_then(Value::as_str).expect("data")).expect("base64")
    });
    write(server, file, &String::from_utf8_lossy(&parts.concat()));
    locate(server, file)
}

/// Requests a worker's certificate as the given user of a kubeconfig, and returns it with its key.
async fn request_worker(
    admin: &ClusterAdmin,
    user: &Value,
    name: &str,
) -> Result<String, JoinError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let request = signing_request("system:nodes", &format!("system:node:{name}"), &[], &key);
    let api = ClusterApi::new(&admin.endpoint.kubeconfig(user)).await?;
    let issued = api.request_certificate(KubeletCertificate::Client, request, false);
    let issued = in_time("a decision", issued).await;
    Ok(issued? + &key.serialize_pem())
}

async fn create_joiner(server: &TestServer) -> Value {
    let token: JoinToken = server.ok("token node").await.trim().parse().expect("a token");
    json!({"token": token.bearer()})
}

/// Creates the Node `w`, whose kubelet has this port, and its pod `p`.
async fn create_node(admin: &ClusterAdmin, port: u16) {
    let node = json!({"metadata": {"name": "w", "finalizers": ["example.com/kept"]}, "status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }});
    admin.api.create("/api/v1/nodes", &node).await.expect("a Node");
    // The finalizer keeps the pod, and so its token, after the Node is deleted.
    let pod = json!({"metadata": {"name": "p", "finalizers": ["example.com/kept"]},
        "spec": {"nodeName": "w", "containers": [{"name": "c", "image": "i"}]}});
    wait_until("a pod", async || admin.api.create(PODS, &pod).await.is_ok()).await;
}

/// Starts a kubelet that accepts one upgrade, and returns its port.
async fn start_kubelet(server: &TestServer) -> u16 {
    let acceptor = tls_acceptor(&read_pair(server, "apiserver.pem"));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        let socket = listener.accept().await?.0;
        let mut stream = acceptor.accept(socket).await?;
        stream.read_u8().await?;
        let head = "HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";
        stream.write_all(head.as_bytes()).await?;
        stream.read_to_end(&mut Vec::new()).await
    });
    port
}

/// Sends the review with which a kubelet authorizes a certificate of `ann`.
async fn may_call_kubelet(admin: &ClusterAdmin, path: &str) -> bool {
    let chain = pem::certificates(&std::fs::read(path).expect("read")).expect("PEM");
    let id = format!("X509SHA256={}", sha256_hex(&chain[0]));
    let review = json!({"spec": {
        "user": "ann", "extra": {"authentication.kubernetes.io/credential-id": [id]},
        "resourceAttributes": {"verb": "create", "resource": "nodes", "subresource": "proxy"},
    }});
    let request = hyper::Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews")
        .header("content-type", "application/json")
        .body(review.to_string().into_bytes());
    let response = admin.api.0.request::<Value>(request.expect("a request")).await;
    response.expect("a review")["status"]["allowed"] == true
}

/// Returns the header with a token of the default account, which becomes an administrator.
async fn create_token(server: &TestServer, flags: &str) -> String {
    let binding = "create clusterrolebinding account --clusterrole=cluster-admin";
    server.kubectl().ok(&format!("{binding} --serviceaccount=default:default")).await;
    server.kubectl().until("get serviceaccounts -o name", "serviceaccount/default").await;
    let token = server.kubectl().ok(&format!("create token default {flags}")).await;
    format!("Authorization: Bearer {}\r\n", token.trim())
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn revoked_user_loses_its_streams_on_all_servers_and_can_get_a_new_kubeconfig() {
    let [one, two] = start_cluster("").await;
    let admin = open_admin(&two).await;
    one.kubectl().ok("create clusterrolebinding ann --clusterrole=cluster-admin --user=ann").await;
    create_node(&admin, start_kubelet(&one).await).await;
    let ann = issue_user(&one, "ann", "ann.pem").await;
    let bob = issue_user(&one, "bob", "bob.pem").await;
    let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
        Origin: https://localhost\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
    let exec = format!("POST {PODS}/p/exec?command=sh&stdout=true");
    let streams = [
        open_stream(&one, &ann, WATCH, "").await,
        open_stream(&two, &ann, WATCH, websocket).await,
        open_stream(&two, &ann, &exec, "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\n").await,
    ];
    let mut other = open_stream(&two, &bob, "GET /version", "").await;
    for (line, message) in [
        ("user an", "is not known"),
        ("user engram-admin --unlisted", "rotate ca"),
        ("user system:kube-controller-manager --unlisted", "rotate ca"),
        ("user system:node:w --unlisted", "revoke worker w"),
        ("worker s2 --unlisted", "is a server"),
        ("worker .. --unlisted", "DNS name"),
        ("worker ../w --unlisted", "DNS name"),
    ] {
        one.fails(&format!("revoke {line} --yes"), message).await;
    }
    one.ok("revoke user system:kube-proxy --unlisted --yes").await;
    one.ok("revoke user ann --dry-run").await;
    assert!(may_call_kubelet(&admin, &ann).await);

    assert!(one.ok("revoke user ann --yes").await.contains("is revoked on s1, s2"));
    assert_ended(streams).await;
    assert!(other.get("/version").await.contains("200"));
    let list = two.ok("access").await.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in ["user ann revoked", "user bob its", "worker w", "server token", "cannot show"] {
        assert!(list.contains(text) && !list.contains("ann its"), "{text}: {list}");
    }

    let new = issue_user(&two, "ann", "new.pem").await;
    for server in [&one, &two] {
        assert!(get_version(server, API, &ann).await.contains("401"));
        assert!(get_version(server, API, &new).await.contains("200"));
    }
    assert!(may_call_kubelet(&admin, &new).await && !may_call_kubelet(&admin, &ann).await);
    one.ok("revoke user ann --yes").await;
    assert!(get_version(&two, API, &new).await.contains("401"));
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn revoked_worker_loses_its_certificate_its_pods_tokens_and_its_name() {
    let [server] = start_cluster("").await;
    let admin = open_admin(&server).await;
    let joiner = create_joiner(&server).await;
    write(&server, "w.pem", &request_worker(&admin, &joiner, "w").await.expect("it joins"));
    create_node(&admin, start_kubelet(&server).await).await;
    let token = create_token(&server, "--bound-object-kind=Pod --bound-object-name=p").await;
    let streams = [
        open_stream(&server, "w.pem", WATCH, "").await,
        open_stream(&server, NO_USER, WATCH, &token).await,
    ];

    server.ok("revoke worker w --yes").await;
    assert_ended(streams).await;
    assert!(get_version(&server, API, "w.pem").await.contains("401"));
    let mut pod = OpenConnection::open(&server, API, NO_USER).await;
    assert!(pod.send(WATCH, &format!("{token}\r\n")).await.contains("401"));
    assert!(admin.api.node("w").await.expect("a response").is_none());
    let renamed = request_worker(&admin, &joiner, "other").await;
    assert!(matches!(renamed, Err(JoinError::Rejected(401, _))));
    let joiner = create_joiner(&server).await;
    let error = request_worker(&admin, &joiner, "w").await.expect_err("it is denied");
    assert!(error.to_string().contains("is revoked"), "{error}");

    server.ok("revoke worker w --undo --yes").await;
    request_worker(&admin, &joiner, "w").await.expect("it joins again");
}

#[tokio::test]
async fn join_tokens_are_revoked_although_another_secret_is_damaged() {
    let (_folder, other) = new_member("").await;
    let flag = format!("--etcd-servers-overrides=apps/*#http://127.0.0.1:{}", other.port);
    let [server] = start_cluster(&format!("--apiserver-arg={flag}")).await;
    let admin = open_admin(&server).await;
    let joiner = create_joiner(&server).await;
    admin.api.create("/api/v1/nodes", &json!({"metadata": {"name": "w"}})).await.expect("a Node");
    server.ctl("put /registry/secrets/kube-system/bad garbage").await;
    server.ok("access").await;
    server.ok("revoke worker w --yes").await;
    let renamed = request_worker(&admin, &joiner, "other").await;
    assert!(matches!(renamed, Err(JoinError::Rejected(401, _))));
}

#[tokio::test]
async fn workers_and_join_tokens_in_a_separate_store_are_revoked() {
    let (_folder, other) = new_member("").await;
    let flag = format!("--etcd-servers-overrides=/*#http://127.0.0.1:{}", other.port);
    let [server] = start_cluster(&format!("--apiserver-arg={flag}")).await;
    let (admin, joiner) = (open_admin(&server).await, create_joiner(&server).await);
    let other = format!("--endpoints=127.0.0.1:{}", other.port);
    ctl(&other, "put /registry/secrets/kube-system/bad garbage").await;
    server.fails("revoke worker v --unlisted --yes", "repeat the command").await;
    ctl(&other, "del /registry/secrets/kube-system/bad").await;
    admin.api.create("/api/v1/nodes", &json!({"metadata": {"name": "w"}})).await.expect("a Node");
    wait_until("the worker's row", async || server.ok("access").await.contains("its Node")).await;
    server.ok("revoke worker w --yes").await;
    let renamed = request_worker(&admin, &joiner, "other").await;
    assert!(matches!(renamed, Err(JoinError::Rejected(401, _))));
}

/// Counts the Secrets, once the server has created the one with the claims of its manifests.
async fn count_secrets(server: &TestServer) -> usize {
    let api = open_admin(server).await.api;
    let claims = format!("/api/v1/namespaces/kube-system/secrets/engram-manifests-{}", server.name);
    wait_until("the claims", async || api.get(&claims).await.is_ok()).await;
    api.get("/api/v1/secrets").await.expect("a list")["items"].as_array().map_or(0, Vec::len)
}

#[tokio::test]
async fn secrets_in_a_separate_store_are_encrypted_with_a_new_key() {
    let (_folder, other) = new_member("").await;
    let flag = format!("--etcd-servers-overrides=/secrets#http://127.0.0.1:{}", other.port);
    let [server] = start_cluster(&format!("--apiserver-arg={flag}")).await;
    create_joiner(&server).await;
    let count = count_secrets(&server).await;
    let report = server.ok("rotate encryption-key --yes").await;
    assert!(count > 0 && report.contains(&format!("Secrets rewritten: {count}.")), "{report}");
}

#[tokio::test]
async fn secrets_that_an_override_left_behind_are_encrypted_with_a_new_key() {
    let (_folder, other) = new_member("").await;
    let flag = format!("etcd-servers-overrides=/secrets#http://127.0.0.1:{}", other.port);
    let mut server = TestServer::new("s1");
    // Each store has more than a page, and their keys do not overlap.
    for (prefix, flag) in [("old", "v=0"), ("new", &flag)] {
        server.start(&format!("init {} --apiserver-arg={flag}", server.flags())).await;
        let api = open_admin(&server).await.api;
        for index in 0..20 {
            let secret = json!({"metadata": {"name": format!("{prefix}-{index}")}});
            api.create("/api/v1/namespaces/default/secrets", &secret).await.expect("a Secret");
        }
        if prefix == "old" {
            server.stop().await;
        }
    }
    let left = server.ctl("get /registry/secrets/ --prefix --keys-only").await;
    let count = left.matches("/registry/").count() + count_secrets(&server).await;
    let report = server.ok("rotate encryption-key --yes").await;
    assert!(count >= 40 && report.contains(&format!("Secrets rewritten: {count}.")), "{report}");
}

#[tokio::test]
async fn workers_are_revoked_although_the_configuration_file_has_changed_or_is_broken() {
    let (_folder, other) = new_member("").await;
    let flag = format!("etcd-servers-overrides=/nodes#http://127.0.0.1:{}", other.port);
    let mut server = TestServer::new("s1");
    write(&server, "c.yaml", &format!("apiserver-arg: [{flag:?}]"));
    server.start(&format!("init --config c.yaml {}", server.flags())).await;
    let api = open_admin(&server).await.api;
    for (name, text) in [("v", "apiserver-arg: [v=0]"), ("w", "apiserver-arg: [")] {
        write(&server, "c.yaml", text);
        api.create("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect("a Node");
        assert!(server.ok("access").await.contains("its Node"));
        server.ok(&format!("revoke worker {name} --yes")).await;
        assert!(api.node(name).await.expect("a response").is_none());
    }
}

#[tokio::test]
async fn worker_renews_its_certificate_only_while_it_has_a_node() {
    let [server] = start_cluster("").await;
    let admin = open_admin(&server).await;
    // This creates the binding with which 0.3.0 approves every renewal.
    admin.prepare().await.expect("the roles");
    let binding = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/engram:node-renewal";
    wait_until("its deletion", async || admin.api.get(binding).await.is_err()).await;
    let joiner = create_joiner(&server).await;
    write(&server, "w.pem", &request_worker(&admin, &joiner, "w").await.expect("it joins"));
    admin.api.create("/api/v1/nodes", &json!({"metadata": {"name": "w"}})).await.expect("a Node");
    let path = locate(&server, "w.pem");
    let worker = json!({"client-certificate": path, "client-key": path});
    request_worker(&admin, &worker, "w").await.expect("it renews");
    admin.api.delete("/api/v1/nodes/w").await.expect("deleted");
    let error = request_worker(&admin, &worker, "w").await.map(drop).expect_err("it is denied");
    assert!(error.to_string().contains("does not exist"), "{error}");
}

#[tokio::test]
async fn each_use_of_a_join_token_is_logged() {
    let [server] = start_cluster("").await;
    let other = TestServer::new("s2");
    other.ok(&format!("{} {} --dry-run", server.invite().await, other.flags())).await;
    let joiner = create_joiner(&server).await;
    request_worker(&open_admin(&server).await, &joiner, "w").await.expect("it joins");
    let wrong = json!({"token": "abcdef.0123456789abcdef"});
    request_worker(&open_admin(&server).await, &wrong, "w").await.expect_err("it is rejected");
    for parts in [
        ["a worker's join token was rejected", "abcdef", "127.0.0.1"],
        ["a server's join token was used", "v1/check-join", "127.0.0.1"],
        ["a worker's join token was used", "POST /apis/certificates", "127.0.0.1"],
    ] {
        let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
        wait_until(parts[0], async || server.read("stderr").lines().any(has_parts)).await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn watches_end_when_their_ca_or_their_token_key_is_retired() {
    let [server] = start_cluster("").await;
    let proxy = "X-Remote-User: ann\r\nX-Remote-Group: system:masters\r\n";
    let by_certificate = [
        open_stream(&server, "cluster/pki/admin.pem", WATCH, "").await,
        open_stream(&server, "cluster/pki/front-proxy-client.pem", WATCH, proxy).await,
    ];
    // The Node of a revoked worker does not block the rotation.
    server.ok("revoke worker w --unlisted --yes").await;
    create_node(&open_admin(&server).await, start_kubelet(&server).await).await;
    assert!(server.ok("access").await.contains("UNFINISHED"));
    server.ok("rotate ca --yes").await;
    assert_ended(by_certificate).await;
    let by_token = open_stream(&server, NO_USER, WATCH, &create_token(&server, "").await).await;
    server.ok("rotate service-account-key --grace=0s --yes").await;
    assert_ended([by_token]).await;
}

#[tokio::test]
async fn certificate_for_kubelets_loses_its_group_at_a_start_and_reads_no_secret() {
    const FILE: &str = "cluster/pki/kubelet-client.pem";
    let [mut server] = start_cluster("").await;
    server.stop().await;
    let (signer, key) = (
        server.read("cluster/pki/kubernetes-signer.pem"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
    );
    let key = key.expect("a key").serialize_pem();
    let groups = vec!["system:masters".to_owned()];
    let request =
        credentials::CertificateRequest::new("kube-apiserver-kubelet-client", groups, vec![])
            .with_key(credentials::SigningKey::from_pem(&key).expect("a key").public());
    let now_seconds = jiff::Timestamp::now().as_second();
    let terms = credentials::Terms { usages: &[], now_seconds, seconds: 3600, serial: [1; 16] };
    let ca = credentials::Authority::from_pem(&signer, &signer).expect("a CA");
    write(&server, FILE, &(ca.sign(&request, &terms).expect("signed") + &key));
    server.start("run").await;
    let certificate = Certificate::from_pem(&server.read(FILE)).expect("a certificate");
    assert!(certificate.subject.organizations().is_empty());
    let mut connection = open_stream(&server, FILE, "GET /api/v1/nodes", "").await;
    assert!(connection.get("/api/v1/secrets").await.contains("403"));
}

pub(crate) async fn is_revoked(server: &TestServer, pem: &str) -> bool {
    get_version(server, STORE, pem).await.contains("CertificateRevoked")
}

#[tokio::test]
async fn application_is_revoked_without_a_quorum_and_stays_revoked() {
    let [mut one, mut two] = start_cluster("--store-only").await;
    one.ok("credentials shop --prefix=/shop/").await;
    one.ok("credentials monitor --metrics-only").await;
    let [shop, monitor] = ["shop", "monitor"].map(|it| locate(&one, &format!("{it}/client.pem")));
    let mut open = OpenConnection::open(&one, STORE, &shop).await;
    assert!(open.get("/version").await.contains("200"));
    two.kill().await;
    tokio::join!(
        one.fails("revoke application shop --yes", "NOT ENFORCED by s2"),
        // The requests keep the connection from being closed as idle.
        wait_until("the end", async || open.get("/version").await.starts_with("closed")),
    );
    assert!(is_revoked(&one, &shop).await && !is_revoked(&one, &monitor).await);

    one.kill().await;
    two.spawn("run");
    one.start("run").await;
    assert!(is_revoked(&one, &shop).await);
    two.wait_until_ready().await;
    wait_until("the other server", async || is_revoked(&two, &shop).await).await;
    one.fails("credentials shop --prefix=/shop/", "has not finished").await;

    let records = "--prefix /engram/cluster/revoked/";
    one.ctl(&format!("del {records}")).await;
    wait_until("the record", async || one.ctl(&format!("get {records}")).await.contains("shop"))
        .await;
    assert!(one.ok("remove s2 --yes").await.contains("Only a rotation of all keys distrusts it"));
}

#[tokio::test]
async fn application_that_has_filled_the_store_can_be_revoked() {
    let [server] = start_cluster("--store-only --store-arg=quota-backend-bytes=200000").await;
    server.ok("credentials shop --prefix=/shop/").await;
    let shop = locate(&server, "shop/client.pem");
    let put = format!("put /shop/a {}", "x".repeat(60_000));
    wait_until("a full store", async || {
        server.ctl_as(&shop, &put).await;
        server.ctl("alarm list").await.contains("NOSPACE")
    })
    .await;
    server.ok("credentials shop --revoke").await;
    assert!(is_revoked(&server, &shop).await);
}

#[tokio::test]
async fn restore_keeps_earlier_revocations_and_warns_of_later_ones() {
    let [server] = start_cluster("--store-only").await;
    server.ok("credentials early --metrics-only").await;
    server.ok("credentials late --metrics-only").await;
    server.ok("revoke application early --yes").await;
    server.ok("backup saved").await;
    server.ok("revoke application late --yes").await;
    assert!(server.ok("restore saved --yes").await.contains("later revocations are lost"));
    assert!(is_revoked(&server, "early/client.pem").await);
    assert!(!is_revoked(&server, "late/client.pem").await);
}

#[tokio::test]
async fn block_finds_the_user_of_an_application() {
    let [server] = start_cluster("--store-only").await;
    server.ok("credentials shop --prefix=/shop/").await;
    let shop = locate(&server, "shop/client.pem");
    let put = async || server.ctl_as(&shop, "put /shop/a 1").await;
    server.ok("credentials monitor --metrics-only").await;
    assert!(server.ctl("limit block user monitor").await.contains("`engram cluster access`"));
    assert!(server.ok("access").await.contains(" as monitor@"));
    server.ctl("limit block user shop").await;
    wait_until("the block", async || put().await.1.contains("blocked")).await;
    server.ctl("limit remove user shop").await;
    wait_until("a write", async || put().await.0 == 0).await;
}
