//! The suite's own admission webhook: it sends the replies that a test has set, and records the
//! requests. It also converts widgets.
//!
//! Invariant: both sides of a comparison have one each, with the same certificate, so that they can
//! use the same configuration.
//!
//! Must not know: which server calls it.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rig::x509::Pair;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::widget_conversion;

/// The reply that the webhook sends.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// The `response` field of a review. Its UID defaults to the request's UID.
    Response(Value),
    /// A raw response: status code, media type and body. `<uid>` in the body is replaced with the
    /// request's UID.
    Raw(u16, String, String),
    /// The webhook allows the request after this time.
    AllowAfter(std::time::Duration),
    /// The webhook never responds.
    Hang,
    /// The webhook labels the object at this path through the API server on this port, and allows
    /// the request if that succeeds.
    CallBack(u16, String),
}

/// One request received by the webhook: the path with its query, and the body.
pub type WebhookRequest = (String, Value);

#[derive(Debug, Default)]
struct WebhookState {
    replies: HashMap<String, Reply>,
    requests: Vec<WebhookRequest>,
}

/// A certificate for a server on this machine, and its key.
#[derive(Debug)]
pub struct WebhookIdentity {
    pair: Pair,
    /// The certificate as base64-encoded PEM, for the `caBundle` of a webhook configuration.
    pub ca_bundle: String,
}

impl WebhookIdentity {
    /// Generates a self-signed certificate.
    #[must_use]
    pub fn generate() -> Self {
        let pair = Pair::self_signed("webhook");
        Self { ca_bundle: STANDARD.encode(&pair.certificate), pair }
    }
}

/// An HTTPS webhook server that sends configured replies and records requests.
#[derive(Debug)]
pub struct WebhookServer {
    port: u16,
    state: Arc<Mutex<WebhookState>>,
    serving: JoinHandle<()>,
}

impl Drop for WebhookServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl WebhookServer {
    /// Starts the server on a free port. It allows requests to paths that have no reply set.
    ///
    /// *Errors*: no port is free.
    pub async fn start(identity: &WebhookIdentity) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("a port for a webhook")?;
        let port = listener.local_addr()?.port();
        let state = Arc::<Mutex<WebhookState>>::default();
        let acceptor = rig::sockets::tls_acceptor(&identity.pair);
        let serving = tokio::spawn(serve(listener, acceptor, Arc::clone(&state)));
        Ok(Self { port, state, serving })
    }

    /// The server's URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Sets the reply for later requests to `path`.
    pub fn set_reply(&self, path: &str, reply: Reply) {
        self.state().replies.insert(path.to_owned(), reply);
    }

    /// Returns the requests received since the last call.
    #[must_use]
    pub fn take_requests(&self) -> Vec<WebhookRequest> {
        std::mem::take(&mut self.state().requests)
    }

    fn state(&self) -> std::sync::MutexGuard<'_, WebhookState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, state: Arc<Mutex<WebhookState>>) {
    let mut lines = tokio::task::JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        let (acceptor, state) = (acceptor.clone(), Arc::clone(&state));
        lines.spawn(async move {
            let Ok(tls) = acceptor.accept(tcp).await else { return };
            let service = service_fn(|request| handle(Arc::clone(&state), request));
            let serving = hyper::server::conn::http1::Builder::new();
            // Some tests disconnect in the middle of a call.
            drop(serving.serve_connection(TokioIo::new(tls), service).await);
        });
    }
}

async fn handle(
    state: Arc<Mutex<WebhookState>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let target = request.uri().to_string();
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.map(|body| body.to_bytes());
    let review: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let reply = {
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.requests.push((target, review.clone()));
        state.replies.get(&path).cloned()
    };
    let converted =
        |edits| Some(Reply::Response(widget_conversion::convert(&review["request"], &edits)));
    let reply = match (review["kind"] == "ConversionReview", reply) {
        (true, None) => converted(Value::Null),
        (true, Some(Reply::Response(edits))) => converted(edits),
        (_, reply) => reply,
    };
    let (code, media, body) = match reply {
        None => (200, "application/json".to_owned(), reviewed(&review, json!({"allowed": true}))),
        Some(Reply::Response(response)) => {
            (200, "application/json".to_owned(), reviewed(&review, response))
        }
        Some(Reply::Raw(code, media, body)) => {
            let uid = review["request"]["uid"].as_str().unwrap_or_default();
            (code, media, body.replace("<uid>", uid))
        }
        Some(Reply::CallBack(port, object)) => {
            let allowed = call_back(port, &object).await.unwrap_or(false);
            (200, "application/json".to_owned(), reviewed(&review, json!({"allowed": allowed})))
        }
        Some(Reply::AllowAfter(delay)) => {
            crate::pause::pause(delay).await;
            (200, "application/json".to_owned(), reviewed(&review, json!({"allowed": true})))
        }
        Some(Reply::Hang) => std::future::pending().await,
    };
    let response = Response::builder().status(code).header("Content-Type", media);
    let response = response.body(Full::new(Bytes::from(body)));
    Ok(response.unwrap_or_else(|_| Response::new(Full::default())))
}

fn reviewed(review: &Value, mut response: Value) -> String {
    if response.get("uid").is_none() {
        response["uid"] = review["request"]["uid"].clone();
    }
    let (kind, api_version) = (&review["kind"], &review["apiVersion"]);
    json!({"kind": kind, "apiVersion": api_version, "response": response}).to_string()
}

/// Patches an object as the field manager `hook`, and returns whether that worked.
async fn call_back(port: u16, object: &str) -> Result<bool> {
    let client = crate::client::Client::new(port, crate::sides::TOKEN)?;
    let patch = Bytes::from(json!({"metadata": {"labels": {"seen": "yes"}}}).to_string());
    let headers = [("Content-Type", "application/merge-patch+json")];
    let response =
        client.send("PATCH", &format!("{object}?fieldManager=hook"), &headers, patch).await?;
    Ok(response.status.is_success())
}
