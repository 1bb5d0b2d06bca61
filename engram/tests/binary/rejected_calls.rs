//! Sends non-gRPC requests where gRPC calls are expected, and calls with invalid headers. Each kind
//! of port must reject them as etcd does.
//!
//! Must not know: how the server distinguishes a gRPC call from a plain HTTP request.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::support::*;
use crate::tls::{dial_member, server_flags};

/// A test request: method, path, content type and gRPC timeout. Empty headers are omitted.
type ProbeRequest = [&'static str; 4];

const RANGE: &str = "/etcdserverpb.KV/Range";
const GRPC: &str = "application/grpc";
const JSON: &str = "application/json";

const REQUESTS: &[ProbeRequest] = &[
    ["POST", RANGE, GRPC, ""],
    ["POST", RANGE, "application/grpc+proto", "9S"],
    ["POST", RANGE, GRPC, "soon"],
    ["POST", RANGE, GRPC, "1"],
    ["POST", RANGE, GRPC, "123456789S"],
    ["POST", RANGE, GRPC, "0n"],
    ["POST", RANGE, JSON, ""],
    ["POST", RANGE, JSON, "soon"],
    ["POST", RANGE, "", ""],
    ["POST", RANGE, "application/grpcx", ""],
    ["POST", RANGE, "application/GRPC", ""],
    ["POST", RANGE, "text/plain;application/grpc", ""],
    ["GET", RANGE, GRPC, ""],
    ["GET", RANGE, GRPC, "soon"],
    ["GET", RANGE, JSON, ""],
    ["GET", RANGE, "application/grpcx", ""],
    ["OPTIONS", RANGE, GRPC, ""],
    ["POST", "/etcdserverpb.KV/Nothing", GRPC, ""],
    ["POST", "/no.Service/Nothing", GRPC, ""],
    ["POST", "/no.Service/Nothing", JSON, ""],
    ["POST", "/health", GRPC, ""],
];

/// Requests for plain HTTP endpoints, for ports where etcd serves them over HTTP/2.
const PAGES: &[ProbeRequest] =
    &[["GET", "/health", "", ""], ["GET", "/health", JSON, ""], ["POST", "/nowhere", JSON, ""]];

/// Starts Engram and etcd with the same flags. With `split`, plain HTTP gets its own port, 100
/// above the client port.
async fn pair(scheme: &str, split: bool, more: &str) -> EngramAndEtcd {
    let pages = format!("--listen-client-http-urls {scheme}://127.0.0.1:SPARE_PORT");
    EngramAndEtcd::start(scheme, &format!("{more} {}", if split { pages.as_str() } else { "" }))
        .await
}

/// Sends a request and summarizes the response: the HTTP status, then either the gRPC status and
/// message or the `Allow` header and body.
async fn probe<I>(
    io: I,
    probe_request: &ProbeRequest,
    frame: &'static [u8],
) -> Result<String, hyper::Error>
where
    I: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let http2 = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(io));
    let (mut sender, connection) = http2.await?;
    let driving = tokio::spawn(connection);
    let [method, path, content_type, timeout] = *probe_request;
    let mut request = Request::builder().method(method).uri(format!("http://127.0.0.1{path}"));
    for (name, value) in [("content-type", content_type), ("grpc-timeout", timeout)] {
        if !value.is_empty() {
            request = request.header(name, value);
        }
    }
    let request = request.body(Full::new(Bytes::from_static(frame))).expect("a request");
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = body.collect().await?;
    driving.abort();
    let trailers = body.trailers().cloned().unwrap_or_default();
    let header = |name: &str| {
        let value = trailers.get(name).or_else(|| head.headers.get(name))?;
        Some(value.to_str().expect("ASCII").replace("%20", " ").replace("%22", "\""))
    };
    let status = head.status.as_u16();
    Ok(match header("grpc-status") {
        Some(code) => format!("{status} {code} {}", header("grpc-message").unwrap_or_default()),
        None => {
            let page = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            format!("{status} {} {page}", header("allow").unwrap_or_default())
        }
    })
}

/// A gRPC frame with a range request for the key `foo`.
const FRAME: &[u8] = b"\0\0\0\0\x05\x0a\x03foo";

