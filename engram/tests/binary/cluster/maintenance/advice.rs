//! Tests the diagnosis, and runs its advice in a shell exactly as it is printed.

use controllers::joining::ClusterApi;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::super::rig::start_cluster;
use super::*;

/// Returns a shell command for an operator who has set no variable for the cluster.
fn shell(server: &TestServer, line: &str) -> Command {
    let mut shell = command("/bin/sh".as_ref(), &["-c", line]);
    let folder = engram().parent().expect("a folder").display();
    shell.env("PATH", format!("{folder}:/usr/bin:/bin")).current_dir(server.home.path());
    shell
}

/// Waits until `status` prints a command with this word, and returns it with its line breaks.
async fn find_command(server: &TestServer, word: &str) -> String {
    let status = format!("engram cluster status --data-dir {}", server.folder().display());
    let mut found = None;
    wait_until(&format!("advice with {word}"), async || {
        let (_, text) = run_combined(&mut shell(server, &status)).await;
        let mut commands = text.split('`').skip(1).step_by(2);
        found = commands.find(|it| it.split_whitespace().any(|it| it == word)).map(str::to_owned);
        found.is_some()
    })
    .await;
    found.expect("found")
}

/// Runs the advice in a terminal, and confirms its plan.
async fn follow(server: &TestServer, word: &str) {
    let advice = find_command(server, word).await;
    let mut terminal = shell(server, r#"echo y | script -qec "$ADVICE" /dev/null"#);
    let (code, text) = run_combined(terminal.env("ADVICE", &advice)).await;
    assert_eq!(code, 0, "{advice}:\n{text}");
}

#[tokio::test]
async fn advice_for_a_stopped_server_a_dead_server_and_a_lost_quorum_works_as_printed() {
    let [first, mut second, mut third] = start_store().await;
    second.kill().await;
    let mut start = shell(&second, &format!("exec {}", find_command(&second, "run").await));
    let child = start.stderr(std::process::Stdio::null()).spawn().expect("it starts");
    second.process = Some(Server { child, port: second.port + 1 });
    wait_for_status(&first, 0, 3).await;
    let save = "engram ctl --local=cluster snapshot save saved";
    assert_eq!(run_combined(&mut shell(&first, save)).await.0, 0);
    third.kill().await;
    assert_status_shows(&first, &["Start it, or repair the network to it"]).await;
    follow(&first, "remove").await;
    wait_for_status(&first, 0, 2).await;
    second.kill().await;
    find_command(&first, "recover").await;
    assert_status_shows(&first, &["If they run, repair the network to them"]).await;
    follow(&first, "recover").await;
    wait_for_status(&first, 0, 1).await;
}

#[tokio::test]
async fn advice_for_another_server_names_the_folder_of_that_server() {
    let [first] = start_store().await;
    let mut second = TestServer::new("s2");
    let path = second.write("c.yaml", "");
    second.start(&format!("{} {} --config={path}", first.invite().await, second.flags())).await;
    second.write("c.yaml", "store-arg: [max-txn-ops=700]");
    follow(&first, "apply").await;
    assert!(first.ok("settings").await.contains("max-txn-ops=700"));
}

#[tokio::test]
async fn status_reports_a_node_that_has_rejected_a_corefile() {
    let [server] = start_cluster("").await;
    let kubeconfig = server.folder().join("pki/admin.kubeconfig");
    let api = ClusterApi::open(&kubeconfig, None).await.expect("a kubeconfig");
    let node = serde_json::json!({"metadata": {"name": "w"}});
    api.create("/api/v1/nodes", &node).await.expect("created");
    for (name, reason) in [("w", "ProgramEnded"), ("unknown", "CorefileRejected")] {
        api.warn(name, reason, "text").await.expect("created");
    }
    assert!(!server.advice().await.contains("Corefile"));
    api.warn("w", "CorefileRejected", "text").await.expect("created");
    assert!(server.advice().await.contains("w has recently rejected the Corefile"));
}

#[tokio::test]
async fn advice_for_disabled_authentication_and_a_full_store_works_as_printed() {
    let [server] = start_cluster("--store-arg=quota-backend-bytes=2000000").await;
    server.ctl("auth disable").await;
    assert_status_shows(&server, &["degraded", "engram ctl --local auth enable"]).await;
    follow(&server, "auth").await;
    wait_for_status(&server, 0, 1).await;
    assert!(!server.read("stderr").contains("rejected connection on peer"));
    let put = format!("put key {}", "x".repeat(100_000));
    for _ in 0..20 {
        server.ctl_as("store-admin.pem", &put).await;
    }
    wait_for_status(&server, 3, 0).await;
    let (_, text) = run_combined(&mut shell(&server, "engram ctl --local=cluster put a b")).await;
    assert!(text.contains("engram ctl --local='cluster' alarm disarm"), "{text}");
    follow(&server, "apply").await;
    follow(&server, "disarm").await;
    wait_for_status(&server, 0, 1).await;
    server.ctl(&put).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn status_doctor_and_console_all_report_a_kubelet_that_cannot_be_reached() {
    let [server] = start_cluster("--controllers-arg=node-monitor-grace-period=1h").await;
    let port = free_ports();
    let node = serde_json::json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "w"},
    "status": {
        "conditions": [{"type": "Ready", "status": "True"}],
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port + 100}},
    }});
    server.kubectl().ok(&format!("create -f {}", server.write("w.json", &node.to_string()))).await;
    let finding = "s1 cannot reach the kubelet of w";
    assert!(server.advice().await.contains(finding));
    let (code, text) = run_combined(&mut shell(&server, "engram ctl --local=cluster doctor")).await;
    assert!(code != 0 && text.contains(finding) && text.contains("alarms"), "{text}");

    let line = format!("exec engram ctl --local=cluster console --port={port}");
    let mut console = shell(&server, &line)
        .env("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{}", port + 100))
        .spawn()
        .expect("it starts");
    let mut lines = BufReader::new(console.stdout.take().expect("piped")).lines();
    let url = lines.next_line().await.expect("text").expect("a URL");
    let request = format!(
        "POST /{}/v3/engram/overview HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
        url.split('/').nth(3).expect("a secret")
    );
    wait_until(finding, async || exchange(connect(port).await, &request).await.contains(finding))
        .await;
}

