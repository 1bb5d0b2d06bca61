//! Tests that servers join, restart and leave, also concurrently and after interruptions.

use std::fs;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

const HOLDER: &str =
    "-n kube-system get lease kube-controller-manager -o jsonpath={.spec.holderIdentity}";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn three_servers_serve_kubernetes_after_the_first_is_killed_and_after_a_full_restart() {
    let mut servers = start_cluster::<3>("").await;
    assert_eq!(servers[2].count_members().await, (3, 0));
    let [first, second, third] = servers.each_ref().map(TestServer::kubectl);
    first.ok("create secret generic shared --from-literal=key=value").await;
    first.ok("delete storageclass folders").await;
    let address = "addresses: [{type: InternalIP, address: 192.0.2.9}]";
    let worker =
        format!("apiVersion: v1\nkind: Node\nmetadata: {{name: w}}\nstatus: {{{address}}}");
    assert_eq!(first.apply(&worker).await.0, 0);
    let namesake = TestServer::new("w");
    let join = format!("{} {}", servers[0].invite().await, namesake.flags());
    namesake.fails(&join, "is taken by the worker at 192.0.2.9").await;
    servers[0].kill().await;
    let is_survivor = |text: &str| text.starts_with("s2_") || text.starts_with("s3_");
    second.until_matches(HOLDER, "a surviving leader", is_survivor).await;
    second.ok("create deployment web --image=demo").await;
    third.until("get pods", "Pending").await;
    let servers_info =
        "-n kube-public get configmap cluster-info -o jsonpath={.data.engram-servers}";
    third.ok("-n kube-public delete configmap cluster-info").await;
    third.until(servers_info, r#""name":"s1""#).await;
    servers[1].stop().await;
    servers[2].stop().await;
    servers.iter_mut().rev().for_each(|server| server.spawn("run"));
    for server in &mut servers {
        assert!(!server.wait_until_ready().await.contains("--token"));
        assert_eq!(
            server.kubectl().ok("get secret shared -o jsonpath={.data.key}").await,
            "dmFsdWU="
        );
    }
    assert!(first.ok("get storageclass").await.contains("No resources"));
}

#[tokio::test]
async fn four_servers_join_at_once_and_a_removed_server_stays_stopped() {
    let [first, _second, _third, _fourth, mut fifth] = start_cluster("--store-only").await;
    assert_eq!(first.count_members().await, (5, 0));
    first.remove_member("s5").await;
    assert_eq!(fifth.wait_for_exit().await, Some(78));
    let (code, text) = fifth.run("run").await;
    assert!(code == 78 && text.contains("was removed from its cluster"), "{text}");
}

#[tokio::test]
async fn server_joins_through_a_server_that_has_not_started_yet() {
    let [first] = start_cluster("--store-only").await;
    first.ctl("put key value").await;
    let (mut second, mut third) = (TestServer::new("s2"), TestServer::new("s3"));
    let join = first.invite().await;
    third.spawn(&format!("{} {}", join.replace(&first.url(), &second.url()), third.flags()));
    let cause = format!("cannot reach 127.0.0.1:{}: Connection refused", second.port);
    wait_until(&cause, async || third.read("stderr").contains(&cause)).await;
    second.start(&format!("{join} {}", second.flags())).await;
    third.wait_until_ready().await;
    assert_eq!(third.ctl("get key --print-value-only").await, "value\n");
}

#[tokio::test]
async fn init_and_join_can_be_repeated_after_a_kill_at_each_step() {
    let steps = ["", "server.json", "keyring.json", "pki/peer.pem", "store", "store/member/state"];
    let interrupt = async |server: &mut TestServer, line: String| {
        for step in steps {
            server.spawn(&line);
            while !server.folder().join(step).exists() {
                assert!(!server.has_exited(), "before {step}");
                rig::pause::pause_here(std::time::Duration::from_micros(200));
            }
            server.kill().await;
        }
        server.start(&line).await
    };
    let (mut first, mut second) = (TestServer::new("s1"), TestServer::new("s2"));
    let init = format!("init --store-only {}", first.flags());
    interrupt(&mut first, init).await;
    assert!(first.ctl("auth status").await.contains("Status: true"));
    let join = format!("{} {}", first.invite().await, second.flags());
    assert!(interrupt(&mut second, join.clone()).await.contains("Join a third server"));
    // The first server alone has no quorum, so this start cannot depend on it.
    second.kill().await;
    second.start(&join).await;
    assert_eq!(first.count_members().await, (2, 0));
}

#[tokio::test]
async fn abandoned_joins_block_neither_writes_nor_their_names_and_addresses() {
    let [first] = start_cluster("--store-only").await;
    let join = first.invite().await;
    let [mut second, mut other] = ["s2", "other"].map(TestServer::new);
    for server in [&second, &other] {
        // The log file is opened after the learner was added, and before it starts.
        let line = format!("{join} {} --store-arg=log-outputs=/dev/null/log", server.flags());
        server.fails(&line, "cannot open the log file").await;
    }
    assert_eq!(first.count_members().await, (1, 2));
    first.ctl("put key value").await;
    fs::remove_dir_all(second.folder()).expect("removed");
    std::mem::swap(&mut second.port, &mut other.port);
    second.start(&format!("{join} {}", second.flags())).await;
    assert_eq!(first.count_members().await, (2, 0));
    let records = first.ctl("get --prefix --keys-only /engram/cluster/servers/").await;
    assert_eq!(records.matches("/servers/").count(), 2, "{records}");
}

#[tokio::test]
async fn only_one_of_two_concurrent_joins_gets_a_name() {
    let [first] = start_cluster("--store-only").await;
    let (join, mut twins) = (first.invite().await, ["twin", "twin"].map(TestServer::new));
    twins.iter_mut().for_each(|twin| twin.spawn(&format!("{join} {}", twin.flags())));
    wait_until("a rejection", async || twins.iter_mut().any(TestServer::has_exited)).await;
    twins.sort_by_key(|twin| twin.folder().exists());
    let [loser, winner] = &mut twins;
    assert!(loser.read("stderr").contains(r#"the name "twin" is taken"#));
    winner.wait_until_ready().await;
    assert_eq!(first.count_members().await, (2, 0));
}

#[tokio::test]
async fn joining_server_keeps_its_name_while_it_restarts() {
    let [first] = start_cluster("--store-only").await;
    let (join, [early, late]) = (first.invite().await, ["twin", "twin"].map(TestServer::new));
    let line = format!("{join} {} --store-arg=log-outputs=/dev/null/log", early.flags());
    early.fails(&line, "cannot open the log file").await;
    let record = first.ctl("get --print-value-only /engram/cluster/servers/twin").await;
    let record: serde_json::Value = serde_json::from_str(&record).expect("a record");
    // This listener stands for the early server, which misses two probes of three.
    let listener = TcpListener::bind(("127.0.0.1", early.port)).await.expect("a free port");
    tokio::spawn(async move {
        for reply in ["", "", record["id"].as_str().expect("an ID")].into_iter().cycle() {
            let (mut socket, _) = listener.accept().await.expect("a probe");
            drop(socket.read_u8().await);
            drop(socket.write_all(reply.as_bytes()).await);
        }
    });
    late.fails(&format!("{join} {} --dry-run", late.flags()), r#"the name "twin" is taken"#).await;
}
