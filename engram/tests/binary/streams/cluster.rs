//! An API server whose only node is a mock, and a plain HTTP client for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::mock::{MockServer, TestBody, repeated};
use crate::certificates::{Ca, CertificateSpec};
use crate::kubernetes::ApiServer;
use crate::support::{Process, TIMEOUT, free_ports};

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const SPDY: HeaderList<'_> = &[("connection", "Upgrade"), ("upgrade", "SPDY/3.1")];
pub(super) const MIB: usize = 1 << 20;

type HeaderList<'a> = &'a [(&'static str, &'a str)];

/// A test cluster with the node `n`, the pod `p`, and the users `admin` and `joe`.
pub(super) struct MockCluster {
    pub(super) api: ApiServer,
    pub(super) kubelet: Arc<MockServer>,
    tls: TlsConnector,
    _store: Process,
    pub(super) folder: tempfile::TempDir,
}

impl MockCluster {
    /// Starts the cluster. The mock kubelet listens on the single address in `hosts`, and requires
    /// a client certificate.
    pub(super) async fn start(hosts: &'static [&'static str; 1]) -> Self {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
        let (store, _) =
            Process::dev(&folder.path().join("store"), port, &["--no-kubernetes"]).await;
        let ca = Ca::new(folder.path(), "ca");
        let own = ca.sign("api", &CertificateSpec::local("api", 1));
        let (tokens, policy) = (folder.path().join("tokens"), folder.path().join("policy"));
        std::fs::write(&tokens, "admin,admin,1,system:masters\njoe,joe,2\n").expect("written");
        let all = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request}]";
        std::fs::write(&policy, all).expect("written");
        let files = [
            ("tls-cert-file", &own.cert),
            ("tls-private-key-file", &own.key),
            ("proxy-client-cert-file", &own.cert),
            ("proxy-client-key-file", &own.key),
            ("kubelet-client-certificate", &own.cert),
            ("kubelet-client-key", &own.key),
            ("kubelet-certificate-authority", &ca.file()),
            ("token-auth-file", &tokens),
            ("audit-policy-file", &policy),
            ("audit-log-path", &folder.path().join("audit.log")),
        ];
        let files = files.map(|(flag, path)| format!("--{flag}={}", path.display()));
        let others = [
            "--authorization-mode=RBAC",
            "--disable-admission-plugins=ServiceAccount",
            "--kubelet-preferred-address-types=InternalIP",
            "--kubelet-timeout=3s",
        ];
        let flags = [&files[..], &others.map(str::to_owned)].concat();
        let api = ApiServer::start_with(folder.path(), "api", port, port + 100, &flags).await;
        let (client, server) = tls(&ca, hosts);
        let address = std::net::SocketAddr::new(hosts[0].parse().expect("an address"), 0);
        let kubelet = MockServer::start(&address.to_string(), Some(server)).await;
        let cluster = Self { api, kubelet, tls: Arc::new(client).into(), _store: store, folder };
        cluster.create("/api/v1/nodes", "n", json!({})).await;
        cluster.move_node(hosts[0], cluster.kubelet.port).await;
        let names = ["c", "waiting", "moved", "endless", "silent", "broken"];
        let containers = names.map(|name| json!({"name": name, "image": "i"}));
        cluster
            .create(PODS, "p", json!({"spec": {"nodeName": "n", "containers": containers}}))
            .await;
        cluster
    }

    pub(super) async fn move_node(&self, host: &str, port: u16) {
        let status = json!({"status": {
            "addresses": [
                {"type": "Hostname", "address": "127.0.0.9"},
                {"type": "InternalIP", "address": host},
            ],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }});
        self.write("PATCH", "/api/v1/nodes/n/status", status).await;
    }

    pub(super) async fn create(&self, path: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = name.into();
        self.write("POST", path, object).await;
    }

    pub(super) async fn write(&self, method: &str, path: &str, object: Value) {
        let media =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let body = repeated(object.to_string(), 1);
        let response =
            format_response(self.send(method, path, &[("content-type", media)], body).await).await;
        assert!(response.starts_with("20"), "{path}: {response}");
    }

    /// Sends a request on a new connection, as `admin` unless the headers name another user.
    pub(super) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: HeaderList<'_>,
        body: TestBody,
    ) -> Response<Incoming> {
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", self.api.process.port)).await;
        let socket = socket.expect("it listens");
        socket.set_nodelay(true).expect("a socket");
        let socket = self.tls.connect("localhost".try_into().expect("a name"), socket).await;
        let socket = TokioIo::new(socket.expect("it is trusted"));
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(socket).await.expect("HTTP");
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::builder().method(method).uri(path).body(body).expect("valid");
        for (name, value) in
            [("host", "api"), ("authorization", "Bearer admin")].iter().chain(headers)
        {
            request.headers_mut().insert(*name, value.parse().expect("a value"));
        }
        tokio::time::timeout(TIMEOUT, sender.send_request(request)).await.expect(path).expect(path)
    }

    pub(super) async fn get(&self, path: &str, headers: HeaderList<'_>) -> Response<Incoming> {
        self.send("GET", path, headers, repeated("", 0)).await
    }

    /// Repeats a GET request until the response's status code and text contain `wanted`.
    pub(super) async fn wait_for_response(
        &self,
        path: &str,
        headers: HeaderList<'_>,
        wanted: &str,
    ) {
        let deadline = Instant::now() + TIMEOUT;
        let mut ticker = tokio::time::interval(Duration::from_millis(50));
        loop {
            let response = format_response(self.get(path, headers).await).await;
            if response.contains(wanted) {
                return;
            }
            assert!(Instant::now() < deadline, "{path} has no {wanted:?}:\n{response}");
            ticker.tick().await;
        }
    }

    pub(super) async fn upgraded(&self, path: &str, headers: HeaderList<'_>) -> TokioIo<Upgraded> {
        let response = self.get(path, headers).await;
        assert!(response.status() == 101, "{path}: {}", format_response(response).await);
        TokioIo::new(hyper::upgrade::on(response).await.expect("upgraded"))
    }

    pub(super) async fn websocket(
        &self,
        path: &str,
        protocol: &str,
    ) -> WebSocketStream<TokioIo<Upgraded>> {
        let headers = [
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("origin", "https://api"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
            ("sec-websocket-protocol", protocol),
        ];
        WebSocketStream::from_raw_socket(self.upgraded(path, &headers).await, Role::Client, None)
            .await
    }

    /// Returns the API server's peak memory use so far, in bytes.
    pub(super) fn memory_peak(&self) -> usize {
        let pid = self.api.process.child.id().expect("it runs");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("Linux");
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        kib.expect("a peak").parse::<usize>().expect("a number") * 1024
    }
}

