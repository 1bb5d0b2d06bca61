//! Tests a setup by scripts: repeated commands, prepared tokens, and a new address.

use controllers::joining::discover;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

#[tokio::test]
async fn repeated_init_and_join_succeed_and_change_nothing() {
    let [first, second] = start_cluster("--store-only").await;
    let join = format!("{} {}", first.invite().await, second.flags());
    let read_state = async || {
        let files = [&first, &second].map(|it| it.read("cluster/server.json") + &it.read("stdout"));
        (files, first.ctl("get --prefix / -w simple").await)
    };
    let before = read_state().await;
    first.ok(&format!("init {} --store-only", first.flags())).await;
    second.ok(&join).await;
    assert_eq!(read_state().await, before);
    let [other] = start_cluster("--store-only").await;
    second.fails(&format!("{} {}", other.invite().await, second.flags()), "has not joined").await;
}

#[tokio::test]
async fn prepared_tokens_let_machines_boot_together_and_still_pin_the_cas() {
    let [mut first, mut second] = ["s1", "s2"].map(TestServer::new);
    for folder in ["own", "other"] {
        first.ok(&format!("prepare {folder}")).await;
    }
    first.fails("prepare own", "exists already").await;
    let join = format!("join {} {} --wait=5m --token", first.url(), second.flags());
    second.spawn(&format!("{join} {}", first.read("own/server-token")));
    wait_until("an attempt", async || second.read("stderr").contains("waiting")).await;
    let init = format!("init {} --keys", first.flags());
    assert!(!first.start(&format!("{init} own/keys.json")).await.contains("--token"));
    second.wait_until_ready().await;
    first.fails(&format!("{init} other/keys.json"), "other keys").await;

    let [own, other] = ["own/node-token", "other/node-token"].map(|it| first.read(it));
    let try_token = async |it: &str| discover(&second.url(), &it.parse().expect("a token")).await;
    wait_until("the worker's token", async || try_token(&own).await.is_ok()).await;
    let at = own.rfind('.').expect("a digest");
    let error = try_token(&[&own[..at], &other[at..]].concat()).await.expect_err("another CA");
    assert!(error.to_string().contains("another CA"), "{error}");

    let prefixes = ["/engram/cluster/tokens/", "/registry/secrets/kube-system/bootstrap-token-"];
    for prefix in prefixes {
        first.ctl(&format!("del --prefix {prefix}")).await;
    }
    first.stop().await;
    first.start(&format!("{init} own/keys.json")).await;
    for prefix in prefixes {
        assert_eq!(first.ctl(&format!("get --prefix {prefix} --keys-only -w simple")).await, "");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn sole_server_moves_to_a_new_address_whether_or_not_it_runs() {
    let [mut server] = start_cluster("").await;
    server.kubectl().ok("create secret generic kept --from-literal=a=b").await;
    server.fails("recover --yes --address=203.0.113.9", "not an address of this machine").await;
    server.ok("recover --yes --address=127.0.0.2").await;
    server.stop().await;
    server.fails("init --address=127.0.0.3", "engram cluster recover --address").await;
    server.start("recover --yes --address=127.0.0.3").await;
    server.address = "127.0.0.3";
    assert!(server.read("cluster/kubeconfig").contains(&server.url()));
    server.kubectl().ok("get secret kept").await;
    assert!(server.ctl("member list").await.contains(server.address));
}

#[tokio::test]
async fn new_address_does_not_split_a_cluster_that_has_a_quorum() {
    let [_first, second] = start_cluster("--store-only").await;
    second.fails("recover --yes --address=127.0.0.2", "has a quorum").await;
}
