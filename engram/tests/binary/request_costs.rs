//! Tests that the cost of a request to the API server is linear in its size, and affects only its
//! sender.
//!
//! These tests measure the server's CPU time and memory, never wall-clock time.

mod shapes;

use std::path::Path;

use futures::FutureExt as _;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use kubernetes_harness::sides::TOKEN;
use kubernetes_harness::webhook_server::{Reply, WebhookIdentity, WebhookServer};
use rig::sockets::client_builder;
use rustls::ClientConfig;
use serde_json::{Value, json};

use self::shapes::{CONFIG_MAPS, JSON, PODS, Request, YAML, create, list, pod};
use crate::support::*;

/// An API server with two worker threads, and the users `ann` and `joe`.
struct MeasuredServer {
    api: Server,
    tls: ClientConfig,
    _rig: Rig,
}

struct HttpReply {
    code: u16,
    warning_bytes: usize,
    text: String,
}

impl MeasuredServer {
    async fn start() -> Self {
        let rig = Rig::start().await;
        // The test webhook uses `TOKEN` to call back into the API server.
        rig.write("tokens", &format!("ann,ann,1\njoe,joe,2\n{TOKEN},ann,1\n"));
        // On one processor, the server starts its smallest number of threads.
        let status = rig.store.read_proc("status");
        let (_, allowed) = status.split_once("Cpus_allowed_list:\t").expect("a list");
        let processor = allowed.split([',', '-', '\n']).next().expect("one processor");
        let flags = "--disable-admission-plugins=ServiceAccount --token-auth-file=tokens";
        let mut taskset = command(Path::new("taskset"), &["--cpu-list", processor]);
        taskset.arg(engram()).args(rig.apiserver_line(flags).split(' ')).current_dir(&rig.folder);
        let child = taskset.spawn().expect("taskset runs");
        let api = Server::once_logged(child, rig.port, "ready to serve").await;
        let roots = load_roots(&rig.cert_dir()["ca.crt"]);
        let tls = client_builder().with_root_certificates(roots).with_no_client_auth();
        Self { api, tls, _rig: rig }
    }

    async fn send(&self, user: &str, request: &Request) -> HttpReply {
        let socket = connect_tls(self.tls.clone(), "localhost", self.api.port).await;
        let socket = TokioIo::new(socket.expect("TLS"));
        let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
            .max_headers(1000)
            .handshake(socket)
            .await
            .expect("HTTP");
        tokio::spawn(connection);
        let is_watch = request.path.contains("watch=");
        let request = hyper::Request::builder()
            .method(request.method)
            .uri(&request.path)
            .header("host", "localhost")
            .header("authorization", format!("Bearer {user}"))
            .header("accept", request.accept)
            .header("content-type", request.media)
            .body(Full::new(Bytes::from(request.body.clone())));
        let response = sender.send_request(request.expect("a request")).await.expect("a response");
        let (head, body) = response.into_parts();
        let warning_bytes = head.headers.get_all("warning").iter().map(|it| it.len()).sum();
        let body =
            if is_watch { Bytes::new() } else { body.collect().await.expect("a body").to_bytes() };
        let text = String::from_utf8_lossy(&body).into();
        HttpReply { code: head.status.as_u16(), warning_bytes, text }
    }

    fn cpu_ms(&self) -> u64 {
        let stat = self.api.read_proc("stat");
        // proc(5): fields 14 and 15 are the user and system time, in hundredths of a second.
        let fields = stat.rsplit_once(") ").expect("a name").1.split(' ').skip(11).take(2);
        fields.map(|ticks| 10 * ticks.parse::<u64>().expect("a number")).sum()
    }

    /// Sends the requests of a test case, and returns the CPU time of the last request.
    async fn measure(&self, shape: &shapes::Shape, count: usize) -> u64 {
        let (name, mut requests) = (shape.name, (shape.requests)(count));
        let last = requests.pop().expect("one request");
        for request in &requests {
            // An earlier attempt may have created the object.
            let HttpReply { code, text, .. } = self.send("ann", request).await;
            assert!([200, 201, 409].contains(&code), "{name}: {code} {text:.500}");
        }
        let before_ms = self.cpu_ms();
        let response = tokio::time::timeout(TIMEOUT, self.send("ann", &last)).await;
        let HttpReply { code, warning_bytes, text } = response.expect(name);
        assert!(shape.codes.contains(&code), "{name}: {code} {text:.500}");
        assert!(warning_bytes < 6000, "{name}: {warning_bytes} bytes of warnings");
        assert!(text.len() < 8 << 20, "{name}: a response of {} bytes", text.len());
        self.cpu_ms() - before_ms
    }
}