fn tls(ca: &Ca, hosts: &'static [&'static str]) -> (ClientConfig, ServerConfig) {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca.file()).expect("PEM")).expect("a CA");
    let clients = WebPkiClientVerifier::builder(Arc::new(roots.clone())).build().expect("a CA");
    let files = ca.sign("kubelet", &CertificateSpec { hosts, ..CertificateSpec::local("n", 2) });
    let chain = vec![CertificateDer::from_pem_file(files.cert).expect("PEM")];
    let key = PrivateKeyDer::from_pem_file(files.key).expect("PEM");
    let server = ServerConfig::builder().with_client_cert_verifier(clients);
    let client = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    (client, server.with_single_cert(chain, key).expect("a pair"))
}

/// Formats a response as its status code, followed by the error message or else the body.
pub(super) async fn format_response(response: Response<Incoming>) -> String {
    let code = response.status().as_u16();
    let body = response.collect().await.expect("a whole body").to_bytes();
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    format!("{code} {}", status["message"].as_str().unwrap_or(&String::from_utf8_lossy(&body)))
}

/// Polls every 200 ms until a condition holds.
pub(super) async fn until(claim: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    let mut ticker = tokio::time::interval(Duration::from_millis(200));
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {claim}");
        ticker.reset();
        ticker.tick().await;
    }
}
