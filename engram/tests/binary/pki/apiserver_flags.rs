//! Tests that the flags of kube-apiserver are known, and the flags for stores, serving
//! certificates and the shutdown.

use std::time::Instant;

use credentials::Certificate;
use rig::x509::{Issuer, cn};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::distributions::sections;
use crate::support::*;

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn every_flag_in_the_help_of_kube_apiserver_is_known() {
    let real = rig::peers_with(&["kube-apiserver"]).join("kube-apiserver");
    let help = command(&real, &["--help"]).output().await.expect("it runs").stdout;
    let help = String::from_utf8(help).expect("text");
    let mut args = vec!["apiserver"];
    for line in help.lines().filter(|line| line.starts_with("      --")) {
        // The declaration ends at two spaces. It has a type unless the flag is a switch.
        let declaration = line.trim_start().split("  ").next().expect("a first part");
        let words = match declaration.split_once(' ') {
            Some(("--version", _)) => vec!["--version=false"],
            Some((flag, _)) => vec![flag, "1"],
            // A switch that wrongly takes a value would leave the `1` over.
            None => vec![declaration, "-v", "1"],
        };
        args.extend(words);
    }
    assert!(args.len() > 300, "{help}");
    args.push("--made-up");
    let (_, _, error) = run(&args).await;
    assert!(error.contains("unknown flag: --made-up"), "{error}");
}

#[tokio::test]
async fn server_is_not_ready_but_keeps_serving_during_the_shutdown_delay() {
    let rig = Rig::start().await;
    let server = rig.apiserver("--shutdown-delay-duration=1h").await;
    assert_eq!(rig.admin().await.get("/readyz").await.0, 200);
    server.signal(Signal::TERM);
    let is_failing = async || rig.admin().await.get("/readyz").await.0 == 500;
    wait_until("the server is not ready", is_failing).await;
    for path in ["/healthz", "/livez", "/api/v1/namespaces"] {
        assert_eq!(rig.admin().await.get(path).await.0, 200, "{path}");
    }
}

#[tokio::test]
async fn server_exits_after_the_shutdown_delay() {
    let rig = Rig::start().await;
    let mut server = rig.apiserver("--shutdown-delay-duration=1s").await;
    let (status, took) = server.stop(Signal::TERM).await;
    assert!(status.success() && took.as_millis() >= 900, "{status} after {took:?}");
}

