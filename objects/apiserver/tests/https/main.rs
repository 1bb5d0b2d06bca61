//! Tests the HTTPS API with misbehaving clients, against a complete server with in-memory storage.

mod body_versions;
mod bursts;
mod faults;
mod in_process;
mod kinds;
mod known_apis;
mod lifetime;
mod lists;
mod queries;
mod readiness;
mod reloads;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_storage::storage::{MemoryStorage, Storage};
use apiserver::serve::{Options, Server, TlsLimits, serve};
use bytes::Bytes;
use engram_apiserver as apiserver;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const TIMEOUT: Duration = Duration::from_secs(20);
const JSON: (&str, &str) = ("content-type", "application/json");

struct TestServer {
    server: Server,
    _folder: tempfile::TempDir,
}

struct WholeResponse {
    code: u16,
    headers: http::HeaderMap,
    body: Bytes,
}

impl WholeResponse {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {:?}", self.body))
    }

    fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

impl TestServer {
    async fn new(change: impl FnOnce(&mut Options)) -> Self {
        Self::with_storage(Arc::new(MemoryStorage::default()), change).await
    }

    async fn with_storage(storage: Arc<impl Storage>, change: impl FnOnce(&mut Options)) -> Self {
        let started = Self::start(storage, change).await;
        tokio::time::timeout(TIMEOUT, started.server.ready()).await.expect("it gets ready");
        started
    }