#[tokio::test]
async fn bundle_has_all_sections_but_no_secret_or_stored_value() {
    let mut server = TestServer::new("s1");
    let flags = format!(
        "--apiserver-arg=token-auth-file={} --store-arg=log-outputs={} \
         --store-arg=discovery-password=HIDDEN-password",
        server.write("tokens.csv", "HIDDEN-token,ann,1"),
        server.write("log", "{\"level\":\"warn\",\"msg\":\"earlier\",\"error\":\"HIDDEN\"}\n"),
    );
    server.start(&format!("init {} {flags}", server.flags())).await;
    server.ctl("put HIDDEN-key HIDDEN-value").await;
    let manifest = "{apiVersion: v1, kind: Secret, metadata: {name: a, labels: {a: HIDDEN label}}}";
    std::fs::create_dir_all(server.folder().join("manifests")).expect("created");
    server.write("cluster/manifests/a.yaml", &format!("---\n{manifest}"));
    wait_until("the manifest", async || server.advice().await.contains("HIDDEN label")).await;
    let line = "engram ctl --local=cluster doctor --bundle";
    run_combined(&mut shell(&server, &format!("{line} running"))).await;
    let bundle = server.read("running");
    for text in [
        "\"version\"",
        "token-auth-file",
        "\"manifests\"",
        "etcd_server_has_leader",
        "apiserver_request_total",
        "ready to serve",
    ] {
        assert!(bundle.contains(text), "no {text}");
    }
    assert_eq!(bundle.lines().find(|it| it.contains("HIDDEN") || it.contains("PRIVATE")), None);
    server.kill().await;
    let (_, text) =
        run_combined(&mut shell(&server, &format!("{line} stopped; {line} running"))).await;
    assert!(
        text.contains("exists already") && server.read("stopped").contains("is down"),
        "{text}"
    );
}

#[tokio::test]
async fn bundle_has_no_secret_from_a_mistyped_flag() {
    let mut server = TestServer::new("s1");
    let path = server.write("c.yaml", "");
    server.start(&format!("init --store-only --config={path} {}", server.flags())).await;
    let mistakes = [
        "discovery-password HIDDEN",
        "discovery-password, HIDDEN",
        "discovery-password=, HIDDEN",
        "discovery-password:HIDDEN",
        "--log-level=info --discovery-password=HIDDEN",
        "log-level=info discovery-password=HIDDEN",
        "discovery-pasword=HIDDEN",
    ];
    for (number, mistake) in mistakes.into_iter().enumerate() {
        server.write("c.yaml", &format!("store-arg: [{mistake}]"));
        let line = format!("engram ctl --local=cluster doctor --bundle report{number}");
        let (_, text) = run_combined(&mut shell(&server, &line)).await;
        let cause = if mistake.contains("pasword") { "pasword" } else { "the form --flag=value" };
        assert!(text.contains(cause) && !text.contains("HIDDEN"), "{mistake}: {text}");
        let bundle = server.read(&format!("report{number}"));
        assert!(bundle.contains("startup") && !bundle.contains("HIDDEN"), "{mistake}");
    }
}