#[tokio::test]
async fn cpu_time_grows_linearly_with_the_size_of_a_request() {
    let server = MeasuredServer::start().await;
    server.send("ann", &shapes::definition()).await;
    let widgets = Request::get(shapes::WIDGETS);
    wait_until("widgets are served", async || server.send("ann", &widgets).await.code == 200).await;
    let mut superlinear = Vec::new();
    let groups =
        [shapes::of_pods, shapes::of_other_kinds, shapes::of_definitions, shapes::of_changes];
    for shape in &Vec::from_iter(groups.into_iter().flat_map(|group| group())) {
        let mut times_ms = Vec::new();
        // Try three times, because the server's background work can distort a single measurement.
        while times_ms.len() < 3 {
            let small = server.measure(shape, shape.count).await;
            let large = server.measure(shape, 10 * shape.count).await;
            if large <= 25 * small + 300 {
                break;
            }
            times_ms.push((small, large));
        }
        if times_ms.len() == 3 {
            superlinear.push((shape.name, times_ms));
        }
    }
    assert!(superlinear.is_empty(), "CPU time in ms at 1x and 10x: {superlinear:?}");
}

#[tokio::test]
async fn a_body_cannot_multiply_into_hundreds_of_megabytes() {
    let anchors: String = (0..90).map(|at| format!("&a{at} [")).collect();
    let (text, closing) = ("x".repeat(1_000_000), "]".repeat(90));
    let anchors = format!("kind: ConfigMap\nt: &t {text}\nu: {anchors}*t,*t,*t,*t,*t{closing}\n");
    let wide = format!("{{\"x\":[{}1]}}", r#"{"":{"":{"":1}}},"#.repeat(180_000));
    let unknown: String = (0..100).map(|at| format!("\"{at}\":1,")).collect();
    let long_path = format!(
        r#"{{"spec":{{"versions":[{{"schema":{{"openAPIV3Schema":{{"properties":
            {{"{text}{text}{text}":{{{unknown}"x":1}}}}}}}}}}]}}}}"#
    );
    let definitions = shapes::definition().path + "?fieldValidation=Strict";
    let server = MeasuredServer::start().await;
    let before_mib = server.api.peak_memory_mib();
    for (request, reason) in [
        (Request::new("POST", CONFIG_MAPS, YAML, anchors), "excessive aliasing"),
        (Request::new("POST", CONFIG_MAPS, JSON, wide), "more than 131072 objects"),
        (Request::new("POST", &definitions, JSON, long_path), "unknown field"),
    ] {
        let HttpReply { code, text, .. } = server.send("ann", &request).await;
        let grown_mib = server.api.peak_memory_mib().saturating_sub(before_mib);
        assert!(grown_mib < 256, "{reason}: {grown_mib} MiB");
        assert!(code == 400 && text.contains(reason), "{code} {text:.500}");
    }
}

#[tokio::test]
async fn lists_and_deletions_decode_one_object_at_a_time() {
    const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
    const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let server = MeasuredServer::start().await;
    let data = json!({"list": list(20_000, |_| json!({"a": 1}))});
    let revision = json!({"metadata": {"generateName": "r"}, "revision": 1, "data": data});
    let creation = Request::new("POST", REVISIONS, JSON, revision.to_string());
    for _ in 0..20 {
        assert_eq!(server.send("ann", &creation).await.code, 201);
    }
    let before_mib = server.api.peak_memory_mib();
    for (method, query, accept) in [
        ("GET", "", TABLE),
        ("GET", "includeObject=Object", TABLE),
        ("GET", "pretty=true", JSON),
        ("GET", "", YAML),
        ("DELETE", "", YAML),
    ] {
        let request = Request::new(method, &format!("{REVISIONS}?{query}"), JSON, "");
        let reply = server.send("ann", &Request { accept, ..request }).await;
        assert_eq!(reply.text.matches("creationTimestamp").count(), 20, "{:.500}", reply.text);
        let grown_mib = server.api.peak_memory_mib().saturating_sub(before_mib);
        assert!(grown_mib < 150, "{method} {query} {accept}: {grown_mib} MiB");
    }
}

#[tokio::test]
async fn a_webhook_can_make_a_large_request_as_the_user_that_waits_for_it() {
    const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let server = MeasuredServer::start().await;
    let identity = WebhookIdentity::generate();
    let webhook = WebhookServer::start(&identity).await.expect("a webhook");
    let large = json!({"metadata": {"name": "large"}, "data": {"a": "x".repeat(100_000)}});
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"],
        "operations": ["UPDATE"]});
    let configuration = json!({"metadata": {"name": "w"}, "webhooks": [{
        "name": "w.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": webhook.url() + "/w", "caBundle": identity.ca_bundle},
        "rules": [rule], "timeoutSeconds": 30, "objectSelector": {"matchLabels": {"a": "b"}},
    }]});
    let small = json!({"metadata": {"name": "small", "labels": {"a": "b"}}});
    for (path, object) in [(CONFIG_MAPS, large), (CONFIG_MAPS, small), (WEBHOOKS, configuration)] {
        let reply = server.send("ann", &Request::new("POST", path, JSON, object.to_string())).await;
        assert_eq!(reply.code, 201, "{:.500}", reply.text);
    }
    webhook.set_reply("/w", Reply::CallBack(server.api.port, format!("{CONFIG_MAPS}/large")));
    // A JSON patch with `copy` takes its user's whole budget for expensive requests.
    let copy = r#"[{"op": "copy", "from": "/metadata/labels", "path": "/data"}]"#;
    let path = format!("{CONFIG_MAPS}/small?dryRun=All");
    let patch = Request::new("PATCH", &path, "application/json-patch+json", copy);
    let called = async {
        while webhook.take_requests().is_empty() {
            let reply = server.send("ann", &patch).await;
            assert_eq!(reply.code, 200, "{}", reply.text);
        }
    };
    in_time("the webhook is called", called).await;
}

