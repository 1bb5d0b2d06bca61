//! Tests `engram cluster rotate`.

use serde_json::{Value, json};

use super::{OpenConnection, check_controllers, kubectl_with, read_keyring, under_load, write};
use crate::cluster::rig::{TestServer, start_cluster};
use crate::support::*;

const KEYRING: &str = "cluster/keyring.json";

fn generation(server: &TestServer) -> u64 {
    read_keyring(server)["generation"].as_u64().expect("a number")
}

#[tokio::test]
#[ignore = "needs etcd, kubectl"]
async fn all_keys_are_rotated_without_a_failed_request() {
    let servers = start_cluster::<2>("").await;
    under_load(&servers, async {
        rotate_cas(&servers).await;
        rotate_service_account_key(&servers).await;
        rotate_encryption_key(&servers).await;
        check_controllers(&servers[0]).await;
    })
    .await;
    assert_eq!(servers[0].read(KEYRING), servers[1].read(KEYRING));
    let (keyring, stored) =
        (read_keyring(&servers[0]), servers[0].ctl("get --prefix /engram").await);
    let secret = keyring.pointer("/encryption/current/secret").and_then(Value::as_str);
    assert!(!stored.contains("PRIVATE KEY") && !stored.contains(secret.expect("a key")));
}

async fn rotate_cas([one, two]: &[TestServer; 2]) {
    one.kubectl().apply("{apiVersion: v1, kind: Node, metadata: {name: down}}").await;
    one.fails("rotate ca --yes", "start or delete down").await;
    one.kubectl().ok("delete node down").await;
    let old_user = kubectl_with(one, "old", &one.ok("kubeconfig ann").await);
    one.ok("credentials shop --prefix=/shop/").await;
    one.ok("token node").await;
    one.kubectl().ok("-n kube-system create secret generic kept").await;
    let old_ca = one.read("cluster/pki/kubernetes-ca.crt");
    one.fails("rotate ca", "the kubeconfig of ann").await;
    assert_eq!(generation(one), 1);

    one.ok("rotate ca --yes --pause").await;
    two.fails("rotate encryption-key --yes", "first repeat `engram cluster rotate ca`").await;
    old_user.ok("auth whoami").await;
    let new_user = kubectl_with(one, "new", &one.ok("kubeconfig ann").await);
    let mut shop = OpenConnection::open(one, 1, "shop/client.pem").await;
    assert!(shop.get("/version").await.contains("200"));
    let plan = two.ok("rotate ca --yes").await;
    assert!(plan.contains("credentials of shop") && !plan.contains("of ann"), "{plan}");

    assert!(!one.kubectl().ok("-n kube-system get secrets").await.contains("bootstrap-token"));
    one.kubectl().ok("-n kube-system get secret kept").await;
    assert_ne!(old_user.run("auth whoami").await.0, 0);
    wait_until("the end of the connection", async || {
        shop.get("/version").await.starts_with("closed")
    })
    .await;
    write(one, "old.crt", &old_ca);
    new_user
        .ok(&format!("auth whoami --certificate-authority={}/old.crt", one.home.path().display()))
        .await;
    let line = old_ca.lines().nth(1).expect("PEM");
    let published =
        "-n kube-system get configmap kube-root-ca.crt extension-apiserver-authentication -o yaml";
    wait_until("the new CA alone", async || !one.kubectl().ok(published).await.contains(line))
        .await;
}

async fn rotate_service_account_key([one, two]: &[TestServer; 2]) {
    let create_account = async |file| {
        let token = one.kubectl().default_token().await;
        two.kubectl().as_user(two.port, file, &format!("{{token: {}}}", token.trim()))
    };
    let old = create_account("old").await;
    assert!(one.ok("rotate service-account-key --dry-run").await.contains("in use for 1h"));
    one.ok("rotate service-account-key --yes --pause").await;
    old.ok("auth whoami").await;
    let new = create_account("new").await;
    one.ok("rotate service-account-key --yes --grace=0s").await;
    old.until("auth whoami", "Unauthorized").await;
    new.ok("auth whoami").await;
}