/// Returns a port's response to each request, in plaintext or over TLS.
async fn probe_all(port: u16, ca: Option<&Ca>, requests: &[ProbeRequest]) -> Vec<String> {
    let probes = requests.iter().map(|probe_request| async move {
        let response = async {
            match ca {
                None => probe(connect(port).await, probe_request, FRAME).await,
                Some(ca) => {
                    let stream = dial_member(port, ca, None, b"h2").await.expect("let in");
                    probe(stream, probe_request, FRAME).await
                }
            }
        };
        let response = in_time("a response", response).await;
        format!(
            "{probe_request:?}: {}",
            response.unwrap_or_else(|error| panic!("{probe_request:?}: {error}"))
        )
    });
    futures::future::join_all(probes).await
}

/// Asserts that both ports give the same responses to these requests, and returns them.
async fn assert_same_responses(
    ports: [u16; 2],
    ca: Option<&Ca>,
    requests: &[ProbeRequest],
) -> String {
    let (own, upstream) =
        tokio::join!(probe_all(ports[0], ca, requests), probe_all(ports[1], ca, requests));
    assert_eq!(own, upstream);
    own.join("\n")
}

fn assert_contains_all(replies: &str, lines: &[&str]) {
    for line in lines {
        assert!(replies.contains(line), "{line} is missing in\n{replies}");
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn plaintext_and_grpc_only_ports_reject_with_grpc_errors_like_etcd() {
    let shared = pair("http", false, "").await;
    let replies = assert_same_responses(shared.ports, None, REQUESTS).await;
    let rejections = [
        "400 13 malformed grpc-timeout: strconv.ParseUint: parsing \"soo\": invalid syntax",
        "415 3 invalid gRPC request content-type \"application/grpcx\"",
        "405 13 Received a HEADERS frame with :method \"GET\" which should be POST",
        "200 4 context deadline exceeded",
        "200 12 unknown service no.Service",
    ];
    assert_contains_all(&replies, &rejections);
    let split = pair("http", true, "").await;
    let ports = split.ports;
    assert_contains_all(&assert_same_responses(ports, None, REQUESTS).await, &rejections);
    // A gRPC-only port serves no plain HTTP endpoints.
    let replies = assert_same_responses(ports, None, PAGES).await;
    assert_eq!(replies.matches("415 3 ").count(), PAGES.len(), "{replies}");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn tls_ports_shared_with_http_reject_with_http_errors_like_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let more = server_flags(&ca.sign("server", &CertificateSpec::local("server", 1)));
    let shared = pair("https", false, &more).await;
    let ports = shared.ports;
    let replies = assert_same_responses(ports, Some(&ca), REQUESTS).await;
    assert_contains_all(
        &replies,
        &[
            "400  malformed grpc-timeout: strconv.ParseUint: parsing \"soo\": invalid syntax\n",
            "415  invalid gRPC request content-type \"application/grpcx\"\n",
            "405 POST invalid gRPC request method \"GET\"\n",
            "404  404 page not found\n",
        ],
    );
    assert_contains_all(
        &assert_same_responses(ports, Some(&ca), PAGES).await,
        &["200  {\"health\":\"true\""],
    );
    let split = pair("https", true, &more).await;
    let ports = split.ports;
    let replies = assert_same_responses(ports, Some(&ca), REQUESTS).await;
    assert_contains_all(
        &replies,
        &["415 3 invalid gRPC request content-type \"application/grpcx\""],
    );
    // The HTTP-only port serves no gRPC.
    let replies =
        assert_same_responses(ports.map(|port| port + 100), Some(&ca), &[REQUESTS, PAGES].concat())
            .await;
    assert!(
        !replies.contains("grpc-timeout:") && replies.contains("404 page not found"),
        "{replies}"
    );
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_timed_out_call_ends_with_deadline_exceeded_instead_of_cancelled() {
    let both = pair("http", false, "").await;
    let lock = async |port: u16, timeout: &'static str| {
        let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("open");
        let probe_request = ["POST", "/v3lockpb.Lock/Lock", GRPC, timeout];
        let pending = probe(stream, &probe_request, b"\0\0\0\0\x03\x0a\x01a");
        in_time("a response", pending).await
    };
    for (process, is_own) in both.members.iter().zip([true, false]) {
        assert_eq!(lock(process.port, "60S").await.expect("free"), "200 0 ");
        let began = std::time::Instant::now();
        match lock(process.port, "300m").await {
            Ok(summary) => assert_eq!(summary, "200 4 context deadline exceeded"),
            // etcd's timer may reset the stream before the response is sent.
            Err(error) => assert!(!is_own, "{error}"),
        }
        assert!(began.elapsed() >= Duration::from_millis(300), "it was waited for");
    }
}
