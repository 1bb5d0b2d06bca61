//! Tests that a failed `init`, `join` or `run` names its cause and changes nothing.

use std::fs;
use std::net::TcpListener;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

const CLOCK_SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../jepsen-like-tests/machines/cluster/node/wrong-clock.c"
);

/// Asserts that a command fails with a message, and leaves no folder behind.
async fn assert_rejected(server: &TestServer, line: &str, message: &str) {
    server.fails(&format!("{line} {}", server.flags()), message).await;
    assert!(!server.folder().exists(), "{line}");
}

async fn read_membership(server: &TestServer) -> String {
    server.ctl("member list").await + &server.ctl("get --prefix /engram/cluster/servers/").await
}

#[tokio::test]
async fn join_with_a_bad_token_is_rejected() {
    let [first] = start_cluster("--store-only").await;
    let expired = first.ok("token server --ttl 1s").await;
    let (created, before) = (std::time::Instant::now(), read_membership(&first).await);
    let token = first.ok("token server").await;
    let [_, secret, digest] = token.trim().split('.').collect::<Vec<_>>()[..] else { panic!() };
    assert!(!first.ctl("get --prefix /").await.contains(secret));
    wait_until("the expiry", async || created.elapsed().as_secs() >= 1).await;
    for (token, message) in [
        (token.replace(secret, &"0".repeat(32)), "the token is wrong"),
        (token.replace(digest, &"0".repeat(64)), "belongs to another cluster"),
        (format!("abcdef.0123456789abcdef.{digest}"), "a worker's token"),
        (token[..50].to_owned(), "malformed"),
        (expired, "the token expired at 20"),
    ] {
        let line = format!("join {} --token {token}", first.url());
        assert_rejected(&TestServer::new("s2"), &line, message).await;
    }
    assert_eq!(read_membership(&first).await, before);
}

#[tokio::test]
async fn join_with_a_wrong_clock_is_rejected() {
    let ([first], mut second) = (start_cluster("--store-only").await, TestServer::new("s2"));
    let (join, before) = (first.invite().await, read_membership(&first).await);
    let library = second.home.path().join("clock.so").display().to_string();
    let args = ["-shared", "-fPIC", "-o", &library, CLOCK_SOURCE];
    assert!(std::process::Command::new("cc").args(args).status().expect("cc runs").success());
    for (seconds, message) in [
        ("120", r#"s ahead of that of "s1""#),
        ("-120", r#"s behind that of "s1""#),
        ("-86400", "this machine's clock shows"),
        ("99000000", "this machine's clock shows"),
    ] {
        second.environment =
            vec![("LD_PRELOAD", library.clone()), ("CLOCK_SECONDS", seconds.into())];
        assert_rejected(&second, &join, message).await;
    }
    assert_eq!(read_membership(&first).await, before);
}

#[tokio::test]
async fn join_that_conflicts_with_the_cluster_is_rejected() {
    let [first, _second, mut third] = start_cluster("--store-only").await;
    let (join, before) = (first.invite().await, read_membership(&first).await);
    let mut new = TestServer::new("new");
    assert_rejected(&TestServer::new("s2"), &join, r#"the name "s2" is taken"#).await;
    assert_rejected(&new, &format!("{join} --node"), "the cluster is --store-only").await;
    assert_rejected(&new, &format!("{join} --store-arg=bogus=1"), "bogus").await;
    third.kill().await;
    assert_rejected(&new, &join, r#"first start, remove or replace "s3""#).await;
    assert_rejected(&TestServer::new("s3"), &join, "--replace s3").await;
    new.port = third.port;
    assert_rejected(&new, &join, &format!("the address 127.0.0.1:{} is taken", new.port)).await;
    new.port = first.port;
    assert_rejected(&new, &join, "(--api-port): Address already in use").await;
    assert_eq!(read_membership(&first).await, before);
}

#[tokio::test]
async fn init_with_bad_settings_leaves_no_folder() {
    let server = TestServer::new("s1");
    for (flags, message) in [
        ("--store-only --node", "--node needs Kubernetes"),
        ("--node-name=a", "need --node"),
        ("--pod-range=10.96.0.0/16", "overlap"),
        ("--load-balancer-range=10.96.0.0/24", "overlap"),
        ("--store-arg=--client-cert-auth=false", "manages --client-cert-auth"),
        ("--store-arg=force-new-cluster", "manages --force-new-cluster"),
        ("--apiserver-arg=client_ca_file=x", "manages --client-ca-file"),
        ("--apiserver-arg=authorization-mode=", "must have the form"),
        ("--controllers-arg=bogus=1", "--controllers-arg: unknown flag"),
        ("--tls-san=https://a", "without a scheme"),
        ("--config=missing.yaml", "no such file"),
    ] {
        assert_rejected(&server, &format!("init {flags}"), message).await;
    }
    let _taken = TcpListener::bind(("127.0.0.1", server.port + 2)).expect("free");
    assert_rejected(&server, "init", "(--peer-port): Address already in use").await;
}

#[tokio::test]
async fn existing_files_are_neither_overwritten_nor_replaced_by_an_empty_store() {
    let mut server = TestServer::new("s1");
    let init = format!("init --store-only {}", server.flags());
    server.fails("run", "holds no server").await;
    fs::create_dir_all(server.folder().join("pki")).expect("created");
    server.fails(&init, "holds pki, but no server").await;
    fs::remove_dir(server.folder().join("pki")).expect("it is still there, and empty");
    server.start(&init).await;
    server.fails(&format!("{init} --tls-san=a"), "is already running").await;
    server.stop().await;
    fs::remove_dir_all(server.folder().join("store")).expect("removed");
    for line in ["run", &init] {
        server.fails(line, "the store's data is missing").await;
    }
}

#[tokio::test]
async fn join_is_rejected_while_the_store_is_over_its_quota() {
    let [first] = start_cluster("--store-only --store-arg=quota-backend-bytes=200000").await;
    let (join, before) = (first.invite().await, read_membership(&first).await);
    let put = format!("put key {}", "x".repeat(100_000));
    wait_until("the alarm", async || {
        first.ctl_as("store-admin.pem", &put).await;
        first.ctl("alarm list").await.contains("NOSPACE")
    })
    .await;
    assert_rejected(&TestServer::new("s2"), &join, "the alarm NOSPACE").await;
    assert_eq!(read_membership(&first).await, before);
}