#[tokio::test]
async fn new_requests_get_429_until_the_running_requests_have_finished() {
    let rig = Rig::start().await;
    let mut server = rig.apiserver("--shutdown-send-retry-after").await;
    let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    let (mut slow, body) =
        (dial(rig.port, None, Some(&admin)).await, r#"{"metadata":{"name":"a"}}"#);
    let head = format!(
        "POST /api/v1/namespaces HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\n\
         Expect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    slow.write_all(head.as_bytes()).await.expect("sent");
    slow.read_u8().await.expect("the server waits for the body");
    server.signal(Signal::TERM);
    let is_rejected = async || rig.admin().await.get("/api").await.0 == 429;
    wait_until("new requests get 429", is_rejected).await;
    assert_eq!(rig.admin().await.get("/livez").await.0, 200);
    slow.write_all(body.as_bytes()).await.expect("sent");
    let mut response = String::new();
    slow.read_to_string(&mut response).await.expect("a response");
    assert!(response.contains("201 Created"), "{response}");
    assert!(server.child.wait().await.expect("it exits").success());
}

#[tokio::test]
async fn watches_end_gradually_within_the_grace_period() {
    let rig = Rig::start().await;
    let server = rig.apiserver("--shutdown-watch-termination-grace-period=1h").await;
    let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    let mut watches = Vec::new();
    for _ in 0..=100 {
        let mut watch = dial(rig.port, None, Some(&admin)).await;
        watch
            .write_all(b"GET /api/v1/pods?watch=1 HTTP/1.1\r\nHost: a\r\n\r\n")
            .await
            .expect("sent");
        watch.read_u8().await.expect("a response");
        watches.push(watch);
    }
    let began = Instant::now();
    server.signal(Signal::TERM);
    for mut watch in watches {
        watch.read_to_end(&mut Vec::new()).await.expect("a clean end");
    }
    assert!(began.elapsed().as_millis() >= 500, "{:?}", began.elapsed());
}

#[tokio::test]
async fn hidden_flags_empty_values_and_other_spellings_are_accepted() {
    let rig = Rig::start().await;
    let flags = "--kubelet-port=1 --kubelet-read-only-port=0 --default-watch-cache-size=0 -v2 \
                 --audit-webhook-batch-initial-backoff=1s --token-auth-file= --client-ca-file= \
                 --advertise_port=443 --advertise-address=192.0.2.1";
    let _server = rig.apiserver(flags).await;
    let (mut api, path) = (rig.admin().await, "/api/v1/namespaces/default/endpoints/kubernetes");
    let port = async || api.get(path).await.1["subsets"][0]["ports"][0]["port"].as_u64();
    assert_eq!(eventually("the endpoint is published", port).await, 443);
}

#[tokio::test]
async fn server_with_an_advertised_address_restarts_on_a_full_store() {
    let mut rig = Rig::start().await;
    let flags = "--advertise-address=192.0.2.1";
    rig.apiserver(flags).await.stop(Signal::TERM).await;
    rig.store.stop(Signal::TERM).await;
    let full = format!("--min-free-disk-bytes={}", 1_u64 << 60);
    rig.store = start_member(&rig.path("store"), rig.store.port, &full).await;
    let _server = rig.apiserver(flags).await;
    assert_eq!(rig.admin().await.get("/readyz").await.0, 200);
}

#[tokio::test]
async fn server_name_selects_the_serving_certificate() {
    let (rig, ca) = (Rig::start().await, Issuer::new("ca"));
    for (file, name) in [("a", "default"), ("b", "*.example"), ("c", "c.example"), ("d", "named")] {
        rig.write_pair(file, &ca.issue(&[cn(name)]));
    }
    let flags = "--tls-cert-file=a.crt --tls-private-key-file=a.key --tls-sni-cert-key=b.crt,b.key \
                 --tls-sni-cert-key=c.crt,c.key --tls-sni-cert-key=d.crt,d.key:d.test,c.example";
    let _server = rig.apiserver(flags).await;
    for (name, expected) in [
        ("127.0.0.1", "default"),
        ("a.b.example", "default"),
        ("b.example", "*.example"),
        ("c.example", "named"),
        ("d.test", "named"),
    ] {
        let stream = connect_tls(client_config(None, None), name, rig.port).await.expect(name);
        let chain = stream.get_ref().1.peer_certificates().expect("a chain");
        assert_eq!(Certificate::from_der(&chain[0]).expect(name).subject.common_name(), expected);
    }
}

#[tokio::test]
async fn overridden_resources_are_stored_encrypted_and_compacted_in_their_own_store() {
    let (rig, mut other) = tokio::join!(Rig::start(), Rig::start());
    sections().for_each(|(name, text)| rig.write(name, text));
    let url = format!("http://127.0.0.1:{}", other.store.port);
    let flags = format!(
        "--etcd-servers-overrides=/events#{url},/secrets#{url} --etcd-compaction-interval=1s \
         --encryption-provider-config=encryption.yaml"
    );
    let _server = rig.apiserver(&flags).await;
    let mut api = rig.admin().await;
    let object = json!({"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}});
    let get = async |store: &Rig, key: &str, flag: &str| {
        let endpoint = format!("--endpoints=127.0.0.1:{}", store.store.port);
        let (_, output, error) = run(&["ctl", &endpoint, "get", key, flag]).await;
        output + &error
    };
    for (resource, stored) in [("events", "involvedObject"), ("secrets", "k8s:enc:secretbox")] {
        let create = format!("POST /api/v1/namespaces/default/{resource}");
        assert_eq!(api.send(&create, &[], &object).await.0, 201);
        let key = format!("/registry/{resource}/default/a");
        assert!(get(&other, &key, "--prefix").await.contains(stored));
        assert!(!get(&rig, &key, "--prefix").await.contains(stored));
    }
    for store in [&rig, &other] {
        let is_compacted = async || get(store, "a", "--rev=1").await.find("compacted");
        eventually("the store is compacted", is_compacted).await;
    }
    for path in ["/api/v1/secrets", "/apis/events.k8s.io/v1/events"] {
        assert_eq!(api.get(path).await.1["items"][0]["metadata"]["name"], "a", "{path}");
    }
    other.store.stop(Signal::KILL).await;
    let is_failing = async || api.get("/readyz").await.0 == 500;
    wait_until("the server is not ready", is_failing).await;
    assert_eq!(api.get("/api/v1/namespaces").await.0, 200);
}
