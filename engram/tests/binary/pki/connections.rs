//! Tests clients that disconnect, time out or exceed the connection limit, and disabled APIs.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::support::*;

const SERVICES: &str = "/api/v1/namespaces/default/services";

async fn start_with_audit(rig: &Rig) -> Server {
    let rules =
        "[{level: Metadata, verbs: [create]}, {level: Metadata, nonResourceURLs: [/version]}]";
    let policy = format!(
        "{{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
         rules: {rules}}}"
    );
    rig.write("policy", &format!("---\n{policy}"));
    rig.apiserver("--audit-policy-file=policy --audit-log-path=audit.log").await
}

fn audit_events(rig: &Rig) -> Vec<Value> {
    let log = std::fs::read_to_string(rig.path("audit.log")).unwrap_or_default();
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn service(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}})
}

/// Returns the strings at a JSON pointer in all objects of a list, except for the `kubernetes`
/// Service.
async fn list(client: &mut Client, path: &str, pointer: &str) -> BTreeSet<String> {
    let (_, list) = client.get(path).await;
    let texts = list["items"].as_array().expect("a list").iter();
    let texts = texts.filter_map(|it| it.pointer(pointer)?.as_str());
    texts.filter(|name| *name != "kubernetes").map(str::to_owned).collect()
}

#[tokio::test]
async fn writes_of_disconnected_clients_are_all_or_nothing_and_audited() {
    let rig = Rig::start().await;
    let mut server = start_with_audit(&rig).await;
    let (_, user) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    let mut admin = rig.admin().await;
    // Each client waits longer before it disconnects, until some of the writes take effect.
    let mut round = 0;
    while list(&mut admin, SERVICES, "/metadata/name").await.len() < 8 {
        round += 1;
        let body = service(&format!("s{round}")).to_string();
        let head = format!("POST {SERVICES} HTTP/1.1\r\nhost: x\r\ncontent-length: {}", body.len());
        let mut stream = dial(rig.port, None, Some(&user)).await;
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.expect("sent");
        stream.flush().await.expect("sent");
        pause(Duration::from_micros(round * round * 20)).await;
    }
    // A stopping server first finishes these writes and their audit events.
    assert!(server.stop(Signal::TERM).await.0.success());
    let _server = rig.apiserver("").await;
    let mut admin = rig.admin().await;
    let stored = list(&mut admin, SERVICES, "/metadata/name").await;
    let events = audit_events(&rig);
    let created = events.iter().filter(|event| event["responseStatus"]["code"] == 201);
    let audited = created.filter_map(|event| event["objectRef"]["name"].as_str());
    assert_eq!(audited.map(str::to_owned).collect::<BTreeSet<_>>(), stored);
    let addresses = "/apis/networking.k8s.io/v1/ipaddresses";
    assert_eq!(list(&mut admin, addresses, "/spec/parentRef/name").await, stored);
}

#[tokio::test]
async fn a_write_that_times_out_in_the_store_is_finished_and_audited() {
    let rig = Rig::start().await;
    let _server = start_with_audit(&rig).await;
    let mut admin = rig.admin().await;
    let line = "POST /api/v1/namespaces?timeout=1s";
    rig.store.signal(Signal::STOP);
    wait_until("the store stops", async || rig.store.read_proc("status").contains("(stopped)"))
        .await;
    let (code, _) = admin.send(line, &[], &json!({"metadata": {"name": "late"}})).await;
    rig.store.signal(Signal::CONT);
    assert_eq!(code, 504);
    let find = async || audit_events(&rig).into_iter().find(|it| it["objectRef"]["name"] == "late");
    let event = eventually("the write is audited", find).await;
    // On a very slow machine the request may time out before it reaches the store.
    let is_stored = admin.get("/api/v1/namespaces/late").await.0 == 200;
    assert_eq!(event["responseStatus"]["code"], if is_stored { 201 } else { 504 });
}

#[tokio::test]
async fn an_escaped_path_is_audited_and_long_headers_are_cut() {
    let rig = Rig::start().await;
    let _server = start_with_audit(&rig).await;
    let agent = [("user-agent", "józef".as_bytes())];
    assert_eq!(rig.admin().await.send("GET /%76ersion", &agent, &Value::Null).await.0, 200);
    let find = async || audit_events(&rig).into_iter().find(|it| it["requestURI"] == "/%76ersion");
    assert_eq!(eventually("the request is audited", find).await["userAgent"], "józef");

    let (long, proxies) =
        ("x".repeat(2000), Vec::from_iter((0..100).map(|it| format!("127.0.1.{it}"))));
    let forwarded = proxies.join(", ");
    let headers = [("user-agent", &long), ("audit-id", &long), ("x-forwarded-for", &forwarded)];
    let headers = headers.map(|(name, value)| (name, value.as_bytes()));
    assert_eq!(rig.admin().await.send("GET /version?long", &headers, &Value::Null).await.0, 200);
    let find =
        async || audit_events(&rig).into_iter().find(|it| it["requestURI"] == "/version?long");
    let event = eventually("the request is audited", find).await;
    for field in ["userAgent", "auditID"] {
        assert_eq!(event[field], "x".repeat(1024) + "...TRUNCATED", "{field}");
    }
    // The last addresses are kept, because proxies append theirs to those that the client claims.
    let kept = [&proxies[100 - 64..], &["127.0.0.1".to_owned()]].concat();
    assert_eq!(event["sourceIPs"], json!(kept));
}

#[tokio::test]
async fn client_over_the_connection_limit_waits_for_a_connection_to_close() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("--max-connections=2").await;
    let (mut first, second) = (rig.admin().await, rig.admin().await);
    let third = tokio::spawn(Client::connect(rig.port, None, None));
    for _ in 0..50 {
        assert_eq!(first.get("/api/v1/namespaces").await.0, 200);
    }
    assert!(!third.is_finished());
    drop(second);
    let mut third = in_time("accepted", third).await.expect("TLS");
    assert_eq!(third.get("/version").await.0, 200);
}

#[tokio::test]
async fn default_connection_limit_allows_5000_nodes() {
    assert!(rig::raise_file_limit() >= 8192, "this test needs 8192 open files");
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    let mut nodes = Vec::new();
    for _ in 0..5000 {
        let connect = Client::connect(rig.port, None, None);
        nodes.push(in_time("accepted", connect).await);
    }
    assert_eq!(nodes.last_mut().expect("connected").get("/version").await.0, 200);
}

#[tokio::test]
async fn runtime_config_switches_apis_off() {
    let rig = Rig::start().await;
    let switches = "batch/v1=false,batch/v1/jobs=true,policy/v1=false,v1/podtemplates=false";
    let _server = rig.apiserver(&format!("--runtime-config={switches}")).await;
    let mut admin = rig.admin().await;
    let table = [
        ("/apis/batch/v1/jobs", 200),
        ("/apis/batch/v1/cronjobs", 404),
        ("/apis/batch/v1beta1/cronjobs", 404),
        ("/apis/policy/v1/poddisruptionbudgets", 404),
        ("/apis/policy/v1", 404),
        ("/openapi/v3/apis/policy/v1", 404),
        ("/api/v1/namespaces/default/podtemplates", 404),
        ("/api/v1/pods", 200),
    ];
    for (path, wanted) in table {
        assert_eq!(admin.get(path).await.0, wanted, "{path}");
    }
    assert!(!admin.get("/apis").await.1.to_string().contains("\"policy\""));
    assert!(!admin.get("/apis/batch/v1").await.1.to_string().contains("cronjobs"));
}
