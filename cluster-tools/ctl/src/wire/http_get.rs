//! A minimal HTTP/1.0 GET client, sufficient for `/metrics`, `/health` and `/version`.
//!
//! Invariants: at most [`BODY_BYTES_MAX`] of the response are read; the whole exchange ends by the
//! deadline.
//!
//! Must not know: what the body means.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Address, DialOptions, open, root_cause};
use crate::ToolError;

/// The maximum size of a response, which exceeds the size of any member's metrics.
const BODY_BYTES_MAX: u64 = 32 << 20;

/// A successful HTTP response, with status 200.
#[derive(Debug)]
pub(crate) struct FetchedPage {
    /// The `Date` header, which shows the server's clock to the second.
    pub(crate) date: Option<String>,
    pub(crate) body: String,
}

/// Fetches `path` from an endpoint.
///
/// *Errors*: `Connection` with the cause, or with the status line if the status is not 200.
pub(crate) async fn get(
    dialing: &DialOptions,
    endpoint: &str,
    path: &str,
    deadline: Duration,
) -> Result<FetchedPage, ToolError> {
    let failed = |reason: String| ToolError::Connection { endpoint: endpoint.into(), reason };
    let address = dialing.address(endpoint)?;
    let request = send_get(dialing, &address, path);
    let response = tokio::time::timeout(deadline, request)
        .await
        .map_err(|_| failed(format!("GET {path} timed out")))?
        .map_err(|error| failed(root_cause(&error)))?;
    let text = String::from_utf8_lossy(&response);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) != Some("200") {
        return Err(failed(format!("GET {path}: {status}")));
    }
    let date = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("date").then(|| value.trim().to_owned())
    });
    Ok(FetchedPage { date, body: body.to_owned() })
}

async fn send_get(
    dialing: &DialOptions,
    address: &Address,
    path: &str,
) -> std::io::Result<Vec<u8>> {
    let tls = if address.tls() {
        let config = dialing.tls_config().map_err(std::io::Error::other)?;
        let mut plain_http = (*config).clone();
        plain_http.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(Arc::new(plain_http))
    } else {
        None
    };
    let mut stream = open(address, tls).await?;
    // With HTTP/1.0 the response is not chunked, and the server closes the connection after it.
    let request = format!(
        "GET {path} HTTP/1.0\r\nHost: {}\r\nConnection: close\r\n\r\n",
        address.authority()
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    match stream.take(BODY_BYTES_MAX).read_to_end(&mut response).await {
        Ok(_) => Ok(response),
        // A TLS peer that closes without `close_notify` has still sent the whole response.
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(response),
        Err(error) => Err(error),
    }
}
