//! Compares how the gRPC servers handle frames and metadata before a service is called:
//! compression, message sizes, `hasleader` and unknown methods.
//!
//! Must not know: how the services are implemented.

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::{GatewayOutcome, UrlPair};
use crate::http_client::address;

/// An encoded range request for the key `foo`. The next constant is its gzip-compressed form.
const RANGE: &[u8] = b"\x0a\x03foo";
const RANGE_GZIP: &[u8] = &[
    0x1f, 0x8b, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x03, 0xe3, 0x62, 0x4e, 0xcb, 0xcf, 0x07,
    0x00, 0x61, 0xfc, 0x15, 0xed, 0x05, 0x00, 0x00, 0x00,
];

/// A test case: its name, the path, extra headers, the frame's compression flag, and the message.
type FrameCase =
    (&'static str, &'static str, &'static [(&'static str, &'static str)], u8, &'static [u8]);

const PATH: &str = "/etcdserverpb.KV/Range";

/// A protobuf message with an empty string in field 1.
const NOTHING: &[u8] = b"\x0a\0";

const CASES: &[FrameCase] = &[
    ("plain", PATH, &[], 0, RANGE),
    ("plain, gzip readable", PATH, &[("grpc-accept-encoding", "gzip")], 0, RANGE),
    ("gzip", PATH, &[("grpc-encoding", "gzip")], 1, RANGE_GZIP),
    ("gzip declared, message not compressed", PATH, &[("grpc-encoding", "gzip")], 0, RANGE),
    ("identity declared", PATH, &[("grpc-encoding", "identity")], 0, RANGE),
    ("an unknown encoding", PATH, &[("grpc-encoding", "snappy")], 1, RANGE_GZIP),
    ("compressed without grpc-encoding", PATH, &[], 1, RANGE_GZIP),
    ("with a leader", PATH, &[("hasleader", "true")], 0, RANGE),
    ("with a client's version", PATH, &[("client-api-version", "3.7")], 0, RANGE),
    ("health", "/grpc.health.v1.Health/Check", &[], 0, NOTHING),
    ("Health/List", "/grpc.health.v1.Health/List", &[], 0, NOTHING),
    ("an unknown method of the health service", "/grpc.health.v1.Health/Nothing", &[], 0, NOTHING),
    ("an unknown method", "/etcdserverpb.KV/Nothing", &[], 0, RANGE),
    ("an unknown service", "/no.Service/Nothing", &[], 0, RANGE),
];

/// Compares the servers' responses for all cases, and for a message above the size limit.
pub(super) async fn run(pair: UrlPair<'_>, outcome: &mut GatewayOutcome) -> Result<()> {
    let too_large = vec![b'a'; 3 << 20];
    let large: FrameCase = ("a message above the limit", PATH, &[], 0, &[]);
    for case in CASES.iter().chain([&large]) {
        let message = if case.4.is_empty() { too_large.as_slice() } else { case.4 };
        let (etcd_result, engram_result) =
            tokio::join!(call(pair[0], case, message), call(pair[1], case, message));
        let (etcd, engram) = (etcd_result?, engram_result?);
        let name = case.0;
        let difference = (etcd != engram)
            .then(|| format!("gRPC, {name}\n    etcd:   {etcd}\n    engram: {engram}"));
        outcome.add(difference);
    }
    Ok(())
}

/// Makes one gRPC call and returns its status, message and encoding as text.
async fn call(url: &str, case: &FrameCase, message: &[u8]) -> Result<String> {
    let stream = tokio::net::TcpStream::connect(address(url)).await?;
    let http2 = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = http2.await?;
    let driving = tokio::spawn(connection);
    let length = u32::try_from(message.len()).context("a message of less than 4 GiB")?;
    let frame = [&[case.3], length.to_be_bytes().as_slice(), message].concat();
    let mut request = Request::post(format!("http://{}{}", address(url), case.1))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    for (name, value) in case.2 {
        request = request.header(*name, *value);
    }
    let response = sender.send_request(request.body(Full::new(Bytes::from(frame)))?).await?;
    let (head, body) = response.into_parts();
    let body = body.collect().await?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    let lookup = |name: &str| {
        let value = trailers.get(name).or_else(|| head.headers.get(name));
        value.map(|value| percent_decode(value.as_bytes()))
    };
    let mut text = format!(
        "{} {:?} {:?} encoding {:?}",
        head.status,
        lookup("grpc-status"),
        lookup("grpc-message").unwrap_or_default(),
        lookup("grpc-encoding").filter(|encoding| encoding != "identity"),
    );
    // Compare bodies only for health checks, because other responses contain IDs that differ
    // between the servers.
    if case.1.starts_with("/grpc.health") {
        text.push_str(&format!(" {:?}", body.to_bytes()));
    }
    driving.abort();
    Ok(text)
}

/// Percent-decodes a header value, because servers may differ in which characters they escape.
pub(crate) fn percent_decode(value: &[u8]) -> String {
    let mut bytes = Vec::new();
    let mut rest = value;
    while let Some((byte, after)) = rest.split_first() {
        let digits = after.get(..2).and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(escaped) if *byte == b'%' => {
                bytes.push(escaped);
                rest = &after[2..];
            }
            _ => {
                bytes.push(*byte);
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
