//! Tests request smuggling: HTTP/1 requests whose end a proxy and a server might place differently.
//!
//! Invariant: no second request is served after such bytes, so the smuggled request writes nothing.
//!
//! Must not know: how the server reads a request.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{BadInputOutcome, guard};
use crate::http_client::address;
use crate::process::Member;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const CASE_BYTES_MAX: u64 = 32 << 20;

/// The smuggled second request: a put of a key that no other request writes.
const SMUGGLED: &str = "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 33\r\n\r\n\
                        {\"key\":\"c211Z2c=\",\"value\":\"YQ==\"}\n";

/// The cases, each with its name and the ambiguous headers and body of a range request.
const CASES: &[(&str, &str, &str)] = &[
    ("a length and chunks", "Content-Length: 200\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"),
    ("two lengths", "Content-Length: 2\r\nContent-Length: 20\r\n", "{}"),
    ("a space before the colon", "Content-Length : 2\r\n", "{}"),
];

/// Runs all cases against Engram only. Go's HTTP server is equally strict.
pub(super) async fn run(member: &Member, outcome: &mut BadInputOutcome) -> Result<()> {
    for (name, headers, body) in CASES {
        let result = check_case(member, headers, body).await;
        outcome.check(38, name, result);
    }
    Ok(())
}

async fn check_case(member: &Member, headers: &str, body: &str) -> Result<()> {
    let before = guard::before(member).await?;
    let mut stream = TcpStream::connect(address(member.client_url())).await?;
    let request = format!("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\n{headers}\r\n{body}{SMUGGLED}");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    let read = tokio::time::timeout(RESPONSE_TIMEOUT, stream.read_to_end(&mut response)).await;
    read.context("the connection stays open")?.context("reading the response")?;
    let response = String::from_utf8_lossy(&response);
    ensure!(response.matches("HTTP/1.1 200").count() <= 1, "two responses: {response}");
    guard::after(member, before, CASE_BYTES_MAX).await
}
