//! The gateway over a WebSocket: each incoming message is a chunk of the request body, and each
//! line of the response is sent as a message. Browsers have no other way to stream a request.
//!
//! Invariant: a client that does not read blocks only its own call; messages wait in a channel of
//! capacity one. Compat: follows etcd's WebSocket proxy; the token may come as the sub-protocol
//! `Bearer, <token>` or in the cookie `token`, because browsers cannot set headers on a WebSocket.

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts as _;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use futures::{SinkExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Gateway, TrailingBytes};

/// Returns whether the request headers request a WebSocket upgrade.
pub(super) fn is_upgrade_request(headers: &HeaderMap) -> bool {
    let has = |name: header::HeaderName, word: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|part| part.trim().eq_ignore_ascii_case(word))
    };
    has(header::CONNECTION, "upgrade") && has(header::UPGRADE, "websocket")
}

/// Upgrades the connection to a WebSocket and runs the call over it.
pub(super) async fn upgrade(gateway: Gateway, parts: &mut Parts) -> Response {
    let upgrade = match WebSocketUpgrade::from_request_parts(parts, &()).await {
        Ok(upgrade) => upgrade.max_message_size(gateway.0.value_bytes_max),
        Err(rejection) => return rejection.into_response(),
    };
    let mut inner = parts.clone();
    // Compat: the call is treated as a POST, regardless of the request's method.
    inner.method = Method::POST;
    if let Some(token) = token(&parts.headers) {
        inner.headers.insert(header::AUTHORIZATION, token);
    }
    upgrade.protocols(["Bearer"]).on_upgrade(move |socket| proxy_call(gateway, inner, socket))
}

/// Returns the `Authorization` header that the cookie or the sub-protocol stands for.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = headers.get(header::SEC_WEBSOCKET_PROTOCOL);
    let protocol = String::from_utf8_lossy(protocol.map_or(&[], HeaderValue::as_bytes));
    let bearer = protocol.split_once("Bearer,").map(|(_, token)| token.trim_ascii().as_bytes());
    HeaderValue::from_bytes(&[b"Bearer ", token_cookie(headers).or(bearer)?].concat()).ok()
}

/// Returns the value of the first valid cookie named `token`. Compat: Go skips an invalid cookie
/// and reads the rest of its header, and it removes quotes around a value.
fn token_cookie(headers: &HeaderMap) -> Option<&[u8]> {
    let lines = headers.get_all(header::COOKIE).into_iter().map(HeaderValue::as_bytes);
    lines.flat_map(|line| line.split(|byte| *byte == b';')).find_map(|cookie| {
        let mut parts = cookie.trim_ascii().splitn(2, |byte| *byte == b'=');
        let (name, value) = (parts.next()?.trim_ascii(), parts.next().unwrap_or_default());
        let value = match value {
            [b'"', inner @ .., b'"'] => inner,
            _ => value,
        };
        let is_valid = |byte: &u8| matches!(byte, b' '..=b'~') && !b"\"\\".contains(byte);
        (name == b"token" && value.iter().all(is_valid)).then_some(value)
    })
}

/// Runs one call over a WebSocket, until the client disconnects or the response ends.
async fn proxy_call(gateway: Gateway, parts: Parts, socket: WebSocket) {
    let (mut out, mut incoming) = socket.split();
    let (chunks, body) = mpsc::channel::<Result<Bytes, std::convert::Infallible>>(1);
    let reading = async move {
        while let Some(Ok(message)) = incoming.next().await {
            let payload = match message {
                Message::Text(text) => Bytes::from(text),
                Message::Binary(bytes) => bytes,
                Message::Ping(_) | Message::Pong(_) => continue,
                Message::Close(_) => return,
            };
            let line = [payload.as_ref(), b"\n"].concat();
            if chunks.send(Ok(line.into())).await.is_err() {
                // The call accepts no more requests. Responses continue until the client
                // disconnects.
                while let Some(Ok(message)) = incoming.next().await {
                    if matches!(message, Message::Close(_)) {
                        return;
                    }
                }
                return;
            }
        }
    };
    let writing = async move {
        let body = Body::from_stream(ReceiverStream::new(body));
        let response = gateway.handle_parts(&parts, body, TrailingBytes::Left).await;
        let mut lines = response.into_body().into_data_stream();
        while let Some(Ok(line)) = lines.next().await {
            let text = String::from_utf8_lossy(&line);
            if out.send(Message::Text(text.trim_end().into())).await.is_err() {
                return;
            }
        }
        drop(out.send(Message::Close(None)).await);
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
    }
}
