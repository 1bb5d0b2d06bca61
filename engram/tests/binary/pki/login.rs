//! A test fixture with an API server, and a mock of the servers that it calls: webhooks and OpenID
//! providers.
//!
//! If `ENGRAM_TEST_APISERVER` names a kube-apiserver binary, the fixture starts that program
//! instead, which checks the expectations of the tests against Kubernetes.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rig::sockets::{client_verifier, server_builder};
use rig::x509::{Issuer, cn};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::support::*;

/// The issuer of service account tokens, which is also the audience of the API server.
pub(super) const AUDIENCE: &str = "https://cluster.example";

/// A request that the mock has received.
#[derive(Debug, Clone)]
pub(super) struct MockCall {
    pub(super) uri: String,
    pub(super) authorization: String,
    pub(super) has_certificate: bool,
    pub(super) body: Value,
}

type MockHandler = dyn Fn(&MockCall) -> (u16, Value) + Send + Sync;

/// A store, an API server and the mock. The static tokens `admin` and `ann` are valid.
pub(super) struct LoginRig {
    pub(super) rig: Rig,
    /// The URL of the mock, without a path.
    pub(super) url: String,
    calls: Arc<Mutex<Vec<MockCall>>>,
    server: Option<Server>,
    _mock: JoinSet<()>,
}

impl LoginRig {
    /// Starts the store and the mock, and writes `hook.yaml`, a kubeconfig for the mock.
    pub(super) async fn new(
        handler: impl Fn(&MockCall) -> (u16, Value) + Send + Sync + 'static,
    ) -> Self {
        let (rig, ca) = (Rig::start().await, Issuer::new("mock-ca"));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("bound"));
        let calls = Arc::<Mutex<Vec<MockCall>>>::default();
        let (recorded, mut mock) = (Arc::clone(&calls), JoinSet::new());
        let handler = move |call: &MockCall| {
            recorded.lock().expect("not poisoned").push(call.clone());
            handler(call)
        };
        mock.spawn(serve(listener, acceptor(&ca), Arc::new(handler)));
        rig.write("ca.crt", &ca.pair.certificate);
        rig.write_pair("client", &ca.issue(&[cn("apiserver")]));
        rig.write("tokens.csv", "admin,admin,0,system:masters\nann,ann,1,shop\n");
        let login = LoginRig { rig, url, calls, server: None, _mock: mock };
        login.write_kubeconfig("hook.yaml", "/hook/");
        login
    }

    pub(super) fn write_kubeconfig(&self, name: &str, path: &str) {
        let cluster =
            json!({"server": format!("{}{path}", self.url), "certificate-authority": "ca.crt"});
        let user = json!({
            "token": "secret", "client-certificate": "client.crt", "client-key": "client.key",
        });
        let file = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "hook",
            "contexts": [{"name": "hook", "context": {"cluster": "mock", "user": "apiserver"}}],
            "clusters": [{"name": "mock", "cluster": cluster}],
            "users": [{"name": "apiserver", "user": user}],
        });
        self.rig.write(name, &file.to_string());
    }

    fn flags(flags: &str) -> String {
        format!(
            "--token-auth-file=tokens.csv --service-account-issuer={AUDIENCE} \
             --service-account-key-file=client.crt --service-account-signing-key-file=client.key \
             --endpoint-reconciler-type=none {flags}"
        )
    }

    /// Starts the API server, and waits until it is ready.
    pub(super) async fn start(&mut self, flags: &str) {
        let flags = Self::flags(flags);
        let Some(program) = std::env::var_os("ENGRAM_TEST_APISERVER") else {
            self.server = Some(self.rig.apiserver(&flags).await);
            return;
        };
        let line = self.rig.apiserver_line(&format!("--advertise-address=127.0.0.1 {flags}"));
        let args: Vec<&str> = line.split_whitespace().skip(1).collect();
        let child = command(program.as_ref(), &args).current_dir(self.rig.folder.path()).spawn();
        let started = Server::once_logged(child.expect("it starts"), 0, "Serving securely");
        self.server = Some(started.await);
        let is_ready = async || self.get("admin", "/readyz").await.0 == 200;
        wait_until("kube-apiserver is ready", is_ready).await;
    }

    /// Stops the API server gracefully.
    pub(super) async fn stop(&mut self) {
        self.server.take().expect("started").stop(Signal::TERM).await;
    }

    /// Returns the error with which Engram fails to start.
    pub(super) async fn startup_error(&self, flags: &str) -> String {
        let (has_succeeded, error) =
            self.rig.run(&self.rig.apiserver_line(&Self::flags(flags))).await;
        assert!(!has_succeeded, "{flags}");
        error
    }

    pub(super) async fn client(&self) -> Client {
        Client::connect(self.rig.port, None, None).await
    }

    /// Sends a request such as `GET /api` with a bearer token.
    pub(super) async fn send(&self, token: &str, line: &str, body: &Value) -> (u16, Value) {
        let header = format!("Bearer {token}");
        self.client().await.send(line, &[("authorization", header.as_bytes())], body).await
    }

    pub(super) async fn get(&self, token: &str, path: &str) -> (u16, Value) {
        self.send(token, &format!("GET {path}"), &Value::Null).await
    }

    /// Returns the user that a token authenticates as, or the status code.
    pub(super) async fn user_info(&self, token: &str) -> Result<Value, u16> {
        let header = format!("Bearer {token}");
        self.client().await.user_info(&[("authorization", header.as_bytes())]).await
    }

    /// Returns the status of a TokenReview.
    pub(super) async fn review_token(&self, token: &str, audiences: &[&str]) -> Value {
        let line = "POST /apis/authentication.k8s.io/v1/tokenreviews";
        let review = json!({"spec": {"token": token, "audiences": audiences}});
        self.send("admin", line, &review).await.1["status"].take()
    }

    /// Returns the requests that the mock has received since the last call of this function.
    pub(super) fn take_calls(&self) -> Vec<MockCall> {
        std::mem::take(&mut self.calls.lock().expect("not poisoned"))
    }
}

