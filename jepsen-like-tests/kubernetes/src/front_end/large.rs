//! Probes of responses that exceed a buffer: a watch that is not read, and compressed bodies.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::time::timeout;

use super::PROBE_TIMEOUT;
use super::sockets::{TlsSocket, connect};
use crate::client::Client;
use crate::diff::steps::JSON;
use crate::sides::TOKEN;

const MAPS: &str = "/api/v1/namespaces/kube-public/configmaps";
/// The number of objects, which together exceed the buffers of a socket and of a watcher.
const OBJECTS: usize = 200;
const OBJECT_BYTES: usize = 40_000;

/// Checks that a client which stalls, and resumes if its watch is ended, gets every event once.
pub(super) async fn stalled_watch(client: &Client) -> Result<Value> {
    let list = client.send("GET", MAPS, &[], Bytes::new()).await?;
    let mut last: Value = serde_json::from_slice(&list.body)?;
    let mut lines = watch_after(client, &last).await?;
    for number in 0..OBJECTS {
        let data = json!({"k": "x".repeat(OBJECT_BYTES)});
        let body = json!({"metadata": {"name": number.to_string()}, "data": data}).to_string();
        let response = client.send("POST", MAPS, &[("Content-Type", JSON)], body.into()).await?;
        ensure!(response.status == 201, "a create returned {}", response.status);
    }
    for number in 0..OBJECTS {
        let mut event = next_event(&mut lines).await?;
        if event.is_none() {
            lines = watch_after(client, &last).await?;
            event = next_event(&mut lines).await?;
        }
        last = event.context("the resumed watch has no event")?["object"].take();
        let name = last["metadata"]["name"].as_str();
        ensure!(name == Some(&number.to_string()), "event {number} is for {name:?}");
    }
    Ok(Value::Null)
}

async fn watch_after(client: &Client, last: &Value) -> Result<Lines<BufReader<TlsSocket>>> {
    let version = last["metadata"]["resourceVersion"].as_str().context("no resourceVersion")?;
    let mut socket = connect(client, None).await?;
    let head = format!(
        "GET {MAPS}?watch=1&resourceVersion={version} HTTP/1.0\r\n\
         Authorization: Bearer {TOKEN}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await?;
    socket.flush().await?;
    Ok(BufReader::new(socket).lines())
}

/// Returns the next event, skipping the response's headers, or `None` if the watch has ended.
async fn next_event(lines: &mut Lines<BufReader<TlsSocket>>) -> Result<Option<Value>> {
    while let Ok(Some(line)) = timeout(PROBE_TIMEOUT, lines.next_line()).await? {
        if let Ok(event) = serde_json::from_str(&line) {
            return Ok(Some(event));
        }
    }
    Ok(None)
}

/// Returns the encodings of small and large lists of the objects that [`stalled_watch`] created.
pub(super) async fn compression(client: &Client) -> Result<Value> {
    let mut seen = Vec::new();
    for limit in [1, 5] {
        for media in [JSON, "application/yaml", "application/vnd.kubernetes.protobuf"] {
            for encoding in ["gzip", "br, gzip", "br"] {
                let headers = [("Accept", media), ("Accept-Encoding", encoding)];
                let target = format!("{MAPS}?limit={limit}");
                let response = client.send("GET", &target, &headers, Bytes::new()).await?;
                let header = |name: &str| response.headers.get(name)?.to_str().ok();
                let is_gzip = response.body.starts_with(&[0x1f, 0x8b]);
                seen.push(json!([header("content-encoding"), header("vary"), is_gzip]));
            }
        }
    }
    Ok(seen.into())
}
