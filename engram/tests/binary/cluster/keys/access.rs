//! Tests `engram cluster credentials`, `kubeconfig` and `env`.

use std::fs::File;

use super::{OpenConnection, etcdctl, etcdctl_command, is_valid, kubectl_with, under_load, write};
use crate::cluster::rig::{TestServer, start_cluster};
use crate::support::*;

async fn check_denied(server: &TestServer, env: &str, line: &str) {
    let text = etcdctl(server, env, line).await;
    assert!(text.contains("permission denied"), "{line}: {text}");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn store_credentials_reach_only_their_prefix_until_they_are_revoked() {
    let [server] = start_cluster("--store-only").await;
    server.ok("credentials shop --prefix=/shop/").await;
    assert_eq!(etcdctl(&server, "shop/env", "put /shop/a 1").await, "OK\n");
    for line in [
        "put /shopping 1",
        "get --prefix /engram/",
        "get --from-key /shop/",
        "user list",
        "compaction 1",
        "snapshot save all",
        "member remove 1",
    ] {
        check_denied(&server, "shop/env", line).await;
    }
    server.ok("credentials viewer --prefix=/shop/ --read-only --out=it's").await;
    assert_eq!(etcdctl(&server, r"it\'s/env", "get /shop/a").await, "/shop/a\n1\n");
    check_denied(&server, r"it\'s/env", "del /shop/a").await;
    server.ok("credentials monitor --metrics-only").await;
    assert!(
        OpenConnection::open(&server, 1, "monitor/client.pem")
            .await
            .get("/metrics")
            .await
            .contains("200")
    );
    check_denied(&server, "monitor/env", "get /shop/a").await;

    server
        .fails("credentials shop --prefix=/other/", r#"already has access to the prefix "/shop/""#)
        .await;
    server.fails("credentials other --prefix=/a --out=shop", "choose another --out").await;
    server.fails("credentials other --revoke", "other has no credentials").await;
    server.ok("credentials shop --revoke").await;
    server.ok("credentials shop --prefix=/shop/ --out=again").await;
    let response = OpenConnection::open(&server, 1, "shop/client.pem").await.get("/version").await;
    assert!(response.contains("CertificateRevoked"), "{response}");
    assert_eq!(etcdctl(&server, "again/env", "put /shop/a 2").await, "OK\n");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_watch_continues_with_a_renewed_certificate() {
    let [server] = start_cluster("--store-only").await;
    server.ctl("put /shop/a before").await;
    server.ok("credentials shop --prefix=/shop/ --ttl=12s").await;
    let (first, output) =
        (server.read("shop/client.pem"), File::create(server.home.path().join("events")));
    let mut watch = etcdctl_command(&server, "shop/env", "watch --rev=1 /shop/a");
    let _watch = watch.stdout(output.expect("created")).spawn().expect("it starts");
    wait_until("the first event", async || server.read("events").contains("before")).await;
    server.ok("credentials shop --prefix=/shop/").await;
    wait_until("the expiry", async || !is_valid(&first)).await;
    server.ctl("put /shop/a after").await;
    wait_until("the second event", async || server.read("events").contains("after")).await;
}

#[tokio::test]
#[ignore = "needs etcd, kubectl"]
async fn users_and_applications_get_no_access_to_kubernetes_unless_it_is_granted() {
    let [server] = start_cluster("").await;
    let ann =
        kubectl_with(&server, "ann", &server.ok("kubeconfig ann --group=a --group=team").await);
    assert!(ann.run("get pods").await.1.contains(r#"User "ann" cannot list"#));
    server.kubectl().ok("create role pods --verb=list --resource=pods").await;
    server.kubectl().ok("create rolebinding pods --role=pods --group=team").await;
    ann.until("get pods", "No resources found").await;

    for prefix in
        ["/", "/reg", "/registry/secrets/", "/engram/", "/engram/cluster/tokens", "compact"]
    {
        server.fails(&format!("credentials app --prefix={prefix}"), "the cluster's own keys").await;
    }
    for (line, message) in [
        ("credentials app --prefix=", "must not be empty"),
        ("credentials app --prefix=\u{feff}/app/", "invisible"),
        ("credentials root --prefix=/app/", "engram cluster env"),
        ("credentials ../App --prefix=/app/", "lower-case"),
        ("kubeconfig ann --group=system:masters", "reserves"),
        ("kubeconfig ann --server=localhost:6443", "https://"),
    ] {
        server.fails(line, message).await;
    }
    let text = server.ok("kubeconfig bob --group=a,b --server=https://lb.example:6443").await;
    assert!(text.contains("is one group") && text.contains("certificate lacks lb.example"));
    let changes = async {
        for flag in ["--prefix=/app/", "--revoke"].repeat(5) {
            server.ok(&format!("credentials app {flag}")).await;
        }
    };
    under_load(std::slice::from_ref(&server), changes).await;
    write(&server, "env", &server.ok("env").await);
    assert_eq!(etcdctl(&server, "env", "user list").await, "root\n");
}
