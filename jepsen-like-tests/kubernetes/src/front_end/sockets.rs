//! Connections that the plain client cannot make: with a client certificate, with a partly sent
//! request, or upgraded to a WebSocket.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rig::sockets::{client_verifier, load_identity, server_builder};
use rig::x509::{DAY, Issuer, Pair, now};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use super::PROBE_TIMEOUT;
use crate::client::Client;
use crate::diff::protobuf;
use crate::sides::TOKEN;

pub(super) type TlsSocket = TlsStream<TcpStream>;

/// A certificate authority that is generated for one test run and issues its TLS certificates.
pub(crate) struct Certificates {
    pub(crate) ca: Issuer,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        Self { ca: Issuer::new("front-end") }
    }

    pub(super) fn ca_bundle(&self) -> String {
        STANDARD.encode(&self.ca.pair.certificate)
    }

    /// Issues a certificate and key for a client or server with this name.
    pub(crate) fn chain(&self, name: &str) -> Pair {
        self.ca.issue_for_hosts(name, &[name], 1, now() - DAY..now() + DAY)
    }

    /// Returns the TLS settings of a server with this name, which needs a client certificate.
    pub(crate) fn build_acceptor(&self, name: &str) -> Result<TlsAcceptor> {
        let tls = server_builder()
            .with_client_cert_verifier(client_verifier(&self.ca.pair.certificate).build()?)
            .with_cert_resolver(load_identity(&self.chain(name)));
        Ok(Arc::new(tls).into())
    }

    /// Returns the flags for an API server that acts as the proxy `front` and trusts authenticating
    /// proxies with that name.
    pub(super) fn flags(&self, folder: &Path) -> Result<Vec<String>> {
        let Pair { certificate, key } = self.chain("front");
        let file = |flag: &str, pem: String| -> Result<String> {
            std::fs::write(folder.join(flag), pem)?;
            Ok(format!("--{flag}={}", folder.join(flag).display()))
        };
        Ok(vec![
            file("kubelet-client-certificate", certificate.clone())?,
            file("kubelet-client-key", key.clone())?,
            file("proxy-client-cert-file", certificate)?,
            file("proxy-client-key-file", key)?,
            file("requestheader-client-ca-file", self.ca.pair.certificate.clone())?,
            file("client-ca-file", Self::new().ca.pair.certificate)?,
            "--requestheader-allowed-names=front".to_owned(),
            "--requestheader-username-headers=X-Remote-User,X-Login".to_owned(),
            "--requestheader-uid-headers=X-Remote-Uid".to_owned(),
            "--requestheader-group-headers=X-Remote-Group".to_owned(),
            "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
            "--anonymous-auth=false".to_owned(),
        ])
    }
}

pub(super) async fn connect(client: &Client, identity: Option<Pair>) -> Result<TlsSocket> {
    let tls = rig::sockets::client_config(None, identity.as_ref());
    let tcp = TcpStream::connect(("127.0.0.1", client.port())).await?;
    Ok(TlsConnector::from(Arc::new(tls)).connect("localhost".try_into()?, tcp).await?)
}

/// Returns the status and the body's length of a HEAD request over HTTP/2.
pub(super) async fn head_over_http2(client: &Client) -> Result<Value> {
    let mut tls = rig::sockets::client_config(None, None);
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tcp = TcpStream::connect(("127.0.0.1", client.port())).await?;
    let socket = TlsConnector::from(Arc::new(tls)).connect("localhost".try_into()?, tcp).await?;
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    let request = http::Request::head("https://localhost/readyz")
        .header("authorization", format!("Bearer {TOKEN}"));
    let (head, body) = sender.send_request(request.body(String::new())?).await?.into_parts();
    let body = body.collect().await?.to_bytes();
    Ok(json!([head.status.as_u16(), body.len()]))
}

