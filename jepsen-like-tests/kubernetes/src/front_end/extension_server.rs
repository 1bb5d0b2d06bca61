//! A stub extension API server and kubelet. It requires a client certificate and keeps no state;
//! the request path selects its behavior.

use std::convert::Infallible;
use std::io;

use anyhow::Result;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{SinkExt as _, StreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::sockets::Certificates;

type SampleResponse = Response<StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>>;

const JSON: (&str, &str) = ("content-type", "application/json");
pub(super) const AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A running stub extension API server. It stops when it is dropped.
pub(super) struct SampleServer {
    pub(super) port: u16,
    _task: JoinSet<()>,
}

impl SampleServer {
    /// Starts the stub server on a free local port. The server offers aggregated discovery and
    /// OpenAPI documents only if `is_new` is true.
    pub(super) async fn start(certificates: &Certificates, is_new: bool) -> Result<Self> {
        let acceptor = certificates.build_acceptor("garden.default.svc")?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, mut task) = (listener.local_addr()?.port(), JoinSet::new());
        task.spawn(serve(listener, acceptor, is_new));
        Ok(Self { port, _task: task })
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, is_new: bool) {
    let mut connections = JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        let handshake = acceptor.accept(tcp);
        connections.spawn(async move {
            let tls = TokioIo::new(handshake.await.ok()?);
            let service = service_fn(move |request| handle(request, is_new));
            http1::Builder::new().serve_connection(tls, service).with_upgrades().await.ok()
        });
    }
}

async fn handle(request: Request<Incoming>, is_new: bool) -> Result<SampleResponse, Infallible> {
    let path = request.uri().path().to_owned();
    let ok = |body: Value| reply(200, &[JSON], &body);
    let then = |rest: BoxStream<'static, _>| {
        ok(json!({"type": "ADDED", "object": {}})).map(|it| StreamBody::new(it.chain(rest).boxed()))
    };
    Ok(match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["apis"] if is_new => reply(200, &[("content-type", AGGREGATED)], &aggregated()),
        ["openapi", "v2"] if is_new => ok(open_api_v2()),
        ["openapi", "v3"] if is_new => ok(json!({"paths": {"apis/new.test/v1":
            {"serverRelativeURL": "/openapi/v3/apis/new.test/v1?hash=1"}}})),
        ["openapi", "v3", ..] if is_new => ok(json!({"openapi": "3.0.0"})),
        ["apis", "failing.test", _] => reply(500, &[JSON], &Value::Null),
        ["apis", "rubbish.test", _] => ok(json!({"resources": [{"name": 1}]})),
        ["apis", "hanging.test", _] | [.., "hang"] => std::future::pending().await,
        ["apis", group, version] => ok(resource_list(group, version)),
        ["containerLogs", .., code] if code != "endless" => {
            reply(code.parse().unwrap_or(500), &[], &request.uri().to_string().into())
        }
        ["exec" | "attach" | "portForward", ..] => {
            let mut query: Vec<_> = request.uri().query().unwrap_or_default().split('&').collect();
            query.sort_by_key(|pair| pair.split('=').next());
            let has_token = request.headers().contains_key("authorization");
            reply(418, &[JSON], &json!([request.method().as_str(), path, query, has_token]))
        }
        [.., "moved"] => reply(302, &[("location", "/healthz")], &Value::Null),
        [.., "endless"] => then(stream::pending().boxed()),
        [.., "torn"] => then(stream::once(abort_body()).boxed()),
        [.., "exec"] => upgrade(request),
        ["apis", _, _, ..] if !path.ends_with("missing") => ok(echo(request).await),
        _ => reply(404, &[JSON], &json!({"kind": "Status", "code": 404})),
    })
}

/// Returns an error that aborts a response body, after a delay that lets the preceding data be
/// sent.
async fn abort_body() -> io::Result<Frame<Bytes>> {
    crate::pause::pause(crate::pause::POLL).await;
    Err(io::Error::other("torn"))
}

fn reply(code: u16, headers: &[(&str, &str)], body: &Value) -> SampleResponse {
    let head = headers.iter().fold(Response::builder(), |head, it| head.header(it.0, it.1));
    let frames = stream::iter([Ok(Frame::data(Bytes::from(format!("{body}\n"))))]);
    head.status(code).body(StreamBody::new(frames.boxed())).expect("valid headers")
}

/// Returns the received request as JSON, without the headers whose values are specific to each
/// server.
async fn echo(request: Request<Incoming>) -> Value {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap_or_default().to_bytes();
    let own = ["host", "accept-encoding", "user-agent", "traceparent"];
    let names = head.headers.keys().map(|it| it.as_str()).filter(|name| !own.contains(name));
    let values = |name| head.headers.get_all(name).iter().flat_map(|it| it.to_str()).collect();
    let headers: Value = names.map(|name| -> (&str, Value) { (name, values(name)) }).collect();
    json!({"method": head.method.as_str(), "uri": head.uri.to_string(), "headers": headers,
        "body": String::from_utf8_lossy(&body)})
}

/// Upgrades the connection to a WebSocket that echoes every message.
fn upgrade(request: Request<Incoming>) -> SampleResponse {
    let key = request.headers().get("sec-websocket-key");
    let accept = derive_accept_key(key.map(|key| key.as_bytes()).unwrap_or_default());
    tokio::spawn(async move {
        let connection = TokioIo::new(hyper::upgrade::on(request).await.ok()?);
        let mut socket = WebSocketStream::from_raw_socket(connection, Role::Server, None).await;
        while let Some(Ok(message)) = socket.next().await {
            socket.send(message).await.ok()?;
        }
        Some(())
    });
    let headers =
        [("connection", "Upgrade"), ("upgrade", "websocket"), ("sec-websocket-accept", &accept)];
    reply(101, &headers, &Value::Null)
}

fn aggregated() -> Value {
    let trees = json!({"resource": "trees", "singularResource": "tree", "scope": "Cluster",
        "verbs": ["get"], "subresources": [{"subresource": "exec", "verbs": ["get"]}]});
    json!({"apiVersion": "apidiscovery.k8s.io/v2", "kind": "APIGroupDiscoveryList", "items": [
        {"metadata": {"name": "new.test"}, "versions": [{"version": "v1", "resources": [trees]}]},
        {"metadata": {"name": "unregistered.test"}, "versions": [{"version": "v1"}]},
    ]})
}

fn resource_list(group: &str, version: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "APIResourceList",
        "groupVersion": format!("{group}/{version}"), "resources": [
        {"name": "shrubs/scale", "namespaced": true, "kind": "Scale", "group": "autoscaling",
            "version": "v1", "verbs": ["get"]},
        {"name": "soil/moisture", "kind": "Reading", "verbs": ["get"]},
        {"name": "shrubs", "singularName": "shrub", "namespaced": true, "kind": "Shrub",
            "shortNames": ["sh"], "categories": ["plants"], "verbs": ["get", "list"]},
    ]})
}

fn open_api_v2() -> Value {
    let tree = json!({"description": "OK", "schema": {"$ref": "#/definitions/test.new.v1.Tree"}});
    json!({"swagger": "2.0", "info": {"title": "garden", "version": "1"},
        "paths": {"/apis/new.test/v1/trees": {"get": {"responses": {"200": tree}}}},
        "definitions": {"test.new.v1.Tree": {"type": "object", "description": "It grows."}}})
}