#[tokio::test]
async fn large_requests_block_neither_health_checks_nor_other_users() {
    const AT_ONCE: u64 = 4;
    let server = MeasuredServer::start().await;
    let labels = |count| -> Value { (0..count).map(|at| (format!("label-{at}"), "v")).collect() };
    let large = json!({"metadata": {"name": "large", "labels": labels(15_000)}});
    let stored =
        server.send("ann", &Request::new("POST", CONFIG_MAPS, JSON, large.to_string())).await;
    assert_eq!(stored.code, 201, "{:.500}", stored.text);
    let variables = list(10_000, |at| json!({"name": format!("V{at}")}));
    let large_body = create(PODS, &pod(json!({"env": variables}), json!({})));
    let large_object = shapes::merge_patch(CONFIG_MAPS, "large", &json!({"data": {"a": "b"}}));
    let probes = [Request::get("/livez"), create(CONFIG_MAPS, &json!({"metadata": {"name": "s"}}))];
    // The first use of a resource fills its cache.
    server.send("ann", &large_body).await;
    for request in [large_body, large_object] {
        let start_ms = server.cpu_ms();
        let all = futures::future::join_all((0..AT_ONCE).map(|_| server.send("ann", &request)));
        let all = all.map(|all| all.iter().all(|response| response.code < 300)).shared();
        let probing = async {
            let mut waits_ms = Vec::new();
            while all.peek().is_none() {
                let before_ms = server.cpu_ms();
                for probe in &probes {
                    assert!(server.send("joe", probe).await.code < 300);
                }
                waits_ms.push(server.cpu_ms() - before_ms);
            }
            waits_ms
        };
        let (succeeded, waits_ms) = tokio::join!(all.clone(), probing);
        assert!(succeeded);
        // A blocked probe waits while the server computes for a whole large request.
        let total_ms = server.cpu_ms() - start_ms;
        let blocked_ms: u64 = waits_ms.iter().filter(|ms| **ms > total_ms / AT_ONCE).sum();
        assert!(blocked_ms < total_ms / 2, "{}: probes waited {waits_ms:?} ms", request.path);
    }
}

#[tokio::test]
async fn extreme_timeouts_and_times_cause_no_server_error() {
    let server = MeasuredServer::start().await;
    let path = format!("{CONFIG_MAPS}?watch=1&allowWatchBookmarks=1&timeoutSeconds={}", i64::MAX);
    assert_eq!(server.send("ann", &Request::get(&path)).await.code, 200);
    for (time, code) in [
        ("9999-12-31T23:59:59Z", 201),
        ("9999-12-31T23:59:59-00:01", 400),
        ("0000-01-01T00:00:00Z", 201),
        ("0000-01-01T00:00:00+00:01", 400),
    ] {
        let event = json!({"metadata": {"name": "e"}, "firstTimestamp": time});
        let response =
            server.send("ann", &create("/api/v1/namespaces/default/events", &event)).await;
        assert_eq!(response.code, code, "{time}: {}", response.text);
    }
}

mod alone {
    use super::*;

    #[tokio::test]
    async fn a_get_that_waits_for_a_revision_holds_no_budget() {
        let server = MeasuredServer::start().await;
        let large = json!({"metadata": {"name": "large"}, "data": {"a": "x".repeat(1_000_000)}});
        let creation = Request::new("POST", CONFIG_MAPS, JSON, large.to_string());
        assert_eq!(server.send("ann", &creation).await.code, 201);
        let path = format!("{CONFIG_MAPS}/large");
        assert_eq!(server.send("ann", &Request::get(&path)).await.code, 200);
        // Each request waits for three seconds. If they held a budget and ran three at a time, they
        // would not finish within their timeout.
        let path = format!("{path}?resourceVersion=99999999&timeout=10s");
        let get = Request { accept: YAML, ..Request::get(&path) };
        for reply in futures::future::join_all((0..15).map(|_| server.send("ann", &get))).await {
            assert!(reply.text.contains("Too large resource version"), "{}", reply.text);
        }
    }
}
