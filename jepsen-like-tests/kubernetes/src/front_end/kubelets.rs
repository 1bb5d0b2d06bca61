//! A probe of the requests that an API server sends to a kubelet. `requests.txt` creates the node,
//! whose kubelet is the stub server, and its pod.

use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::PROBE_TIMEOUT;
use super::sockets::websocket;
use crate::client::Client;
use crate::sides::TOKEN;

const POD: &str = "/api/v1/namespaces/default/pods/placed";
const SESSIONS: [&str; 6] = [
    "exec?container=200&command=a&command=b%20c&stdin=true&stdout=1&tty=true&unknown=1",
    "exec?container=200&stderr=true&stdout=false",
    "attach?container=200&stdin=true&stdout=true&stderr=true&tty=true&command=a",
    "attach?container=200",
    "portforward?ports=80,81",
    "portforward",
];

/// Returns the requests that the kubelet receives for sessions, and a log's WebSocket messages.
pub(super) async fn sessions(client: &Client) -> Result<Value> {
    let mut seen = Vec::new();
    for session in SESSIONS {
        let headers = [("Connection", "Upgrade"), ("Upgrade", "SPDY/3.1")];
        let target = format!("{POD}/{session}");
        let response = client.another().send("POST", &target, &headers, Bytes::new()).await?;
        ensure!(response.status == 418, "{session} did not reach the kubelet: {response:?}");
        seen.push(serde_json::from_slice(&response.body)?);
    }
    let bearer = format!("Bearer {TOKEN}");
    // The log stays open, because kube-apiserver drops a chunk that arrives with the end.
    for protocol in ["binary.k8s.io", "base64.binary.k8s.io"] {
        let headers = [("authorization", &*bearer), ("sec-websocket-protocol", protocol)];
        let socket = websocket(client, &format!("{POD}/log?container=endless"), &headers).await?;
        let mut socket = socket.map_err(|code| anyhow!("the upgrade returned {code}"))?.take(2);
        while let Some(Ok(message)) = timeout(PROBE_TIMEOUT, socket.next()).await? {
            seen.push(json!([message.is_text(), message.to_text()?]));
        }
    }
    Ok(seen.into())
}
