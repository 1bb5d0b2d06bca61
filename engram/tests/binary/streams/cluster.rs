//! An API server whose only node is a mock, and a plain HTTP client for it.

use std::sync::Arc;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rig::sockets::{client_verifier, server_builder};
use serde_json::{Value, json};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::mock::{MockServer, TestBody, repeated};
use crate::support::*;

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const SPDY: HeaderList<'_> = &[("connection", "Upgrade"), ("upgrade", "SPDY/3.1")];
pub(super) const MIB: usize = 1 << 20;

const FLAGS: &str = "--tls-cert-file=own.crt --tls-private-key-file=own.key \
    --proxy-client-cert-file=own.crt --proxy-client-key-file=own.key \
    --kubelet-client-certificate=own.crt --kubelet-client-key=own.key \
    --kubelet-certificate-authority=ca/ca.pem --token-auth-file=tokens --authorization-mode=RBAC \
    --audit-policy-file=policy --audit-log-path=audit.log --kubelet-timeout=3s \
    --disable-admission-plugins=ServiceAccount --kubelet-preferred-address-types=InternalIP";

type HeaderList<'a> = &'a [(&'static str, &'a str)];

/// A test cluster with the node `n`, the pod `p`, and the users `admin` and `joe`.
pub(super) struct MockCluster {
    pub(super) api: Server,
    pub(super) kubelet: Arc<MockServer>,
    ca: Ca,
    pub(super) rig: Rig,
}

impl MockCluster {
    /// Starts the cluster. The mock kubelet listens on the single address in `hosts`, and requires
    /// a client certificate.
    pub(super) async fn start(hosts: &'static [&'static str; 1]) -> Self {
        let rig = Rig::start().await;
        let ca = Ca::new(rig.folder.path(), "ca");
        rig.write_pair("own", &ca.sign("api", &CertificateSpec::local("api", 1)).pair);
        rig.write("tokens", "admin,admin,1,system:masters\njoe,joe,2\n");
        rig.write("policy", "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request}]");
        let api = rig.apiserver(FLAGS).await;
        let clients = client_verifier(ca.pem()).build();
        let files =
            ca.sign("kubelet", &CertificateSpec { hosts, ..CertificateSpec::local("n", 2) });
        let server = server_builder()
            .with_client_cert_verifier(clients.expect("a CA"))
            .with_cert_resolver(load_identity(&files.pair));
        let address = std::net::SocketAddr::new(hosts[0].parse().expect("an address"), 0);
        let kubelet = MockServer::start(&address.to_string(), Some(server)).await;
        let cluster = Self { api, kubelet, ca, rig };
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
        let socket = TokioIo::new(dial(self.api.port, Some(self.ca.pem()), None).await);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(socket).await.expect("HTTP");
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::builder().method(method).uri(path).body(body).expect("valid");
        for (name, value) in
            [("host", "api"), ("authorization", "Bearer admin")].iter().chain(headers)
        {
            request.headers_mut().insert(*name, value.parse().expect("a value"));
        }
        in_time(path, sender.send_request(request)).await.expect(path)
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
        let mut backoff = Backoff::start();
        loop {
            let response = format_response(self.get(path, headers).await).await;
            if response.contains(wanted) {
                return;
            }
            backoff.pause(&format!("{path} has no {wanted:?}:\n{response}")).await;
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
}

/// Formats a response as its status code, followed by the error message or else the body.
pub(super) async fn format_response(response: Response<Incoming>) -> String {
    let code = response.status().as_u16();
    let body = response.collect().await.expect("a whole body").to_bytes();
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    format!("{code} {}", status["message"].as_str().unwrap_or(&String::from_utf8_lossy(&body)))
}