/// Sends the headers of a SelfSubjectReview request. The request stays in flight until
/// [`end_review`] sends the body.
pub(super) async fn begin_review(
    client: &Client,
    identity: Option<Pair>,
    headers: &str,
) -> Result<TlsSocket> {
    let mut socket = connect(client, identity).await?;
    let head = format!(
        "POST /apis/authentication.k8s.io/v1/selfsubjectreviews HTTP/1.0\r\n\
         Content-Type: application/json\r\nContent-Length: 2\r\n{headers}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await?;
    socket.flush().await?;
    Ok(socket)
}

/// Completes a pending SelfSubjectReview request by sending its body. Returns the status code and
/// the authenticated user.
pub(super) async fn end_review(mut socket: TlsSocket) -> Result<Value> {
    let mut response = Vec::new();
    // A server that rejects the request may close early without a TLS close_notify. Ignore I/O
    // errors and use its response.
    drop(socket.write_all(b"{}").await);
    drop(timeout(PROBE_TIMEOUT, socket.read_to_end(&mut response)).await?);
    let response = String::from_utf8(response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    Ok(json!({"code": head.split(' ').nth(1), "user": body["status"]["userInfo"]}))
}

/// Opens a WebSocket, or returns the status code with which the upgrade was rejected.
pub(super) async fn websocket(
    client: &Client,
    path: &str,
    headers: &[(&'static str, &str)],
) -> Result<Result<WebSocketStream<TlsSocket>, u16>> {
    let mut request = format!("wss://localhost{path}").into_client_request()?;
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse()?);
    }
    match timeout(PROBE_TIMEOUT, client_async(request, connect(client, None).await?)).await? {
        Ok((socket, _)) => Ok(Ok(socket)),
        Err(Error::Http(response)) => Ok(Err(response.status().as_u16())),
        Err(error) => Err(error.into()),
    }
}

/// Opens watches over WebSocket with valid and invalid handshakes, and returns the results.
pub(super) async fn watches(client: &Client) -> Result<Value> {
    let bearer = format!("Bearer {TOKEN}");
    let (known, origin) = (("authorization", &*bearer), ("origin", "https://localhost"));
    let token = format!("base64url.bearer.authorization.k8s.io.{}", URL_SAFE_NO_PAD.encode(TOKEN));
    let [valid, invalid, twice] =
        ["", "!", &format!(",{token}")].map(|it| format!("chat,{token}{it}"));
    let protocol = "sec-websocket-protocol";
    let cases: [&[(&str, &str)]; 8] = [
        &[known, origin],
        &[known, origin, ("accept", "application/vnd.kubernetes.protobuf")],
        &[origin, (protocol, &valid)],
        &[origin, (protocol, &invalid)],
        &[origin, (protocol, &twice)],
        &[origin, (protocol, &token)],
        &[known, origin, ("sec-websocket-version", "8")],
        &[known],
    ];
    let seen = futures::future::try_join_all(cases.map(|headers| watch(client, headers))).await?;
    ensure!(seen[..3].iter().all(|messages| messages[1]["name"] == "b"), "{seen:?}");
    Ok(seen.into())
}

/// Returns the first two messages of a watch over WebSocket, and the server's reply to closing it.
async fn watch(client: &Client, headers: &[(&'static str, &str)]) -> Result<Value> {
    let path = "/api/v1/namespaces/default/configmaps?watch=1&labelSelector=in%3Dprotobuf";
    let mut socket = match websocket(client, path, headers).await? {
        Ok(socket) => socket,
        Err(code) => return Ok(code.into()),
    };
    let mut seen = Vec::new();
    while let Some(Ok(message)) = timeout(PROBE_TIMEOUT, socket.next()).await? {
        let event = match &message {
            Message::Text(text) => serde_json::from_str(text)?,
            Message::Binary(bytes) => protobuf::event(bytes).context("no event")?,
            _ => Value::Null,
        };
        let name = &event["object"]["metadata"]["name"];
        seen.push(json!({"text": message.is_text(), "type": event["type"], "name": name}));
        if seen.len() == 2 {
            socket.close(None).await?;
        }
    }
    Ok(seen.into())
}
