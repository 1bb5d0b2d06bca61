//! A minimal HTTP/1.1 client for the comparison, which opens one connection per request and parses
//! the raw response.
//!
//! Must not know: the contents of the requests.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;

/// The timeout for a response. Exceeding it fails the run.
const DEADLINE: Duration = Duration::from_secs(20);

/// A parsed HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GatewayResponse {
    pub(crate) code: u16,
    /// The response headers, with names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl GatewayResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// Returns the `host:port` part of a member's URL.
pub(crate) fn address(url: &str) -> &str {
    url.strip_prefix("http://").unwrap_or(url)
}

/// Sends one request and reads the whole response.
///
/// *Errors*: no response arrives in time, or the response is not valid HTTP.
pub(crate) async fn send_request(
    url: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> Result<GatewayResponse> {
    let exchange = async {
        let mut stream = TcpStream::connect(address(url)).await?;
        let host = if headers.contains("Host:") {
            String::new()
        } else {
            format!("Host: {}\r\n", address(url))
        };
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\n{host}Connection: close\r\nContent-Length: {}\r\n\
             {headers}\r\n",
            body.len()
        )
        .into_bytes();
        // Send the headers and body in one write. A separate write for the body would wait until
        // the headers are acknowledged.
        request.extend_from_slice(body);
        // A server may respond and close the connection before it has read the whole request.
        let sent = stream.write_all(&request).await;
        let mut response = Vec::new();
        let read = stream.read_to_end(&mut response).await;
        if response.is_empty() {
            sent?;
            read?;
        }
        parse(&response)
    };
    let response = tokio::time::timeout(DEADLINE, exchange).await;
    response.map_err(|_| anyhow!("{method} {path}: no response"))?.context(path.to_owned())
}

fn parse(response: &[u8]) -> Result<GatewayResponse> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n").context("no head")?;
    let mut lines = head.lines();
    let code = lines.next().and_then(|line| line.split_whitespace().nth(1));
    let code = code.context("no code")?.parse()?;
    let headers: Vec<_> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let mut response = GatewayResponse { code, headers, body: body.to_owned() };
    if response.header("transfer-encoding") == Some("chunked") {
        response.body = decode_chunked(body)?;
    }
    Ok(response)
}

/// Decodes a chunked body into one string.
fn decode_chunked(mut chunks: &str) -> Result<String> {
    let mut body = String::new();
    while let Some((size, rest)) = chunks.split_once("\r\n") {
        let size = usize::from_str_radix(size.trim(), 16)?;
        if size == 0 {
            return Ok(body);
        }
        let Some(chunk) = rest.get(..size) else { bail!("a chunk is cut off") };
        body.push_str(chunk);
        chunks = rest[size..].trim_start_matches("\r\n");
    }
    bail!("the last chunk is missing")
}

/// A streaming response that is read line by line. The request body is sent in full first, because
/// Go's server does not respond before it has read all of it.
pub(crate) struct OpenResponse {
    lines: Lines<BufReader<tokio::net::tcp::OwnedReadHalf>>,
    _sending: tokio::net::tcp::OwnedWriteHalf,
}

impl OpenResponse {
    /// Sends a POST request and returns its streaming response.
    pub(crate) async fn post(url: &str, path: &str, headers: &str, body: &str) -> Result<Self> {
        let (receiving, mut sending) = TcpStream::connect(address(url)).await?.into_split();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n{headers}\r\n{body}",
            address(url),
            body.len()
        );
        sending.write_all(request.as_bytes()).await?;
        Ok(OpenResponse { lines: BufReader::new(receiving).lines(), _sending: sending })
    }

    /// Returns the next JSON line, skipping headers and chunk sizes.
    pub(crate) async fn next(&mut self) -> Result<String> {
        self.next_or_end().await?.context("the stream has ended")
    }

    /// Returns the next line that is JSON, or `None` if the server closes the stream first.
    pub(crate) async fn next_or_end(&mut self) -> Result<Option<String>> {
        let line = async {
            while let Some(line) = self.lines.next_line().await? {
                if line.starts_with('{') {
                    return Ok(Some(line));
                }
            }
            Ok(None)
        };
        tokio::time::timeout(DEADLINE, line).await.map_err(|_| anyhow!("no line in time"))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_http_response_is_parsed() {
        let raw = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nA: b\r\n\r\n3\r\nabc\r\n1\r\nd\r\n0\r\n\r\n";
        let response = parse(raw).expect("it is HTTP");
        assert_eq!((response.code, response.body.as_str()), (200, "abcd"));
        assert_eq!(response.header("a"), Some("b"));
        assert!(decode_chunked("5\r\nabc").is_err());
    }
}
