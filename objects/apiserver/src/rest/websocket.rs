//! Serves watches, with one event per message, and logs over WebSocket.
//!
//! Invariant: messages from the client are limited in size, and are read and discarded.

use std::io;

use api_base::access::headers::text;
use api_base::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, stream};
use http::header::{
    AUTHORIZATION, CONNECTION, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use super::forward::ByteChunks;
use super::limits::{SEND_TIMEOUT, UNREAD_TIMEOUT};
use super::negotiate::Encoding;
use super::protobuf::LENGTH_BYTES;
use super::request_info::{self, RequestInfo};
use super::response::{self, HttpResponse};

/// The prefix of the subprotocol in which browsers send their token, because they cannot set
/// headers.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";
const BINARY_LOG: &str = "binary.k8s.io";
const BASE64_LOG: &str = "base64.binary.k8s.io";
const VERSION: &str = "13";
const READ_BUFFER_BYTES: usize = 1024;
const RECEIVED_BYTES_MAX: usize = 64 * 1024;
/// The size limit of the write buffer, which is above the largest event. It bounds the replies to
/// pings that a client does not read.
const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Returns whether a request asks to upgrade to WebSocket.
fn is_requested(headers: &HeaderMap) -> bool {
    request_info::header(headers, UPGRADE).eq_ignore_ascii_case("websocket")
}

/// Returns the pending connection upgrade if the request is for a WebSocket.
pub(crate) fn upgrade_of(info: &RequestInfo) -> Option<OnUpgrade> {
    info.upgrade.clone().filter(|_| is_requested(&info.headers))
}

/// Moves a token from the subprotocols to `Authorization`, so that it is never echoed or passed on.
///
/// *Errors*: 401 for several tokens, an invalid one, or one without another subprotocol.
pub(super) fn move_token(headers: &mut HeaderMap) -> Result<(), Status> {
    if !is_requested(headers) {
        return Ok(());
    }
    if headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().any(|list| text(list).is_err()) {
        return Err(Status::unauthorized());
    }
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        protocols(headers).partition(|name| name.starts_with(TOKEN_PROTOCOL));
    let token = match tokens[..] {
        [] => return Ok(()),
        [token] if !others.is_empty() => {
            values::base64::decode_raw_url(&token[TOKEN_PROTOCOL.len()..]).ok()
        }
        _ => None,
    };
    let bearer = token.map(|token| HeaderValue::try_from([&b"Bearer "[..], &token].concat()));
    let (Some(Ok(bearer)), Ok(others)) =
        (bearer, HeaderValue::try_from(others.join(",").into_bytes()))
    else {
        return Err(Status::unauthorized());
    };
    headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
    headers.entry(AUTHORIZATION).or_insert(bearer);
    Ok(())
}

/// Returns the subprotocols that a client offers, in order of preference.
pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().flat_map(text);
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

/// Completes the WebSocket handshake, then sends the watch events.
pub(super) fn serve_watch(
    info: &RequestInfo,
    upgrade: OnUpgrade,
    encoding: Encoding,
    events: BoxStream<'static, Bytes>,
) -> HttpResponse {
    let messages = events.map(move |event| match encoding {
        Encoding::Protobuf => Ok(Message::Binary(event.slice(LENGTH_BYTES..))),
        _ => event.try_into().map(Message::Text).map_err(io::Error::other),
    });
    let response = accept(info, upgrade, protocols(&info.headers).next(), messages.boxed());
    // Compat: the `Origin` header is required, but may have any value.
    if response.status().is_informational() && info.header(ORIGIN).is_empty() {
        return response::bare(StatusCode::FORBIDDEN);
    }
    response
}

/// Completes the WebSocket handshake, then sends a log. Compat: the first message is empty.
pub(crate) fn serve_log(info: &RequestInfo, upgrade: OnUpgrade, log: ByteChunks) -> HttpResponse {
    let protocol = protocols(&info.headers).find(|it| [BINARY_LOG, BASE64_LOG].contains(it));
    if protocol.is_none() && protocols(&info.headers).next().is_some() {
        let reason = format!("logs require the subprotocol {BINARY_LOG} or {BASE64_LOG}");
        return response::text(StatusCode::FORBIDDEN, reason);
    }
    let is_text = protocol == Some(BASE64_LOG);
    let messages = stream::iter([Ok(Bytes::new())]).chain(log).map_ok(move |chunk| {
        if is_text { Message::text(STANDARD.encode(chunk)) } else { Message::Binary(chunk) }
    });
    accept(info, upgrade, protocol, messages.boxed())
}

/// Completes the WebSocket handshake, then sends the messages. An error in the stream aborts the
/// connection.
pub(crate) fn accept(
    info: &RequestInfo,
    upgrade: OnUpgrade,
    protocol: Option<&str>,
    messages: BoxStream<'static, io::Result<Message>>,
) -> HttpResponse {
    let key = info.header(SEC_WEBSOCKET_KEY);
    if key.is_empty() {
        return response::text(StatusCode::BAD_REQUEST, "mismatch challenge/response");
    }
    if info.header(SEC_WEBSOCKET_VERSION) != VERSION {
        let mut response =
            response::text(StatusCode::BAD_REQUEST, "missing or bad WebSocket Version");
        response::header(&mut response, SEC_WEBSOCKET_VERSION, VERSION);
        return response;
    }
    let mut response =
        response::switch_protocols(HeaderMap::new(), Box::pin(send(upgrade, messages)));
    response::header(&mut response, CONNECTION, "Upgrade");
    response::header(&mut response, UPGRADE, "websocket");
    response::header(&mut response, SEC_WEBSOCKET_ACCEPT, &derive_accept_key(key.as_bytes()));
    if let Some(protocol) = protocol {
        response::header(&mut response, SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response
}

async fn send(upgrade: OnUpgrade, mut messages: BoxStream<'static, io::Result<Message>>) {
    let Ok(connection) = upgrade.await else { return };
    let limits = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_write_buffer_size(UNSENT_BYTES_MAX)
        .max_frame_size(Some(RECEIVED_BYTES_MAX))
        .max_message_size(Some(RECEIVED_BYTES_MAX));
    let connection = TokioIo::new(connection);
    let mut socket = WebSocketStream::from_raw_socket(connection, Role::Server, Some(limits)).await;
    loop {
        let message = tokio::select! {
            message = messages.next() => message,
            received = socket.next() => match received {
                Some(Ok(_)) => continue,
                _ => return,
            },
        };
        let Some(message) = message else { break };
        let Ok(message) = message else { return };
        if !matches!(timeout(SEND_TIMEOUT, socket.send(message)).await, Ok(Ok(()))) {
            return;
        }
    }
    let close = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    // A failure is harmless here, because it means that the client has disconnected.
    drop(timeout(UNREAD_TIMEOUT, socket.close(Some(close))).await);
    // A socket that is closed with unread bytes is reset, and loses its last messages.
    drop(timeout(UNREAD_TIMEOUT, socket.count()).await);
}