#[tokio::test]
async fn status_and_bundle_have_no_secret_from_an_ignored_or_divided_entry() {
    let mut server = TestServer::new("s1");
    let path = server.write("c.yaml", "");
    let flags = format!("--config={path} --controllers-arg=v=2 {}", server.flags());
    server.start(&format!("init {flags}")).await;
    server.write(
        "c.yaml",
        "controllers-arg: [pasword=HIDDEN]\nstore-arg: [discovery-password=HIDDEN==]",
    );
    let advice = server.advice().await;
    assert!(advice.contains("ignores controllers-arg") && !advice.contains("HIDDEN"), "{advice}");
    // YAML divides this password at its comma.
    for entry in ["discovery-password=abc,HIDDEN", "follow-user=root:abc,HIDDEN=,v"] {
        server.write("c.yaml", &format!("store-arg: [{entry}]"));
        let doctor = "rm -f report; engram doctor --local=cluster --bundle report";
        let (_, doctor) = run_combined(&mut shell(&server, doctor)).await;
        for text in [doctor, server.advice().await, server.run("settings").await.1] {
            assert!(text.contains("has a comma") && !text.contains("HIDDEN"), "{text}");
        }
        let bundle = server.read("report");
        assert!(bundle.contains("startup") && !bundle.contains("HIDDEN"));
    }
    server.write("c.yaml", "store-arg: [discovery-password=abc,max-txn-ops=700]");
    assert!(server.ok("settings").await.contains("max-txn-ops=700"));
}

#[tokio::test]
async fn bundle_has_no_secret_from_an_endpoint_or_from_the_query_of_a_url() {
    let address = format!("127.0.0.1:{}", free_ports());
    let flag = format!("--store-arg=distributed-tracing-address={address}/a?key=HIDDEN");
    let [server] = start_cluster(&format!("--store-only {flag}")).await;
    run_combined(&mut shell(&server, "engram doctor --local=cluster --bundle report")).await;
    let bundle = server.read("report");
    assert!(bundle.contains(&format!("{address}/a?")) && !bundle.contains("HIDDEN"));
    let line = format!("engram doctor --endpoints http://root:HIDDEN@{address} --bundle other");
    let (_, text) = run_combined(&mut shell(&server, &line)).await;
    assert!(text.contains("use --user") && server.read("other").is_empty(), "{text}");
}

#[tokio::test]
async fn doctor_confirms_a_working_backup_and_reports_a_broken_one_as_a_backup() {
    let doctor = async |server: &TestServer, start: &str, text: &str| {
        wait_until(start, async || {
            let line = "engram doctor --local=cluster -o simple";
            let (_, all) = run_combined(&mut shell(server, line)).await;
            assert!(!all.contains("\tstartup\t"), "{all}");
            all.lines().any(|line| line.starts_with(start) && line.contains(text))
        })
        .await;
    };
    let [server] = start_cluster("--store-only").await;
    doctor(&server, "ok\tbackup", "only on the members' own disks").await;
    let archive = server.folder().join("archive");
    std::fs::rename(&archive, archive.with_file_name("moved")).unwrap();
    std::fs::write(&archive, "").unwrap();
    server.ctl("put a 1").await;
    doctor(&server, "bad\tbackup", "The backup of s1 lacks the last").await;
    assert!(wait_for_status(&server, 3, 1).await["upgrade_next"].is_null());
}

#[tokio::test]
async fn advice_in_an_error_works_as_printed_with_another_folder() {
    let [server] = start_cluster("--store-only").await;
    let recover = format!("engram cluster recover --yes --data-dir {}", server.folder().display());
    let (_, text) = run_combined(&mut shell(&server, &recover)).await;
    let advice = text.split('`').nth(1).expect("a command");
    let (_, status) = run_combined(&mut shell(&server, advice)).await;
    assert!(advice.contains("status") && status.contains("s1"), "{advice}: {status}");
}
