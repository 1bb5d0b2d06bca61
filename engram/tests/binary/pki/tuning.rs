//! Tests the flags and metrics with which operators tune and watch a production API server.

use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::support::*;

const DEFAULT: &str = "/api/v1/namespaces/default";

async fn create(client: &mut Client, path: &str, object: Value) -> Value {
    let (code, created) = client.send(&format!("POST {path}"), &[], &object).await;
    assert_eq!(code, 201, "{created}");
    created
}

#[tokio::test]
async fn flags_for_tolerations_events_and_endpoints_take_effect() {
    let rig = Rig::start().await;
    let flags = "--default-not-ready-toleration-seconds=30 --event-ttl=1s \
                 --default-unreachable-toleration-seconds=0 --endpoint-reconciler-type=none \
                 --advertise-address=192.0.2.1 --disable-admission-plugins=ServiceAccount";
    let _server = rig.apiserver(flags).await;
    let mut admin = rig.admin().await;
    assert_eq!(admin.get(&format!("{DEFAULT}/endpoints/kubernetes")).await.0, 404);
    let spec = json!({"containers": [{"name": "a", "image": "a"}]});
    let pod = json!({"metadata": {"name": "a"}, "spec": spec});
    let pod = create(&mut admin, &format!("{DEFAULT}/pods"), pod).await;
    assert_eq!([0, 1].map(|at| &pod["spec"]["tolerations"][at]["tolerationSeconds"]), [30, 0]);
    create(&mut admin, &format!("{DEFAULT}/events"), json!({"metadata": {"name": "a"}})).await;
    wait_until("the event expires", async || {
        admin.get(&format!("{DEFAULT}/events/a")).await.0 == 404
    })
    .await;
    assert_eq!(admin.get(&format!("{DEFAULT}/pods/a")).await.0, 200);
}

#[tokio::test]
async fn request_timeout_ends_a_request_that_wants_more_time() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("--request-timeout=200ms").await;
    let mut stream = dial(rig.port, None, Some(&read_kubeconfig(&rig.kubeconfig()).1)).await;
    let head =
        "POST /api/v1/namespaces?timeout=1h HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("sent");
    let half_of_default = std::time::Duration::from_secs(30);
    let response =
        tokio::time::timeout(half_of_default, rig::server::read_until(stream, "HTTP/1.1")).await;
    assert!(response.expect("a response").contains("504"));
}

#[tokio::test]
async fn goaway_chance_ends_a_busy_connection() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("--goaway-chance=0.02").await;
    let mut config = client_config(None, Some(&read_kubeconfig(&rig.kubeconfig()).1));
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TokioIo::new(connect_tls(config, "127.0.0.1", rig.port).await.expect("TLS"));
    let opened = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await;
    let (mut sender, connection) = opened.expect("HTTP/2");
    let connection = tokio::spawn(connection);
    // The connection survives so many requests once in 10^13 runs.
    for _ in 0..1500 {
        let request = hyper::Request::get("https://a/version").body(String::new());
        match sender.send_request(request.expect("valid")).await {
            Ok(response) => assert_eq!(response.status(), 200),
            Err(_) => return connection.await.expect("no panic").expect("a graceful end"),
        }
    }
    panic!("the connection is still open");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn metrics_count_objects_deprecated_apis_and_pod_security_decisions() {
    let rig = Rig::start().await;
    let (_server, kubectl) = rig.serve("--disable-admission-plugins=ServiceAccount").await;
    let prefix = "pod-security.kubernetes.io";
    let labels =
        format!("{prefix}/enforce=baseline {prefix}/audit=restricted {prefix}/audit-version=v1.99");
    kubectl.ok(&format!("label namespace default {labels}")).await;
    let privileged = "run b --image=a --privileged";
    // A list waits until the cache, which admission reads, has the labels.
    kubectl.ok("get namespaces").await;
    kubectl.ok("run a --image=a").await;
    assert_ne!(kubectl.run(privileged).await.0, 0);
    kubectl.ok("get endpoints,pods").await;
    let page = kubectl.ok("get --raw /metrics").await;
    for (parts, sum) in [
        (&["apiserver_resource_objects{", "\"namespaces\""][..], 4.0),
        (&["apiserver_storage_objects{", "\"priorityclasses.scheduling.k8s.io\""], 2.0),
        (&["apiserver_storage_objects{", "\"pods\""], 1.0),
        (&["apiserver_storage_objects{", " -1"], 0.0),
        (&["apiserver_requested_deprecated_apis{"], 1.0),
        (&["pod_security_evaluations_total{", "allow", "baseline", "enforce"], 1.0),
        (&["pod_security_evaluations_total{", "deny", "baseline"], 1.0),
        (&["pod_security_evaluations_total{", "deny", "audit", "future"], 2.0),
    ] {
        assert_eq!(sum_series(&page, parts), sum, "{parts:?}");
    }
}

#[tokio::test]
async fn created_custom_object_has_the_defaults_of_its_status() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    let mut admin = rig.admin().await;
    let phase = json!({"type": "string", "default": "New"});
    let status = json!({"type": "object", "default": {}, "properties": {"phase": phase}});
    let definition = json!({"metadata": {"name": "tabs.a.io"}, "spec": {
        "group": "a.io", "scope": "Cluster", "names": {"plural": "tabs", "kind": "Tab"},
        "versions": [{
            "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"status": status}}},
        }],
    }});
    create(&mut admin, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition).await;
    let tabs = "/apis/a.io/v1/tabs";
    wait_until("the kind is served", async || admin.get(tabs).await.0 == 200).await;
    let mut tab = json!({"apiVersion": "a.io/v1", "kind": "Tab", "metadata": {"name": "a"}});
    tab["status"] = json!({"phase": "Dropped"});
    let created = create(&mut admin, tabs, tab).await;
    assert_eq!(created["status"]["phase"], "New");
    assert_eq!(created, admin.get(&format!("{tabs}/a")).await.1);
}
