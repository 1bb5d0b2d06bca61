//! Tests the requests that the API server sends to a kubelet, their authorization, and the cost of
//! long streams.

use std::sync::atomic::Ordering::SeqCst;

use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::cluster::{MIB, MockCluster, PODS, SPDY, format_response};
use super::mock::repeated;
use crate::support::*;

const LOOPBACK: &[&str; 1] = &["127.0.0.1"];

#[tokio::test]
async fn log_requests_reach_the_kubelet_or_fail_with_a_clear_error() {
    let cluster = MockCluster::start(LOOPBACK).await;
    cluster
        .create(PODS, "new", json!({"spec": {"containers": [{"name": "c", "image": "i"}]}}))
        .await;
    for (path, wanted) in [
        (
            "p/log?container=c&follow=1&tailLines=0&other=1",
            "200 GET /containerLogs/default/p/c?follow=true&tailLines=0\n",
        ),
        ("p/log?container=c&sinceTime=2026-01-02T03:04:05Z", "sinceTime=2026-01-02T03%3A04%3A05Z"),
        ("p/log", "400 a container name must be specified for pod p, choose one of: [c waiting"),
        ("p/log?container=../x", "400 container ../x is not valid for pod p"),
        ("p/log?tailLines=x", "400 strconv.ParseInt"),
        ("p/log?limitBytes=0", "422 PodLogOptions \"p\" is invalid: limitBytes: Invalid value: 0"),
        ("p/log?container=waiting", "400 it is waiting to start"),
        ("p/log?container=moved", "the kubelet returned 302"),
        ("p/exec?container=c", "400 Upgrade request required"),
        ("p/portforward?ports=70000", "400 invalid port \"70000\""),
        ("new/log", "204 "),
        ("new/attach", "400 pod new does not have a host assigned"),
        ("none/log", "404 pods \"none\" not found"),
    ] {
        cluster.wait_for_response(&format!("{PODS}/{path}"), &[], wanted).await;
    }
    let (log, port) = (format!("{PODS}/p/log?container=c"), cluster.kubelet.port);
    let mute = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    for (host, port, wanted) in [
        ("127.0.0.1", mute.local_addr().expect("an address").port(), "i/o timeout"),
        (format!("127.0.0.1:{port}/run?").as_str(), port, "500 the node has the invalid address"),
        ("localhost", port, "tls: failed to verify certificate"),
    ] {
        cluster.move_node(host, port).await;
        cluster.wait_for_response(&log, &[], wanted).await;
    }
    cluster
        .wait_for_response(&format!("{log}&insecureSkipTLSVerifyBackend=true"), &[], "200 GET")
        .await;
}

#[tokio::test]
#[ignore = "needs ipv6"]
async fn log_requests_reach_a_kubelet_at_an_ipv6_address() {
    let cluster = MockCluster::start(&["::1"]).await;
    cluster.wait_for_response(&format!("{PODS}/p/log?container=c"), &[], "200 GET").await;
}

#[tokio::test]
async fn exec_needs_create_permission_passes_admission_and_is_audited_until_it_ends() {
    let cluster = MockCluster::start(LOOPBACK).await;
    let exec = format!("{PODS}/p/exec?container=c&command=ls&command=a%26b&stdin=true&error=1");
    let mut lines = BufReader::new(cluster.upgraded(&exec, SPDY).await).lines();
    lines.get_mut().write_all(b"typed\n").await.expect("sent");
    let mut line = async || lines.next_line().await.expect("read").expect("a line");
    assert_eq!(line().await, "GET /exec/default/p/c?command=ls&command=a%26b&input=1");
    assert!(!line().await.contains("Bearer"));
    assert_eq!(line().await, "typed");
    let is_audited = |stage: &str| {
        let log = std::fs::read_to_string(cluster.rig.path("audit.log")).expect("a log");
        log.lines().any(|line| line.contains(stage) && line.contains("\"code\":101"))
    };
    assert!(is_audited("ResponseStarted") && !is_audited("ResponseComplete"));
    drop(lines);
    wait_until("the end is audited", async || is_audited("ResponseComplete")).await;

    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = json!({"rules": [{"apiGroups": [""], "resources": ["*"], "verbs": ["get"]}]});
    cluster.create(&format!("{rbac}/clusterroles"), "reader", role).await;
    let binding = json!({
        "roleRef": {"kind": "ClusterRole", "name": "reader"},
        "subjects": [{"kind": "User", "name": "joe"}],
    });
    cluster.create(&format!("{rbac}/clusterrolebindings"), "reader", binding).await;
    let joe = [SPDY, &[("authorization", "Bearer joe")]].concat();
    for name in ["exec", "attach", "portforward"] {
        let wanted = format!("User \"joe\" cannot create resource \"pods/{name}\"");
        cluster.wait_for_response(&format!("{PODS}/p/{name}?container=c"), &joe, &wanted).await;
    }

    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic";
    let policy = json!({"spec": {
        "matchConstraints": {"resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"],
            "resources": ["pods/exec"], "operations": ["CONNECT"],
        }]},
        "validations": [{"expression": "object.command[0] != 'ls'", "message": "no listing"}],
    }});
    cluster.create(&format!("{policies}ies"), "ls", policy).await;
    let binding = json!({"spec": {"policyName": "ls", "validationActions": ["Deny"]}});
    cluster.create(&format!("{policies}ybindings"), "ls", binding).await;
    cluster.wait_for_response(&exec, SPDY, "no listing").await;
    cluster.upgraded(&exec.replace("=ls", "=id"), SPDY).await;
    let moved = format!("{PODS}/p/attach?container=moved");
    cluster.wait_for_response(&moved, SPDY, "invalid upgrade response: status code 302").await;
}