    /// Starts a server, and does not wait until it is ready.
    async fn start(storage: Arc<impl Storage>, change: impl FnOnce(&mut Options)) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let tokens = folder.path().join("tokens");
        std::fs::write(&tokens, "secret,joe,1\n").expect("written");
        let mut options = Options::new(SocketAddr::from(([127, 0, 0, 1], 0)), folder.path().into());
        options.token_file = Some(tokens);
        change(&mut options);
        let server = serve(options, storage).await.expect("it starts");
        TestServer { server, _folder: folder }
    }

    async fn connect(&self, alpn: &[u8]) -> TlsStream<TcpStream> {
        let versions = rustls::DEFAULT_VERSIONS;
        self.connect_with_versions(versions, alpn).await.expect("it is trusted")
    }

    async fn connect_with_versions(
        &self,
        versions: &[&'static rustls::SupportedProtocolVersion],
        alpn: &[u8],
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(self.server.ca_certificate().as_bytes());
        roots.add(ca.expect("a certificate")).expect("a root");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![alpn.to_vec()];
        let stream = TcpStream::connect(self.server.address()).await.expect("it listens");
        let name = ServerName::try_from("localhost").expect("a name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Sends a request with the token of a known user.
    async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> WholeResponse {
        let mut all = vec![("authorization", "Bearer secret")];
        all.extend_from_slice(headers);
        self.request_as(&all, method, path, body).await
    }

    async fn get(&self, path: &str) -> WholeResponse {
        self.request("GET", path, &[], "").await
    }

    async fn post(&self, path: &str, object: &Value) -> WholeResponse {
        self.request("POST", path, &[JSON], object.to_string()).await
    }

    /// Repeats a GET until its response satisfies the condition.
    async fn get_until(&self, path: &str, condition: impl Fn(&WholeResponse) -> bool) {
        let mut pulse = tokio::time::interval(Duration::from_millis(50));
        let wait = async {
            while !condition(&self.get(path).await) {
                pulse.tick().await;
            }
        };
        tokio::time::timeout(3 * TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{path} stays"));
    }

    async fn request_as(
        &self,
        headers: &[(&str, &str)],
        method: &str,
        path: &str,
        body: impl Into<Bytes>,
    ) -> WholeResponse {
        let stream = TokioIo::new(self.connect(b"http/1.1").await);
        let (mut sender, connection) = http1::handshake(stream).await.expect("HTTP/1.1");
        tokio::spawn(connection);
        let mut request = http::Request::builder().method(method).uri(path).header("host", "x");
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let request = request.body(Full::new(body.into())).expect("a request");
        let response = async {
            let response = sender.send_request(request).await.expect("a response");
            let (head, body) = response.into_parts();
            let body = body.collect().await.expect("all of it").to_bytes();
            WholeResponse { code: head.status.as_u16(), headers: head.headers, body }
        };
        tokio::time::timeout(TIMEOUT, response).await.unwrap_or_else(|_| panic!("{path} hangs"))
    }
}

#[tokio::test]
async fn unknown_paths_return_not_found() {
    let server = TestServer::new(|_| {}).await;
    let status = "the server could not find the requested resource";
    let table = [
        ("/api/v1/nope", status),
        ("/api/v2/pods", status),
        ("/apis/apps/v2/deployments", status),
        ("/api/v1/pods/x", status),
        ("/api/v1/namespaces/default/nodes", status),
        ("/api/v1/namespaces/default/pods/a%2fb", status),
        ("/api/v1/namespaces/default/pods/..%2f..%2fsecrets", status),
        ("/api/v1/namespaces/default/pods/../secrets", status),
        ("/api/v1/namespaces/default/pods/x/nope", status),
    ];
    for (path, wanted) in table {
        let response = server.get(path).await;
        assert_eq!((response.code, response.message().as_str()), (404, wanted), "{path}");
    }
    for path in ["/nope", "/apis/nope", "/apis/nope/v1/x", "/livez/nope"] {
        let response = server.get(path).await;
        assert_eq!(
            (response.code, &response.body[..]),
            (404, &b"404 page not found\n"[..]),
            "{path}"
        );
    }
    let response = server.get("/api/v1/namespaces/default/pods/%2e%2e").await;
    assert_eq!(response.message(), "Name parameter invalid: \"..\": may not be '..'");
    assert_eq!(server.get("/api/v1/namespaces/default/pods/%zz").await.code, 400);
}

#[tokio::test]
async fn unsupported_methods_return_405() {
    let server = TestServer::new(|_| {}).await;
    let table = [
        ("DELETE", "/api/v1/namespaces"),
        ("POST", "/api/v1/namespaces/default"),
        ("PUT", "/api/v1/namespaces"),
        ("POST", "/api/v1/pods"),
        ("OPTIONS", "/api/v1/namespaces"),
        ("FOO", "/api/v1/namespaces"),
        ("POST", "/version"),
        ("GET", "/apis/authorization.k8s.io/v1/subjectaccessreviews"),
    ];
    for (method, path) in table {
        let response = server.request(method, path, &[], "").await;
        assert_eq!(response.code, 405, "{method} {path}");
        assert_eq!(response.json()["reason"], "MethodNotAllowed", "{method} {path}");
    }
    assert_eq!(server.request("HEAD", "/api/v1/namespaces", &[], "").await.code, 405);
}

#[tokio::test]
async fn oversized_and_malformed_bodies_are_rejected() {
    let server = TestServer::new(|_| {}).await;
    let path = "/api/v1/namespaces/default/configmaps";
    let large = " ".repeat(3 * 1024 * 1024 + 1);
    let response = server.request("POST", path, &[JSON], large).await;
    assert_eq!(response.code, 413);
    assert_eq!(response.message(), "Request entity too large: limit is 3145728");
    let response = server.request("POST", path, &[("content-type", "text/plain")], "x").await;
    assert_eq!(response.code, 415);
    assert!(response.message().starts_with("the body of the request was in an unknown format"));
    let deep = "[".repeat(100_000);
    for body in ["", "{", "[]", "\"x\"", "{\"kind\":5}", "{\"metadata\":[]}", deep.as_str()] {
        let response = server.request("POST", path, &[JSON], body.to_owned()).await;
        let prefix = &body[..body.len().min(20)];
        assert_eq!(response.code, 400, "{prefix}: {:?}", response.body);
        assert_eq!(response.json()["reason"], "BadRequest", "{prefix}");
    }
    let yaml = ("content-type", "application/yaml");
    let bomb = "a: &a [x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a,*a]\n\
                c: &c [*b,*b,*b,*b,*b,*b,*b,*b,*b]\nd: &d [*c,*c,*c,*c,*c,*c,*c,*c,*c]\n\
                e: &e [*d,*d,*d,*d,*d,*d,*d,*d,*d]\nf: &f [*e,*e,*e,*e,*e,*e,*e,*e,*e]\n\
                g: &g [*f,*f,*f,*f,*f,*f,*f,*f,*f]\nh: [*g,*g,*g,*g,*g,*g,*g,*g,*g]\n";
    assert_eq!(server.request("POST", path, &[yaml], bomb).await.code, 400);
    let protobuf = ("content-type", "application/vnd.kubernetes.protobuf");
    for body in ["x", "k8s\0", "k8s\0\u{1}\u{2}\u{3}"] {
        assert_eq!(server.request("POST", path, &[protobuf], body).await.code, 400, "{body:?}");
    }
    let response = server.get(path).await;
    assert_eq!(response.json()["items"].as_array().map(Vec::len), Some(0), "nothing was created");
}

#[tokio::test]
async fn field_validation_warns_about_or_rejects_unknown_and_duplicate_fields() {
    let server = TestServer::new(|_| {}).await;
    let path = "/api/v1/namespaces/default/configmaps?dryRun=All&fieldValidation=";
    let body = r#"{"metadata":{"name":"a"},"data":{"x":"1","x":"2"},"nope":1}"#;
    let send =
        async |mode: &str| server.request("POST", &format!("{path}{mode}"), &[JSON], body).await;
    let warned = send("Warn").await;
    assert_eq!(warned.code, 201);
    let warnings: Vec<_> = warned.headers.get_all("warning").iter().collect();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert_eq!(send("Ignore").await.header("warning"), "");
    let strict = send("Strict").await;
    assert_eq!(strict.code, 400);
    assert!(strict.message().contains("strict decoding error: "), "{}", strict.message());
    assert!(strict.message().contains("unknown field \"nope\""), "{}", strict.message());
    assert!(strict.message().contains("duplicate field \"data.x\""), "{}", strict.message());
    assert_eq!(send("Nonsense").await.code, 422);
}

#[tokio::test]
async fn unsupported_accept_types_return_406() {
    let server = TestServer::new(|_| {}).await;
    let path = "/api/v1/namespaces/default";
    let accept =
        async |path: &str, text: &str| server.request("GET", path, &[("accept", text)], "").await;
    for text in ["text/plain", "application/cbor"] {
        let response = accept(path, text).await;
        assert_eq!(
            (response.code, response.json()["reason"].as_str()),
            (406, Some("NotAcceptable"))
        );
    }
    let yaml = accept(path, "application/yaml").await;
    assert_eq!(yaml.header("content-type"), "application/yaml");
    assert!(yaml.body.starts_with(b"apiVersion: v1\nkind: Namespace\n"), "{:?}", yaml.body);
    let table = accept(path, "application/json;as=Table;v=v1;g=meta.k8s.io").await;
    assert_eq!(table.json()["kind"], "Table");
    let metadata = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
    assert_eq!(accept(path, metadata).await.json()["kind"], "PartialObjectMetadata");
    assert_eq!(accept("/api/v1/namespaces", metadata).await.code, 406);
    assert_eq!(accept("/api/v1/namespaces?watch=1", "application/yaml").await.code, 406);
}

#[tokio::test]
async fn discovery_is_not_sent_again_to_a_client_that_has_it() {
    let server = TestServer::new(|_| {}).await;
    let form = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let first = server.request("GET", "/apis", &[("accept", form)], "").await;
    assert_eq!(first.header("content-type"), form);
    assert_eq!(first.json()["kind"], "APIGroupDiscoveryList");
    let etag = first.header("etag").to_owned();
    let headers = [("accept", form), ("if-none-match", etag.as_str())];
    let again = server.request("GET", "/apis", &headers, "").await;
    assert_eq!((again.code, again.body.len()), (304, 0));
    let gzip = [("accept", form), ("accept-encoding", "gzip")];
    let small = server.request("GET", "/api", &gzip, "").await;
    assert_eq!(small.header("content-encoding"), "", "too small to be worth it");
    let large = server.request("GET", "/openapi/v3/api/v1", &gzip[1..], "").await;
    assert_eq!(large.header("content-encoding"), "gzip");
    assert!(large.body.starts_with(&[0x1f, 0x8b]));
}

#[tokio::test]
async fn missing_and_invalid_credentials_are_rejected() {
    let server = TestServer::new(|_| {}).await;
    let anonymous = server.request_as(&[], "GET", "/api/v1/pods", "").await;
    assert_eq!((anonymous.code, anonymous.message().as_str()), (401, "Unauthorized"));
    assert_eq!(server.request_as(&[], "GET", "/healthz", "").await.code, 200);
    assert_eq!(server.request_as(&[], "GET", "/version", "").await.code, 200);
    let wrong = [("authorization", "Bearer nonsense")];
    assert_eq!(server.request_as(&wrong, "GET", "/healthz", "").await.code, 401);
    let review = r#"{"spec":{"token":"secret"}}"#;
    let path = "/apis/authentication.k8s.io/v1/tokenreviews";
    let response = server.request("POST", path, &[JSON], review).await;
    assert_eq!(response.json()["status"]["user"]["username"], "joe");
    let other = [("impersonate-user", "ann"), JSON];
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let response = server.request("POST", path, &other, "{}").await;
    assert_eq!(response.json()["status"]["userInfo"]["username"], "ann");
}

#[tokio::test]
async fn health_checks_need_credentials_when_anonymous_auth_is_off() {
    let server = TestServer::new(|options| options.anonymous = false).await;
    assert_eq!(server.request_as(&[], "GET", "/healthz", "").await.code, 401);
    assert_eq!(server.get("/healthz").await.code, 200);
}

#[tokio::test]
async fn a_client_below_the_minimum_tls_version_is_rejected() {
    let tls_12: &[_] = &[&rustls::version::TLS12];
    let server = TestServer::new(|_| {}).await;
    server.connect_with_versions(tls_12, b"h2").await.expect("1.2 is the default minimum");
    let limits = TlsLimits::read("VersionTLS13", &[]).expect("valid");
    let server = TestServer::new(|options| options.tls = limits).await;
    server.connect_with_versions(tls_12, b"h2").await.expect_err("1.3 is the minimum");
    server.connect(b"h2").await;
}

#[tokio::test]
async fn every_response_has_audit_id_and_cache_control_headers() {
    let server = TestServer::new(|_| {}).await;
    for path in ["/api/v1/pods", "/nope", "/api/v1/nope", "/healthz"] {
        let response = server.get(path).await;
        assert_eq!(response.header("audit-id").len(), 36, "{path}");
        assert_eq!(response.header("cache-control"), "no-cache, private", "{path}");
    }
}

#[tokio::test]
async fn a_warning_keeps_text_that_is_not_ascii() {
    let server = TestServer::new(|_| {}).await;
    let (path, body) =
        ("/api/v1/namespaces/default/configmaps", r#"{"metadata":{"name":"a"},"é":1}"#);
    let response = server.request("POST", path, &[JSON], body).await;
    assert_eq!(response.code, 201);
    assert_eq!(response.headers["warning"].as_bytes(), r#"299 - "unknown field \"é\"""#.as_bytes());
}

#[tokio::test]
async fn a_watch_delivers_events_and_ends_at_its_timeout() {
    let server = TestServer::new(|_| {}).await;
    let path = "/api/v1/namespaces/default/configmaps";
    let watch = format!("{path}?watch=1&timeoutSeconds=2&allowWatchBookmarks=true");
    let watching = server.get(&watch);
    let making = async {
        let body = r#"{"metadata":{"name":"a"}}"#;
        assert_eq!(server.request("POST", path, &[JSON], body).await.code, 201);
    };
    let began = Instant::now();
    let (watched, ()) = tokio::join!(watching, making);
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
    let text = String::from_utf8(watched.body.to_vec()).expect("text");
    let events: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("JSON lines")).collect();
    let added = events.iter().find(|event| event["type"] == "ADDED").expect("one was made");
    assert_eq!(added["object"]["metadata"]["name"], "a");
    assert_eq!(added["object"]["kind"], "ConfigMap");
    let late = server.get(&format!("{path}?watch=1&timeoutSeconds=-1")).await;
    assert!(late.json()["object"]["message"] == "context deadline exceeded");
    assert_eq!(server.get(&format!("{path}?watch=1&timeoutSeconds=x")).await.code, 400);
}

#[tokio::test]
async fn http2_carries_many_requests_at_once() {
    let server = TestServer::new(|_| {}).await;
    let stream = TokioIo::new(server.connect(b"h2").await);
    let (sender, connection) =
        http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    let send = |at: usize| {
        let mut sender = sender.clone();
        async move {
            let request = http::Request::get(format!("https://localhost/api/v1/pods?limit={at}"))
                .header("authorization", "Bearer secret")
                .body(Full::new(Bytes::new()))
                .expect("a request");
            sender.ready().await.expect("open");
            sender.send_request(request).await.expect("a response").status().as_u16()
        }
    };
    let codes = futures::future::join_all((0..50).map(send)).await;
    assert!(codes.iter().all(|code| *code == 200), "{codes:?}");
}

/// Builds an HTTP/2 frame from its type, flags, stream (1, or 0 for the connection) and payload.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u16::try_from(payload.len()).expect("short frames").to_be_bytes();
    [&[0, length[0], length[1], kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Returns the types and flags of the frames on stream 1, until the stream ends.
async fn frames_of_stream(stream: &mut TlsStream<TcpStream>) -> Vec<(u8, u8)> {
    const RESET: u8 = 3;
    const END: u8 = 1;
    let mut frames = Vec::new();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.expect("a frame");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut payload).await.expect("its payload");
        if head[8] == 1 {
            frames.push((head[3], head[4]));
        }
        if head[8] == 1 && (head[3] == RESET || (head[3] == 0 && head[4] & END != 0)) {
            return frames;
        }
    }
}

#[tokio::test]
async fn early_http2_rejection_waits_for_the_body_instead_of_resetting_the_stream() {
    let server = TestServer::new(|_| {}).await;
    let mut stream = server.connect(b"h2").await;
    let literal = |name: &str, value: &str| {
        let length = |text: &str| u8::try_from(text.len()).expect("short texts");
        [&[0, length(name)], name.as_bytes(), &[length(value)], value.as_bytes()].concat()
    };
    let headers = [
        literal(":method", "POST"),
        literal(":scheme", "https"),
        literal(":authority", "localhost"),
        literal(":path", "/api/v1/configmaps"),
        literal("authorization", "Bearer secret"),
    ]
    .concat();
    let opening = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        // The flags are END_HEADERS without END_STREAM, so the body is still to come.
        frame(1, 4, 1, &headers),
    ];
    stream.write_all(&opening.concat()).await.expect("sent");
    let moment = Duration::from_millis(200);
    let early = tokio::time::timeout(moment, frames_of_stream(&mut stream)).await;
    assert!(early.is_err(), "the response ended before the body was sent: {early:?}");
    stream.write_all(&frame(0, 1, 1, b"{}")).await.expect("sent");
    let frames = tokio::time::timeout(TIMEOUT, frames_of_stream(&mut stream)).await;
    let kinds: Vec<u8> = frames.expect("a response").iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds, [1, 0], "the headers and the body of the rejection, and no reset");
}

#[tokio::test]
async fn openapi_v2_is_not_sent_again_to_a_client_that_has_it() {
    let server = TestServer::new(|_| {}).await;
    let first = server.request("GET", "/openapi/v2", &[], "").await;
    let known = [("if-none-match", first.header("etag"))];
    let again = server.request("GET", "/openapi/v2", &known, "").await;
    assert_eq!((first.code, again.code, again.body.len()), (200, 304, 0));
    let stale = server.request("GET", "/openapi/v2", &[("if-none-match", "\"other\"")], "").await;
    assert!(stale.body == first.body);
}

#[tokio::test]
async fn an_access_review_cannot_be_returned_as_a_table() {
    let server = TestServer::new(|_| {}).await;
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review = r#"{"spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}}}"#;
    for (second_choice, code) in [("", 406), (",application/json", 201)] {
        let accept = format!("application/json;as=Table;v=v1;g=meta.k8s.io{second_choice}");
        let headers = [("accept", accept.as_str()), ("content-type", "application/json")];
        assert_eq!(server.request("POST", path, &headers, review).await.code, code);
    }
}
