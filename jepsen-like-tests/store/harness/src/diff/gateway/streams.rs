//! Compares watches over line-delimited HTTP and over WebSockets. Both servers must deliver the
//! same events.
//!
//! Must not know: the expected events.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::compare::{mask_line, revision};
use super::{GatewayOutcome, UrlPair};
use crate::http_client::{OpenResponse, address, send_request};

/// Returns the JSON request that watches all keys from revision `from`.
fn create(from: i64) -> String {
    format!(
        "{{\"create_request\":{{\"key\":\"AA==\",\"range_end\":\"AA==\",\"prev_kv\":true,\
         \"start_revision\":\"{from}\"}}}}"
    )
}

/// Compares the HTTP and WebSocket streams of both servers.
pub(super) async fn run(pair: UrlPair<'_>, outcome: &mut GatewayOutcome) -> Result<()> {
    let from = revision(pair[0]).await? + 1;
    for url in pair {
        for body in
            [r#"{"key":"d2F0Y2hlZA==","value":"MQ=="}"#, r#"{"key":"d2F0Y2hlZA==","value":"Mg=="}"#]
        {
            send_request(url, "POST", "/v3/kv/put", "", body.as_bytes()).await?;
        }
        send_request(url, "POST", "/v3/kv/deleterange", "", br#"{"key":"d2F0Y2hlZA=="}"#).await?;
    }
    let (reference, actual) =
        tokio::join!(watch_over_http(pair[0], from), watch_over_http(pair[1], from));
    outcome.add(difference("a watch as lines", reference, actual));
    let (reference, actual) =
        tokio::join!(watch_over_websocket(pair[0], from), watch_over_websocket(pair[1], from));
    outcome.add(difference("a watch over a WebSocket", reference, actual));
    let (reference, actual) =
        tokio::join!(keep_alive_over_websocket(pair[0]), keep_alive_over_websocket(pair[1]));
    outcome.add(difference("keep-alives over a WebSocket", reference, actual));
    Ok(())
}

/// Describes how two streams differ. A stream that could not be read is always a finding, even if
/// the other one failed in the same way.
fn difference(
    what: &str,
    reference: Result<Vec<String>>,
    actual: Result<Vec<String>>,
) -> Option<String> {
    let [reference, actual] =
        [reference, actual].map(|lines| lines.map_err(|error| format!("{error:#}")));
    (reference.is_err() || reference != actual)
        .then(|| format!("{what}\n    etcd:   {reference:#?}\n    engram: {actual:#?}"))
}

/// Collects the creation response and three events of a watch, with one string per event, because
/// servers may batch events differently.
struct Events(Vec<String>);

impl Events {
    fn take(&mut self, line: &str) -> Result<()> {
        let response: Value = serde_json::from_str(line)?;
        match response["result"]["events"].as_array() {
            Some(events) => self.0.extend(events.iter().map(Value::to_string)),
            None => self.0.push(without_revision(line)),
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.0.len() >= 4
    }
}

/// Removes the header from a watch response, because its revision depends on when the response was
/// sent.
fn without_revision(line: &str) -> String {
    let mut value: Value = serde_json::from_str(&mask_line("/v3/watch", line)).unwrap_or_default();
    if let Some(result) = value["result"].as_object_mut() {
        result.remove("header");
    }
    value.to_string()
}

async fn watch_over_http(url: &str, from: i64) -> Result<Vec<String>> {
    let mut open = OpenResponse::post(url, "/v3/watch", "", &create(from)).await?;
    let mut events = Events(Vec::new());
    while !events.is_complete() {
        events.take(&open.next().await?)?;
    }
    Ok(events.0)
}

/// A WebSocket client connection.
pub(crate) type Socket =
    tokio_tungstenite::WebSocketStream<tokio_tungstenite::MaybeTlsStream<tokio::net::TcpStream>>;

/// Opens a WebSocket to a path of a member. The token is passed as a subprotocol, as etcd's
/// WebSocket proxy expects.
pub(crate) async fn socket(url: &str, path: &str, token: Option<&str>) -> Result<Socket> {
    let mut request = format!("ws://{}{path}", address(url)).into_client_request()?;
    if let Some(token) = token {
        let value = format!("Bearer, {token}").parse()?;
        request.headers_mut().insert("sec-websocket-protocol", value);
    }
    // Disable Nagle's algorithm, or each small message would wait until the previous one is
    // acknowledged.
    let connected = tokio_tungstenite::connect_async_with_config(request, None, true).await;
    let (socket, _) = connected.context("no WebSocket")?;
    Ok(socket)
}

/// Receives the next text message, skipping pings and pongs.
pub(crate) async fn next(socket: &mut Socket) -> Result<String> {
    use tokio_stream::StreamExt as _;
    loop {
        match socket.next().await.context("the socket has ended")?? {
            Message::Text(text) => return Ok(text.to_string()),
            Message::Ping(_) | Message::Pong(_) => {}
            other => bail!("no text: {other:?}"),
        }
    }
}

/// Sends one text message.
pub(crate) async fn send(socket: &mut Socket, text: String) -> Result<()> {
    use futures::SinkExt as _;
    Ok(socket.send(Message::text(text)).await?)
}

async fn watch_over_websocket(url: &str, from: i64) -> Result<Vec<String>> {
    let mut socket = socket(url, "/v3/watch", None).await?;
    send(&mut socket, create(from)).await?;
    let mut events = Events(Vec::new());
    while !events.is_complete() {
        events.take(&next(&mut socket).await?)?;
    }
    Ok(events.0)
}

async fn keep_alive_over_websocket(url: &str) -> Result<Vec<String>> {
    let mut socket = socket(url, "/v3/lease/keepalive", None).await?;
    let mut responses = Vec::new();
    for id in ["700", "12"] {
        send(&mut socket, format!("{{\"ID\":\"{id}\"}}")).await?;
        responses.push(mask_line("/v3/lease/keepalive", &next(&mut socket).await?));
    }
    Ok(responses)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::difference;

    #[test]
    fn the_same_error_on_both_sides_is_a_finding() {
        let failed = || Err(anyhow!("no WebSocket"));
        assert!(difference("a watch", failed(), failed()).is_some());
        let lines = || Ok(vec!["created".to_owned()]);
        assert_eq!(difference("a watch", lines(), lines()), None);
    }
}