#[tokio::test]
async fn large_streams_slow_readers_and_dropped_connections_use_bounded_memory() {
    let mut cluster = MockCluster::start(LOOPBACK).await;
    let log = |container: &str| format!("{PODS}/p/log?container={container}&timeout=1ms");
    assert!(cluster.get(&log("broken"), &[]).await.collect().await.is_err());
    let before = cluster.api.peak_memory_mib();
    let unread = (
        cluster.get(&log("endless"), &[]).await,
        cluster.get(&log("silent"), &[]).await,
        cluster.websocket(&log("endless"), "binary.k8s.io").await,
        cluster.upgraded(&format!("{PODS}/p/attach?container=endless"), SPDY).await,
    );
    wait_until("the kubelet must wait", async || {
        pause(std::time::Duration::from_millis(200)).await;
        cluster.kubelet.sent.swap(0, SeqCst) == 0
    })
    .await;
    cluster
        .wait_for_response("/metrics", &[], "apiserver_longrunning_requests{verb=\"CONNECT\"} 4")
        .await;
    drop(unread);
    wait_until("the kubelet's connections end", async || cluster.kubelet.open() == 0).await;
    cluster
        .wait_for_response("/metrics", &[], "apiserver_longrunning_requests{verb=\"CONNECT\"} 0")
        .await;

    let (mut endless, mut count) = (cluster.get(&log("endless"), &[]).await, 0);
    while count < 1024 * MIB {
        let frame = endless.frame().await.expect("it goes on").expect("it is not broken");
        count += frame.into_data().expect("data").len();
    }
    let growth = cluster.api.peak_memory_mib().saturating_sub(before);
    assert!(growth < 48, "{growth} MiB");
    let (rest, (status, _)) = tokio::join!(endless.collect(), cluster.api.stop(Signal::TERM));
    assert!(rest.is_err() && status.success(), "a server that stops breaks the log off");
}

#[tokio::test]
async fn logs_and_watches_come_over_websocket() {
    let cluster = MockCluster::start(LOOPBACK).await;
    for (protocol, wanted) in
        [("binary.k8s.io", "GET /container"), ("base64.binary.k8s.io", "R0VU")]
    {
        let mut log = cluster.websocket(&format!("{PODS}/p/log?container=c"), protocol).await;
        let mut next = async || log.next().await.expect("a message").expect("valid");
        assert!(next().await.is_empty());
        assert!(next().await.into_data().starts_with(wanted.as_bytes()));
        assert!(next().await.is_close());
    }
    let mut watch = cluster.websocket(&format!("{PODS}?watch=true"), "any").await;
    for (event, label) in [("ADDED", "a"), ("MODIFIED", "b")] {
        let message = in_time("a response", watch.next()).await;
        let message = message.expect("an event").expect("valid");
        assert!(message.is_text());
        let message: serde_json::Value =
            serde_json::from_slice(&message.into_data()).expect("JSON");
        assert!(
            message["type"] == event && message["object"]["metadata"]["name"] == "p",
            "{message}"
        );
        cluster
            .write("PATCH", &format!("{PODS}/p"), json!({"metadata": {"labels": {label: ""}}}))
            .await;
    }
    drop(watch);
    cluster
        .wait_for_response("/metrics", &[], "apiserver_longrunning_requests{verb=\"WATCH\"} 0")
        .await;
}

#[tokio::test]
async fn an_extension_server_gets_bodies_of_any_size_and_upgraded_connections() {
    let cluster = MockCluster::start(LOOPBACK).await;
    let service = json!({"spec": {"type": "ExternalName", "externalName": "localhost"}});
    cluster.create("/api/v1/namespaces/default/services", "s", service).await;
    let registration = json!({"spec": {
        "group": "a.test", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
        "service": {"namespace": "default", "name": "s", "port": cluster.kubelet.port},
        "insecureSkipTLSVerify": true,
    }});
    cluster.create("/apis/apiregistration.k8s.io/v1/apiservices", "v1.a.test", registration).await;
    let path = "/apis/a.test/v1/disks/d/content";
    cluster.wait_for_response(path, &[], "200 GET").await;
    let before = cluster.api.peak_memory_mib();
    let response =
        format_response(cluster.send("PUT", path, &[], repeated(vec![0; MIB], 128)).await).await;
    assert!(response.ends_with("\n134217728 bytes"), "{response}");
    assert!(cluster.api.peak_memory_mib() < before + 48);
    let mut lines = BufReader::new(cluster.upgraded(path, SPDY).await).lines();
    assert_eq!(lines.next_line().await.expect("read"), Some(format!("GET {path}")));
}