pub(super) fn acceptor(ca: &Issuer) -> TlsAcceptor {
    let clients = client_verifier(&ca.pair.certificate);
    let clients = clients.allow_unauthenticated().build().expect("a CA");
    let builder = server_builder().with_client_cert_verifier(clients);
    Arc::new(builder.with_cert_resolver(load_identity(&ca.issue(&[cn("mock")])))).into()
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, handler: Arc<MockHandler>) {
    let mut connections = JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        let (acceptor, handler) = (acceptor.clone(), Arc::clone(&handler));
        connections.spawn(async move {
            let Ok(stream) = acceptor.accept(socket).await else { return };
            let has_certificate = stream.get_ref().1.peer_certificates().is_some();
            let service = service_fn(|it| respond(Arc::clone(&handler), has_certificate, it));
            drop(Builder::new().serve_connection(TokioIo::new(stream), service).await);
        });
    }
}

/// Returns the handler's response. For the status code 0, it never responds.
async fn respond(
    handler: Arc<MockHandler>,
    has_certificate: bool,
    request: Request<Incoming>,
) -> Result<Response<String>, Infallible> {
    let authorization = request.headers().get("authorization").and_then(|it| it.to_str().ok());
    let authorization = authorization.unwrap_or_default().to_owned();
    let uri = request.uri().to_string();
    let body = request.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let (code, body) = handler(&MockCall { uri, authorization, has_certificate, body });
    if code == 0 {
        std::future::pending::<()>().await;
    }
    let response = Response::builder().status(code).header("content-type", "application/json");
    Ok(response.body(body.to_string()).expect("a response"))
}

/// Returns the response to a review.
pub(super) fn review_response(call: &MockCall, status: Value) -> (u16, Value) {
    let (kind, version) = (&call.body["kind"], &call.body["apiVersion"]);
    (200, json!({"kind": kind, "apiVersion": version, "status": status}))
}
