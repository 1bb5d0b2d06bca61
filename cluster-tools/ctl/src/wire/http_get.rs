//! Fetches a member's HTTP pages, such as `/metrics` and `/health`.
//!
//! Invariants: at most [`BODY_BYTES_MAX`] of the response are read; the whole exchange ends by the
//! deadline.
//!
//! Must not know: what the body means.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, DATE, HOST};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tower::BoxError;

use super::{Address, DialOptions, open, root_cause};
use crate::ToolError;

/// The maximum size of a response, which exceeds the size of any member's metrics.
const BODY_BYTES_MAX: usize = 32 << 20;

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
    let reason = format!("GET {path}: HTTP/1.1 {}", StatusCode::NOT_FOUND);
    let page = get_if_present(dialing, endpoint, path, deadline).await?;
    page.ok_or_else(|| ToolError::Connection { endpoint: endpoint.into(), reason })
}

/// Does the same as [`get`], but returns `None` for the status 404.
pub(crate) async fn get_if_present(
    dialing: &DialOptions,
    endpoint: &str,
    path: &str,
    deadline: Duration,
) -> Result<Option<FetchedPage>, ToolError> {
    let failed = |reason: String| ToolError::Connection { endpoint: endpoint.into(), reason };
    let address = dialing.address(endpoint)?;
    let request = send_get(dialing, &address, path);
    let response = tokio::time::timeout(deadline, request)
        .await
        .map_err(|_| failed(format!("GET {path} timed out")))?
        .map_err(|error| failed(root_cause(&*error)))?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    if response.status() != StatusCode::OK {
        return Err(failed(format!("GET {path}: {:?} {}", response.version(), response.status())));
    }
    let date = response.headers().get(DATE).and_then(|it| it.to_str().ok()).map(str::to_owned);
    Ok(Some(FetchedPage { date, body: String::from_utf8_lossy(response.body()).into_owned() }))
}

/// Returns whether an endpoint without TLS reports by the deadline that it is healthy.
pub async fn is_healthy(endpoint: &str, deadline: Duration) -> bool {
    get(&DialOptions::default(), endpoint, "/health", deadline).await.is_ok()
}

async fn send_get(
    dialing: &DialOptions,
    address: &Address,
    path: &str,
) -> Result<Response<Bytes>, BoxError> {
    let tls = if address.tls() {
        let config = dialing.tls_config()?;
        let mut plain_http = (*config).clone();
        plain_http.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(Arc::new(plain_http))
    } else {
        None
    };
    let request = Request::get(path).header(HOST, address.authority()).header(CONNECTION, "close");
    let request = request.body(Empty::<Bytes>::new())?;
    let stream = TokioIo::new(open(address, tls).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    // Dropping the set closes the connection, whose errors reach the request or the body.
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    #[tokio::test]
    async fn only_a_complete_response_with_status_200_is_a_page() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, dialing) = (listener.local_addr().unwrap().to_string(), DialOptions::default());
        for (response, expected) in [
            ("200 OK\r\n\r\nup", Some("up")),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nup\r\n0\r\n\r\n", Some("up")),
            ("200 OK\r\nContent-Length: 3\r\n\r\nup", None),
            ("404 Not Found\r\n\r\n", None),
        ] {
            let serve = async {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                lines.get_mut().write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            };
            let (page, ()) = tokio::join!(get(&dialing, &url, "/", Duration::from_secs(60)), serve);
            assert_eq!(page.ok().map(|it| it.body).as_deref(), expected, "{response}");
        }
    }
}
