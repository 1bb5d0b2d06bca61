//! Reads each member's state digest from its status page, and compares the digests at the same
//! applied index.
//!
//! Must not know: how the digest is computed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::http_client;
use crate::process::POLL;

const STATE_PATH: &str = "/engram/state";

/// The response body of `GET /engram/state`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct StatePage {
    applied_index: u64,
    digest: String,
}

/// Returns whether a member serves a state digest at `url`. etcd has none, and neither has a port
/// that serves only gRPC.
pub(crate) async fn is_served(url: &str) -> bool {
    let response = http_client::send_request(url, "GET", STATE_PATH, "", &[]).await;
    response.is_ok_and(|response| response.code == 200)
}

/// Waits until all members have the same applied index, and returns a description if their digests
/// differ there.
pub async fn disagreement(urls: &[String], timeout: Duration) -> Result<Option<String>> {
    let deadline = Instant::now() + timeout;
    loop {
        let mut states = Vec::new();
        for url in urls {
            states.push(state(url).await?);
        }
        if states.iter().all(|state| state.applied_index == states[0].applied_index) {
            let same = states.iter().all(|state| *state == states[0]);
            return Ok((!same).then(|| format!("state digests differ: {states:?}")));
        }
        if Instant::now() > deadline {
            bail!("the members do not reach one applied index: {states:?}");
        }
        crate::pause::pause(POLL).await;
    }
}

async fn state(url: &str) -> Result<StatePage> {
    let body = get(url, STATE_PATH).await?;
    serde_json::from_str(&body).with_context(|| format!("{url}/engram/state returned {body:?}"))
}

/// Sends a plain HTTP GET request and returns the body, failing unless the status is 200.
pub async fn get(url: &str, path: &str) -> Result<String> {
    let address = url.strip_prefix("http://").context("an http URL")?;
    let mut socket = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    socket.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("an HTTP response")?;
    if !head.starts_with("HTTP/1.1 200") {
        bail!("{url}{path}: {}", head.lines().next().unwrap_or_default());
    }
    Ok(body.to_owned())
}
