//! Tests how the servers share, compare and change their settings.

use std::fs;

use rustix::process::Signal;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

const QUOTA: &str = "store-arg=quota-backend-bytes";
const APPLY: &str = "settings apply --yes";

async fn assert_quota(server: &TestServer, bytes: &str) {
    let status = server.ctl("endpoint status -w json").await;
    assert!(status.contains(&format!(":{bytes}")), "{}: {status}", server.name);
}

async fn assert_shows(server: &TestServer, row: &str) {
    let table = server.ok("settings").await;
    assert!(Vec::from_iter(table.split_whitespace()).join(" ").contains(row), "{table}");
}

fn count_restarts(server: &TestServer) -> usize {
    server.read("stderr").matches("engram: the server restarts").count()
}

async fn join(name: &str, through: &TestServer, flags: &str) -> TestServer {
    let mut server = TestServer::new(name);
    server.start(&format!("{} {} {flags}", through.invite().await, server.flags())).await;
    server
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn joined_and_restored_servers_enforce_the_policy_without_having_its_files() {
    let files = TestServer::new("files");
    files.write(
        "pods.yaml",
        "apiVersion: pod-security.admission.config.k8s.io/v1\nkind: PodSecurityConfiguration\n\
         defaults: {enforce: baseline}",
    );
    let policy = files.write(
        "admission.yaml",
        "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n\
         plugins: [{name: PodSecurity, path: pods.yaml}]",
    );
    let flags =
        format!("--tls-san=k8s.example --apiserver-arg=admission-control-config-file={policy}");
    let [first] = start_cluster(&flags).await;
    drop(files);
    let assert_policy = async |server: &TestServer| {
        let run = "--tls-server-name=k8s.example run p --image=x:1 --privileged";
        let (_, text) = server.kubectl().run(run).await;
        assert!(text.contains("violates PodSecurity"), "{text}");
    };
    let second = join("s2", &first, "").await;
    assert_policy(&second).await;
    assert_shows(&second, "tls-san cluster cluster k8s.example").await;
    assert_shows(&first, "tls-san cluster flag k8s.example").await;
    let record = first.ctl("get /engram/cluster/settings --print-value-only").await;
    let record: serde_json::Value = record.parse().expect("JSON");
    let data = go_text::base64::decode(record["data"].as_str().expect("text")).expect("base64");
    assert!(!String::from_utf8_lossy(&data).contains("k8s.example"));

    let mut restored = TestServer::new("s3");
    second.ok(&format!("backup {}", restored.write("saved", ""))).await;
    for mut server in [first, second] {
        server.kill().await;
    }
    restored.start(&format!("restore saved --yes {}", restored.flags())).await;
    assert_policy(&restored).await;
}

#[tokio::test]
async fn change_is_validated_first_and_outlasts_restarts_and_older_flags() {
    let flags = format!("--store-only --{QUOTA}=111000000");
    let mut servers = start_cluster::<3>(&flags).await;
    for (change, message) in [
        ("store-arg=quota-backend-byte=1", "would not start"),
        ("store-arg=client-crl-file=/missing", "cannot share /missing"),
        ("store-arg=leader-priority=1", "one machine"),
        ("store-arg=quota-backend-bytes=8", "bytes in use"),
        ("tls-sann=a", "did you mean"),
    ] {
        servers[1].fails(&format!("{APPLY} --set {change}"), message).await;
    }
    let change = format!("{APPLY} --set {QUOTA}=222000000");
    assert!(servers[1].ok(&format!("{change} --dry-run")).await.contains("111000000 -> 222"));
    for _ in 0..2 {
        servers[1].ok(&change).await;
        assert_eq!(servers.each_ref().map(count_restarts), [1, 1, 1]);
    }
    servers[0].kill().await;
    servers[1].fails(&format!("{APPLY} --unset {QUOTA}"), "needs all servers").await;
    servers[0].start(&format!("init {} {flags}", servers[0].flags())).await;
    for server in &servers {
        assert_quota(server, "222000000").await;
    }
    servers[2].ok(&format!("{APPLY} --unset {QUOTA}")).await;
    assert_quota(&servers[0], "2147483648").await;
}

#[tokio::test]
async fn change_stops_at_the_first_server_that_is_not_ready_which_returns_to_its_settings() {
    let [first, second] = start_cluster("").await;
    let tokens = second.write("tokens.csv", "a token without a user");
    let change = format!("{APPLY} --set apiserver-arg=token-auth-file={tokens}");
    second.fails(&change, "has returned to its earlier settings").await;
    wait_until("health", async || second.run("status").await.0 == 0).await;
    assert_eq!([&first, &second].map(count_restarts), [2, 0]);
    assert!(!first.ok("settings").await.contains("token-auth-file"));
    second.write("tokens.csv", "secret,ann,1");
    second.ok(&change).await;
    assert_shows(&first, "cluster cluster token-auth-file").await;
    second.write("tokens.csv", "other,ann,1");
    assert!(second.ok(&format!("{APPLY} --dry-run")).await.contains("Restart s1"));
}

#[tokio::test]
async fn concurrent_changes_never_restart_two_servers_at_once() {
    let servers = start_cluster::<3>("--store-only").await;
    let [one, other] = ["a", "b"].map(|name| format!("{APPLY} --set tls-san={name}"));
    let count_down = || {
        let is_down = |it: &&TestServer| {
            let log = it.read("stderr");
            log.rfind(r#""stopping""#) > log.rfind("ready to serve client requests")
        };
        // A server that is down in both passes was down while the others were read.
        Vec::from_iter(servers.iter().filter(is_down)).into_iter().filter(is_down).count()
    };
    tokio::select! {
        _ = async { tokio::join!(servers[0].run(&one), servers[2].run(&other)) } => {}
        () = wait_until("the end", async || count_down() > 1) => panic!("two servers are down"),
    }
    servers[0].ok(&one).await;
    assert!(!servers[1].advice().await.contains("differs"));
}

#[tokio::test]
async fn local_edit_needs_no_quorum_and_is_reported_until_the_servers_agree() {
    let mut first = TestServer::new("s1");
    let path = first.write("c.yaml", "store-arg: [quota-backend-bytes=111000000]");
    first.start(&format!("init --store-only --config={path} {}", first.flags())).await;
    let mut second = join("s2", &first, &format!("--config={path}")).await;
    fs::write(&path, "store-arg: [quota-backend-byte=1]").expect("written");
    first.fails("status", "s2 would not start again").await;
    fs::write(&path, "").expect("written");
    assert!(first.advice().await.contains("has been edited on s2"));
    // Without the second server, there is no quorum.
    second.stop().await;
    second.start("run").await;
    let advice = first.advice().await;
    assert!(
        advice.contains(&format!("{QUOTA} differs: 111000000 on s1; not set on s2")),
        "{advice}"
    );
    second.fails(&format!("{APPLY} --set tls-san=a"), "also differ in").await;
    // The record chooses no winner, and a joining server gets it through any server.
    let third = join("s3", &second, "").await;
    assert_quota(&third, "111000000").await;
    second.ok(&format!("{APPLY} --recorded")).await;
    assert_quota(&second, "111000000").await;
    fs::write(&path, "store-arg: [quota-backend-bytes=333000000]").expect("written");
    first.ok(APPLY).await;
    assert_quota(&third, "333000000").await;
    assert!(!first.advice().await.contains(QUOTA));
}

#[tokio::test]
async fn line_of_the_file_that_a_stored_flag_hides_is_reported() {
    let mut server = TestServer::new("s1");
    let path = server.write("c.yaml", "store-arg: [max-txn-ops=7]");
    let flags = format!("--config={path} --store-arg=log-level=info {}", server.flags());
    server.start(&format!("init --store-only {flags}")).await;
    assert!(server.advice().await.contains("s1 ignores store-arg: max-txn-ops in"));
}

#[tokio::test]
async fn removed_flag_stays_removed_when_its_file_is_deleted() {
    let files = TestServer::new("files");
    let setting = "apiserver-arg=token-auth-file";
    let [mut server] = start_cluster(&format!("--{setting}={}", files.write("t", "a,b,1"))).await;
    server.ok(&format!("{APPLY} --unset {setting}")).await;
    drop(files);
    server.stop().await;
    server.start("run").await;
    assert!(!server.ok("settings").await.contains("token-auth-file"));
}

#[tokio::test]
async fn replacement_gets_the_settings_that_were_changed_while_its_predecessor_was_dead() {
    let [mut first, mut second, mut dead] = start_cluster("--store-only").await;
    dead.kill().await;
    for (server, name) in [(&mut first, "a"), (&mut second, "b")] {
        server.stop().await;
        server.start(&format!("init --{QUOTA}=111000000 --tls-san={name}")).await;
    }
    assert_quota(&join("s3", &first, "--replace=s3 --yes").await, "111000000").await;
}

#[tokio::test]
async fn value_that_all_servers_have_dropped_leaves_the_record_despite_another_difference() {
    let [mut first, mut second] = start_cluster(&format!("--store-only --{QUOTA}=111000000")).await;
    for (server, other) in [(&mut second, "--store-arg=max-txn-ops=700"), (&mut first, "")] {
        server.stop().await;
        server.start(&format!("init --{QUOTA}=222000000 {other}")).await;
    }
    wait_until("the record", async || {
        let (code, plan) = second.run(&format!("{APPLY} --recorded --dry-run")).await;
        code == 0 && plan.contains("700 -> not set") && !plan.contains("111000000")
    })
    .await;
}

#[tokio::test]
async fn joining_server_gets_no_recorded_value_that_all_running_servers_have_dropped() {
    let [mut first, mut second, mut dead] =
        start_cluster(&format!("--store-only --{QUOTA}=111000000")).await;
    dead.kill().await;
    for (server, other) in [(&mut second, "--store-arg=max-txn-ops=700"), (&mut first, "")] {
        server.stop().await;
        server.start(&format!("init --{QUOTA}=222000000 --tls-san=new.example {other}")).await;
    }
    let third = join("s3", &second, "--replace=s3 --yes").await;
    assert_quota(&third, "222000000").await;
    assert_shows(&third, "new.example").await;
}

#[tokio::test]
async fn joining_server_gets_no_mix_of_the_values_of_servers_that_differ() {
    let flags = format!("--store-only --store-arg=max-txn-ops=100 --{QUOTA}=111000000");
    let [mut first, mut second] = start_cluster(&flags).await;
    for (server, operations, quota) in [(&mut second, 100, 333), (&mut first, 200, 222)] {
        server.stop().await;
        let flags = format!("--store-arg=max-txn-ops={operations} --{QUOTA}={quota}000000");
        server.start(&format!("init {flags}")).await;
    }
    let third = join("s3", &first, "").await;
    assert_shows(&third, "max-txn-ops=100").await;
    assert_quota(&third, "333000000").await;
}

#[tokio::test]
async fn malformed_list_in_the_file_does_not_stop_a_server_whose_flag_replaces_it() {
    let mut server = TestServer::new("s1");
    let path = server.write("c.yaml", "store-arg: [max-txn-ops 5]");
    let flags = format!("--store-only --config={path} --{QUOTA}=111000000 {}", server.flags());
    server.start(&format!("init {flags}")).await;
    assert_quota(&server, "111000000").await;
}

#[tokio::test]
async fn repeated_change_fails_while_a_server_may_still_return_to_its_settings() {
    let [server] = start_cluster("").await;
    // The API server waits for this store, which never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", silent.local_addr().expect("an address"));
    let change = format!("{APPLY} --set apiserver-arg=etcd-servers-overrides=/secrets#{url}");
    let interrupted = server.command(&change).spawn().expect("it starts");
    let is_waiting = async || server.read("stderr").contains("waiting for the API server");
    wait_until("the trial", is_waiting).await;
    drop(interrupted);
    server.fails(&change, "may return to its earlier settings").await;
}

#[tokio::test]
async fn change_that_turns_leases_off_stops_at_the_first_server() {
    let [first, second] = start_cluster("").await;
    let change = format!("{APPLY} --set apiserver-arg=runtime-config=coordination.k8s.io/v1=false");
    second.fails(&change, "serves no Leases").await;
    wait_until("health", async || second.run("status").await.0 == 0).await;
    assert_eq!([&first, &second].map(count_restarts), [2, 0]);
}

#[tokio::test]
async fn backups_keep_the_settings_in_use_while_the_file_has_a_mistake() {
    let mut first = TestServer::new("s1");
    let path = first.write("c.yaml", "store-arg: [quota-backend-bytes=111000000]");
    first.start(&format!("init --store-only --config={path} {}", first.flags())).await;
    let mut others = Vec::new();
    for mistake in ["tls-sann: [a]", "", "store-arg: [max-txn-opz=1, min-free-disk-bytes=lots]"] {
        first.write("c.yaml", mistake);
        let other = TestServer::new("s2");
        first.ok(&format!("backup {}", other.write("saved", ""))).await;
        others.push(other);
    }
    first.kill().await;
    for mut restored in others {
        restored.start(&format!("restore saved --yes {}", restored.flags())).await;
        assert_quota(&restored, "111000000").await;
    }
}

#[tokio::test]
async fn failed_start_with_a_local_value_keeps_the_setting_of_the_cluster() {
    let setting = "store-arg=auth-token=simple";
    let [first] = start_cluster(&format!("--store-only --{setting}")).await;
    let path = first.write("second.yaml", "");
    let mut second = join("s2", &first, &format!("--config={path}")).await;
    second.stop().await;
    let key = first.write("key", "no key");
    first.write(
        "second.yaml",
        &format!("store-arg: ['auth-token=jwt,priv-key={key},sign-method=RS256']"),
    );
    second.spawn("run");
    assert_ne!(second.wait_for_exit().await, Some(0));
    first.write("second.yaml", "");
    assert_shows(&second, "auth-token=simple").await;
}

#[tokio::test]
async fn replaced_copy_of_a_setting_does_not_return_when_the_local_line_is_deleted() {
    let [first] = start_cluster(&format!("--store-only --{QUOTA}=111000000")).await;
    let path = first.write("second.yaml", "");
    let mut second = join("s2", &first, &format!("--config={path}")).await;
    for text in ["store-arg: [quota-backend-bytes=222000000]", ""] {
        first.write("second.yaml", text);
        second.stop().await;
        second.start("run").await;
        wait_until("the saving", async || !second.read("cluster/server.json").contains("111000"))
            .await;
    }
    assert_quota(&second, "2147483648").await;
}

#[tokio::test]
async fn change_does_not_cancel_an_edit_on_another_server() {
    let [first] = start_cluster("--store-only").await;
    let path = first.write("second.yaml", "");
    let second = join("s2", &first, &format!("--config={path}")).await;
    first.write("second.yaml", "store-arg: [max-txn-ops=700]");
    for change in [&format!("{QUOTA}=222000000"), "store-arg=max-txn-ops=800"] {
        for flags in ["--set", "--recorded --set"] {
            first.fails(&format!("{APPLY} {flags} {change}"), "has been edited on s2").await;
        }
    }
    second.ok(APPLY).await;
    assert_shows(&first, "max-txn-ops=700").await;
}

#[tokio::test]
async fn change_does_not_cancel_an_edit_that_is_made_after_its_plan() {
    let files = TestServer::new("files");
    let path = files.write("first.yaml", "apiserver-arg: [shutdown-delay-duration=10s]");
    let [first, second] = start_cluster(&format!("--config={path}")).await;
    let change = format!("{APPLY} --set {QUOTA}=222000000");
    tokio::join!(first.fails(&change, "edited since the plan"), async {
        wait_until("a restart", async || second.folder().join("pki/trial.json").exists()).await;
        files.write("first.yaml", "store-arg: [max-txn-ops=700]");
    });
}

#[tokio::test]
async fn stop_takes_precedence_over_a_restart_with_new_settings() {
    let [mut server] = start_cluster("--apiserver-arg=shutdown-delay-duration=10s").await;
    let _change = server.command(&format!("{APPLY} --set {QUOTA}=222000000")).spawn();
    let trial = server.folder().join("pki/trial.json");
    wait_until("the restart begins", async || trial.exists()).await;
    server.stop().await;
    assert!(!trial.exists() && count_restarts(&server) == 0);
}

#[tokio::test]
async fn join_with_wait_outlasts_the_restart_of_a_server() {
    let [first, _second, mut third] = start_cluster("--store-only").await;
    let invitation = first.invite().await;
    third.stop().await;
    let mut fourth = TestServer::new("s4");
    fourth.spawn(&format!("{invitation} {} --wait=5m", fourth.flags()));
    wait_until("the reason", async || fourth.read("stderr").contains("endanger")).await;
    third.start("run").await;
    fourth.wait_until_ready().await;
}

/// Applies a change after a third server has got the settings, and before it is added. Returns
/// false if that server was added first, which can happen on a slow machine.
async fn change_during_join(change: &str, flags: &str) -> ([TestServer; 3], bool) {
    let [first, mut second] = start_cluster("--store-only").await;
    let invitation = first.invite().await;
    // After a restart, the store adds no member for five seconds.
    second.stop().await;
    second.start("run").await;
    let mut third = TestServer::new("s3");
    third.spawn(&format!("{invitation} {} --wait=5m {flags}", third.flags()));
    wait_until("the offer", async || third.folder().join("server.json").exists()).await;
    let process = third.process.as_ref().expect("it runs");
    process.signal(Signal::STOP);
    let (code, _) = first.run(change).await;
    process.signal(Signal::CONT);
    ([first, second, third], code == 0)
}

#[tokio::test]
async fn successful_change_also_reaches_a_server_whose_join_began_earlier() {
    let change = format!("{APPLY} --set {QUOTA}=222000000");
    let ([first, _second, mut third], is_changed) = change_during_join(&change, "").await;
    third.wait_until_ready().await;
    if !is_changed {
        first.ok(&change).await;
    }
    assert_quota(&third, "222000000").await;
}

#[tokio::test]
async fn join_keeps_nothing_if_it_cannot_use_settings_that_have_changed_meanwhile() {
    let change = format!("{APPLY} --set store-arg=election-timeout=900");
    for _ in 0..5 {
        let joined = change_during_join(&change, "--store-arg=heartbeat-interval=200").await;
        let ([first, _second, mut third], true) = joined else { continue };
        assert_ne!(third.wait_for_exit().await, Some(0));
        let log = third.read("stderr");
        assert!(log.contains("election-timeout") && log.contains("cluster remove s3"), "{log}");
        assert!(!third.folder().join("keyring.json").exists());
        assert_eq!(first.count_members().await, (2, 1));
        third.start(&format!("{} {}", first.invite().await, third.flags())).await;
        return assert_eq!(first.count_members().await, (3, 0));
    }
    panic!("the change never came before the join");
}
