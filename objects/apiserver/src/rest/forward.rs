//! Code shared by all forwarded requests: to extension servers, kubelets and pods.
//!
//! Invariants: the backend never sees the client's credential. Data is never read faster than the
//! other side accepts it. If the backend aborts its response, the response to the client is aborted
//! too.

use std::io;
use std::time::Duration;

use api_base::access::front_proxy::RequestHeaders;
use api_base::access::headers::text;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::header::{CONNECTION, COOKIE, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::limits::{SEND_TIMEOUT, UNREAD_TIMEOUT};
use super::request_info::RequestInfo;
use super::response::{self, Body, HttpResponse};
use super::state::ApiState;

/// The hop-by-hop headers, which are not forwarded. *Source*: RFC 9110, 7.6.1.
const HOP_BY_HOP_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const TUNNEL_BUFFER_BYTES: usize = 16 * 1024;

/// A body that is streamed in chunks.
pub(crate) type ByteChunks = BoxStream<'static, io::Result<Bytes>>;

/// Returns the client's headers to forward to the backend, with `more` added.
pub(crate) fn headers(
    state: &ApiState,
    info: &RequestInfo,
    more: &[(&'static str, &str)],
) -> Result<HeaderMap, http::Error> {
    let (standard, configured) =
        (RequestHeaders::standard(), state.authenticator.request_headers());
    let mut headers = end_to_end(&info.headers, &|name| {
        matches!(name.as_str(), "authorization" | "expect" | "host")
            // A nonzero `Content-Length` is recomputed from the body.
            || (name == "content-length" && info.headers[name] != "0")
            || name.as_str().starts_with("impersonate-")
            || standard.contains(name)
            || configured.is_some_and(|configured| configured.contains(name))
    });
    // HTTP/2 may send each cookie in a separate header, but HTTP/1.1 requires a single header.
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let cookies = HeaderValue::try_from(cookies.join(&b"; "[..]))?;
        headers.try_insert(COOKIE, cookies)?;
    }
    let earlier = info.headers.get_all("x-forwarded-for").iter().flat_map(text);
    let peer = info.peer.map(|peer| peer.to_string());
    let forwarded_for = earlier.chain(peer.as_deref()).collect::<Vec<_>>().join(", ");
    let mut own = more.to_vec();
    own.push(("x-forwarded-for", &forwarded_for));
    if info.upgrade.is_some() {
        own.extend([("connection", "Upgrade"), ("upgrade", info.header(UPGRADE))]);
    }
    for (name, value) in own {
        headers.try_insert(name, HeaderValue::from_bytes(value.as_bytes())?)?;
    }
    Ok(headers)
}

/// Returns the headers that are neither hop-by-hop nor matched by `is_dropped`.
fn end_to_end(headers: &HeaderMap, is_dropped: &dyn Fn(&HeaderName) -> bool) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| !is_dropped(name));
    let mut kept: HeaderMap = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    let listed = headers.get_all(CONNECTION).iter().flat_map(text);
    for name in listed.flat_map(|names| names.split(',')).chain(HOP_BY_HOP_HEADERS) {
        kept.remove(name.trim());
    }
    kept
}

/// Only one of the client and the server wants to switch protocols.
#[derive(Debug, thiserror::Error)]
#[error("invalid upgrade response: status code {}", .0.as_u16())]
pub(crate) struct InvalidUpgrade(StatusCode);

/// Converts a backend's response into the response for the client: a stream, or an upgraded
/// connection.
///
/// *Errors*: only one side wants to upgrade the protocol.
pub(crate) fn relay_response(
    info: &RequestInfo,
    mut response: Response<Incoming>,
) -> Result<HttpResponse, InvalidUpgrade> {
    let code = response.status();
    let switches = code == StatusCode::SWITCHING_PROTOCOLS;
    if let Some(client) = info.upgrade.clone().filter(|_| switches) {
        let server = hyper::upgrade::on(&mut response);
        let headers = response.into_parts().0.headers;
        return Ok(response::switch_protocols(headers, Box::pin(tunnel(client, server))));
    }
    if switches || (info.upgrade.is_some() && code.as_u16() < 400) {
        return Err(InvalidUpgrade(code));
    }
    let (head, body) = response.into_parts();
    let mut relayed = Response::new(Body::fallible(chunks(body)));
    *relayed.status_mut() = code;
    *relayed.headers_mut() = end_to_end(&head.headers, &|_| false);
    Ok(relayed)
}

/// Streams the bytes of a body as they arrive.
pub(crate) fn chunks(body: Incoming) -> ByteChunks {
    body.into_data_stream().map(|chunk| chunk.map_err(io::Error::other)).boxed()
}

/// Copies bytes in both directions until one side has closed and the other has had time to finish.
async fn tunnel(client: OnUpgrade, server: OnUpgrade) {
    let Ok((client, server)) = tokio::try_join!(client, server) else { return };
    let (mut from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let (mut from_server, mut to_server) = tokio::io::split(TokioIo::new(server));
    let down = async {
        copy(&mut from_server, &mut to_client).await;
        // A socket that is closed while the client is still sending is reset, and loses its last
        // bytes.
        close(&mut to_client, SEND_TIMEOUT).await;
    };
    let up = async {
        copy(&mut from_client, &mut to_server).await;
        // After the backend has closed, the client may still be reading its remaining bytes.
        copy(&mut from_client, &mut tokio::io::sink()).await;
        close(&mut to_server, UNREAD_TIMEOUT).await;
    };
    tokio::select! {
        () = down => {}
        () = up => {}
    }
}

type TunnelExit = dyn AsyncWrite + Send + Unpin;

/// Copies bytes until either side closes. Unlike tokio's `copy`, it delivers the bytes that it read
/// before an error.
async fn copy(from: &mut (dyn AsyncRead + Send + Unpin), to: &mut TunnelExit) {
    let mut buffer = vec![0; TUNNEL_BUFFER_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..count]).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
}

/// Signals the end of the data to one side, and gives it time to finish.
async fn close(to: &mut TunnelExit, linger: Duration) {
    let end = tokio::time::Instant::now() + linger;
    drop(tokio::time::timeout_at(end, to.shutdown()).await);
    tokio::time::sleep_until(end).await;
}