async fn rotate_encryption_key([one, two]: &[TestServer; 2]) {
    one.kubectl().ok("-n kube-public create secret generic old --from-literal=key=value").await;
    let key = "/registry/secrets/kube-public/old";
    let old: Value = one.ctl(&format!("get {key} -w json")).await.parse().expect("JSON");
    one.ok("rotate encryption-key --yes").await;
    let (keyring, stored) = (read_keyring(two), two.ctl("get --prefix /registry/secrets/").await);
    let name = keyring.pointer("/encryption/current/name").and_then(Value::as_str).expect("a name");
    assert_eq!(stored.matches(name).count(), stored.matches("/registry/secrets/").count());

    // A value from an older snapshot can still be read.
    let value = old.pointer("/kvs/0/value").and_then(Value::as_str).expect("a value");
    std::fs::write(one.home.path().join("value"), go_text::base64::decode(value).expect("base64"))
        .expect("written");
    write(one, "env", &one.ok("env").await);
    assert_eq!(super::etcdctl(one, "env", &format!("put {key} <value")).await, "OK\n");
    assert_eq!(
        two.kubectl().ok("-n kube-public get secret old -o jsonpath={.data.key}").await,
        "dmFsdWU="
    );
}

#[tokio::test]
async fn an_interrupted_rotation_continues_on_any_server_and_includes_a_new_server() {
    let [mut one, mut two] = start_cluster("--store-only").await;
    let first_keyring = two.read(KEYRING);
    interrupt_at(&one, &[&one, &two], 2).await;

    // The second server loses power after it has saved the proposal, but before it installs it.
    let record: Value =
        one.ctl("get /engram/cluster/keyring --print-value-only").await.parse().expect("JSON");
    let digest = record.get("digest").and_then(Value::as_str).expect("a digest");
    let proposal = format!("cluster/keyring-proposed-{digest}.json");
    two.kill().await;
    write(&two, &proposal, &two.read(KEYRING));
    write(&two, KEYRING, &first_keyring);
    two.start("run").await;
    let mut three = TestServer::new("s3");
    three.start(&format!("{} {}", two.invite().await, three.flags())).await;
    three.fails("rotate ca --yes", r#"the server "s1" has newer keys"#).await;
    interrupt_at(&two, &[&one, &two, &three], 3).await;
    assert_eq!(two.read(&proposal), "");

    one.stop().await;
    three
        .fails("rotate ca --yes", r#"nothing was changed: a rotation needs the server "s1""#)
        .await;
    one.start("run").await;
    interrupt_at(&three, &[&three], 4).await;
    one.ok("rotate ca --yes").await;
    for server in [&one, &two, &three] {
        assert_eq!((generation(server), server.read(KEYRING)), (4, one.read(KEYRING)));
        server.ctl("put key value").await;
    }
    assert_eq!(one.ctl("get --prefix /engram/cluster/tokens/").await, "no such key\n");
}

/// Rotates the CAs, and kills the command once the watched servers have this generation.
async fn interrupt_at(server: &TestServer, watched: &[&TestServer], wanted: u64) {
    let has_arrived = async || watched.iter().all(|it| generation(it) == wanted);
    tokio::select! {
        (_, text) = server.run("rotate ca --yes") => panic!("the rotation has ended:\n{text}"),
        () = wait_until("the generation", has_arrived) => {}
    }
}

#[tokio::test]
async fn concurrent_rotations_agree_and_no_server_loses_an_encryption_key() {
    let [one, two] = start_cluster("--store-only").await;
    one.fails("rotate encryption-key --yes", "--store-only does not use this key").await;
    let first_keyring = read_keyring(&two);
    let line = "rotate ca --yes --pause";
    let (first, second) = tokio::join!(one.run(line), two.run(line));
    assert!(first.0 == 0 || second.0 == 0, "{first:?} {second:?}");
    assert_eq!((generation(&one), one.read(KEYRING)), (3, two.read(KEYRING)));

    let mut diverged = first_keyring;
    let key = json!({"name": "only-here", "secret": format!("{}=", "A".repeat(43))});
    *diverged.get_mut("retired_encryption").expect("a list") = json!([key]);
    write(&two, KEYRING, &diverged.to_string());
    one.fails("rotate ca --yes", "it would lose its encryption key only-here").await;
    assert_eq!(read_keyring(&two), diverged);
}
