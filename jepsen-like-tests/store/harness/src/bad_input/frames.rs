//! Sends broken gRPC frames, compression bombs and invalid protobuf, and compares the responses of
//! both servers.
//!
//! Invariants: for bytes that never reach a service, both servers must return the same code, and
//! the same message unless it is specific to the decoder. After each case, the member is alive with
//! the same keys and about the same memory use.
//!
//! Must not know: how a server decodes.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::Request;
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::{BadInputOutcome, guard};
use crate::diff::gateway::frames::percent_decode;
use crate::http_client::address;
use crate::process::Member;

/// The maximum memory growth per case, which is less than the unpacked size of any compression
/// bomb.
const CASE_BYTES_MAX: u64 = 48 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without a response after which a server is assumed to be waiting for more input.
const SILENT_FOR: Duration = Duration::from_secs(1);
const DEADLINE_EXCEEDED: &str = "200 4 context deadline exceeded";
/// The status with which etcd ends a health watch.
const ENDED: &str = "200 1 Stream has ended.";
/// hyper's error text for RST_STREAM with CANCEL.
const STREAM_CANCELLED: &str = "stream error received: stream no longer needed";
const NO_RESPONSE: &str = "timed out without a response";

/// One test call, with its request headers, its body and the expected reply.
struct FrameCall {
    row: u8,
    name: &'static str,
    method: &'static str,
    path: &'static str,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    /// Whether the stream is ended by an empty DATA frame instead of by the HEADERS frame.
    ends_late: bool,
    expected: ExpectedReply,
}

/// The reply that the servers must send.
#[derive(Debug, Clone, Copy)]
enum ExpectedReply {
    /// Both servers return this HTTP status, gRPC status and message.
    Both(&'static str),
    /// Both servers return this HTTP and gRPC status, but the message is specific to each decoder.
    Code(&'static str),
    /// The replies of etcd and of Engram, which differ on purpose.
    Each(&'static str, &'static str),
    /// Engram returns this reply immediately, while etcd waits for more input.
    AtOnce(&'static str),
    /// The stream ends at its deadline, and Engram reports that the deadline was exceeded. etcd may
    /// instead return its handler's own status or reset the stream.
    Deadline,
}

const RANGE_PATH: &str = "/etcdserverpb.KV/Range";
const USER_ADD_PATH: &str = "/etcdserverpb.Auth/UserAdd";
const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";
const HEALTH_PATH: &str = "/grpc.health.v1.Health/Check";
/// An encoded range request for the key `foo`.
const RANGE: &[u8] = b"\x0a\x03foo";
/// An encoded watch request for the key `foo`.
const WATCH: &[u8] = b"\x0a\x05\x0a\x03foo";
/// prost's error text for a number in place of the key.
const OTHER_TYPE: &str = "200 13 failed to decode Protobuf message: RangeRequest.key: \
                          invalid wire type: Varint (expected LengthDelimited)";
/// An encoded message with the name `nobody` in field 1.
const NAME: &[u8] = b"\x0a\x06nobody";

/// Runs all frame cases against both servers.
pub(super) async fn run(
    etcd: &str,
    engram: &mut Member,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    for call in calls() {
        let result = check_call(etcd, engram, &call).await;
        outcome.check(call.row, call.name, result);
    }
    Ok(())
}

async fn check_call(etcd: &str, engram: &Member, call: &FrameCall) -> Result<()> {
    let before = guard::before(engram).await?;
    let timeout = match call.expected {
        ExpectedReply::AtOnce(_) => SILENT_FOR,
        _ => RESPONSE_TIMEOUT,
    };
    let send = |url| send_with_timeout(url, call, timeout);
    let (from_etcd, from_engram) = tokio::join!(send(etcd), send(engram.client_url()));
    let from_engram = from_engram.context("engram")?;
    let from_etcd = from_etcd.unwrap_or_else(|error| format!("{error:#}"));
    let both = || format!("etcd returns {from_etcd:?}, engram {from_engram:?}");
    match call.expected {
        ExpectedReply::Both(expected) => {
            ensure!(
                from_etcd == expected && from_engram == expected,
                "expected {expected:?}: {}",
                both()
            );
        }
        ExpectedReply::Code(code) => {
            let alike = [&from_etcd, &from_engram].iter().all(|reply| reply.starts_with(code));
            ensure!(alike, "expected {code:?}: {}", both());
        }
        ExpectedReply::Each(etcds, own) => {
            ensure!(
                from_etcd == etcds && from_engram == own,
                "expected {etcds:?}, {own:?}: {}",
                both()
            );
        }
        ExpectedReply::Deadline => {
            let ended = [DEADLINE_EXCEEDED, ENDED].contains(&from_etcd.as_str())
                || from_etcd.contains(STREAM_CANCELLED);
            ensure!(
                ended && from_engram == DEADLINE_EXCEEDED,
                "expected {DEADLINE_EXCEEDED:?}: {}",
                both()
            );
        }
        ExpectedReply::AtOnce(own) => {
            let waits = from_etcd.starts_with(NO_RESPONSE);
            ensure!(waits && from_engram == own, "expected {own:?}: {}", both());
        }
    }
    guard::after(engram, before, CASE_BYTES_MAX).await
}

/// Prepends the five-byte gRPC header, with this flag and length, to a message.
fn framed(flag: u8, length: u32, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &length.to_be_bytes(), message].concat()
}

fn whole(flag: u8, message: &[u8]) -> Vec<u8> {
    framed(flag, u32::try_from(message.len()).unwrap_or(u32::MAX), message)
}

/// Builds a gRPC Range call with the given body.
fn call(row: u8, name: &'static str, body: Vec<u8>, expected: ExpectedReply) -> FrameCall {
    FrameCall {
        row,
        name,
        method: "POST",
        path: RANGE_PATH,
        headers: vec![("content-type", "application/grpc"), ("te", "trailers")],
        body,
        ends_late: false,
        expected,
    }
}

/// Adds headers to a call.
fn add_headers(mut call: FrameCall, headers: &[(&'static str, &'static str)]) -> FrameCall {
    call.headers.extend(headers);
    call
}

/// Replaces the headers of a call.
fn replace_headers(call: FrameCall, headers: &[(&'static str, &'static str)]) -> FrameCall {
    FrameCall { headers: headers.to_vec(), ..call }
}

fn calls() -> Vec<FrameCall> {
    let groups = [
        compressed(),
        framed_wrongly(),
        invalid_http_requests(),
        deadlines(),
        unknown_health(),
        undecodable(),
    ];
    groups.into_iter().flatten().collect()
}

/// Returns the cases with invalid or oversized compression (row 23).
fn compressed() -> Vec<FrameCall> {
    use ExpectedReply::{Both, Code};
    const GZIP: [(&str, &str); 1] = [("grpc-encoding", "gzip")];
    let bomb = zeros_in_gzip(1 << 20);
    vec![
        add_headers(
            call(23, "gzip that unpacks to 165 MB", whole(1, &bomb), Code("200 8 ")),
            &GZIP,
        ),
        add_headers(call(23, "invalid gzip", whole(1, b"nonsense"), Code("200 13")), &GZIP),
        add_headers(call(23, "gzip that is cut off", whole(1, &bomb[..40]), Code("200 13")), &GZIP),
        add_headers(
            call(23, "an unknown encoding", whole(1, RANGE), Code("200 12 ")),
            &[("grpc-encoding", "snappy")],
        ),
        call(
            23,
            "a compressed message without grpc-encoding",
            whole(1, RANGE),
            Both("200 13 grpc: compressed flag set with identity or empty encoding"),
        ),
    ]
}

/// Returns the cases with invalid gRPC framing (row 24).
fn framed_wrongly() -> Vec<FrameCall> {
    use ExpectedReply::{AtOnce, Both, Each};
    let two = [whole(0, RANGE), whole(0, RANGE)].concat();
    let bytes = |name, body, expected| call(24, name, body, expected);
    vec![
        bytes(
            "a frame with a flag of 7",
            whole(7, RANGE),
            Both("200 13 grpc: received unexpected payload format 7"),
        ),
        bytes("a frame that is cut off", framed(0, 100, RANGE), Both("200 2 unexpected EOF")),
        bytes(
            "four of a frame's five bytes",
            vec![0; 4],
            Each("200 2 EOF", "200 2 unexpected EOF"),
        ),
        bytes("a frame's five bytes alone", framed(0, 100, &[]), Both("200 2 unexpected EOF")),
        bytes(
            "a frame of 4 GiB",
            framed(0, u32::MAX, RANGE),
            Both("200 8 grpc: received message larger than max (4294967295 vs. 2097152)"),
        ),
        FrameCall { ends_late: true, ..bytes("no message", Vec::new(), Both("200 2 EOF")) },
        bytes("no message and no frame", Vec::new(), AtOnce("200 2 EOF")),
        bytes("two messages", two.clone(), Both("200 0 ")),
        FrameCall {
            path: "/etcdserverpb.KV/RangeStream",
            ..bytes(
                "two messages for a stream of responses",
                two,
                Both(
                    "200 13 cardinality violation: received multiple request messages for \
                     non-client-streaming RPC",
                ),
            )
        },
        FrameCall {
            path: WATCH_PATH,
            ..bytes(
                "a stream that is cut off",
                framed(0, 100, RANGE),
                Both("200 13 unexpected EOF"),
            )
        },
    ]
}

/// Returns the cases with unusual HTTP methods and content types (row 24).
fn invalid_http_requests() -> Vec<FrameCall> {
    use ExpectedReply::Both;
    let range = |name, expected| call(24, name, whole(0, RANGE), expected);
    let typed = |name, headers: &[(&'static str, &'static str)], expected| {
        replace_headers(range(name, expected), headers)
    };
    vec![
        typed(
            "the content type of JSON",
            &[("content-type", "application/json"), ("te", "trailers")],
            Both("415 3 invalid gRPC request content-type \"application/json\""),
        ),
        typed(
            "no content type",
            &[("te", "trailers")],
            Both("415 3 invalid gRPC request content-type \"\""),
        ),
        typed("no te", &[("content-type", "application/grpc")], Both("200 0 ")),
        typed(
            "the content type application/grpcx",
            &[("content-type", "application/grpcx"), ("te", "trailers")],
            Both("415 3 invalid gRPC request content-type \"application/grpcx\""),
        ),
        typed(
            "a content type with a parameter",
            &[("content-type", "application/grpc;x=y"), ("te", "trailers")],
            Both("200 0 "),
        ),
        FrameCall {
            method: "GET",
            ..range(
                "a call by GET",
                Both("405 13 Received a HEADERS frame with :method \"GET\" which should be POST"),
            )
        },
        FrameCall {
            path: "/no.Service/Nothing",
            ..typed(
                "an unknown service as JSON",
                &[("content-type", "application/json")],
                Both("415 3 invalid gRPC request content-type \"application/json\""),
            )
        },
    ]
}

/// Returns the cases with invalid and valid `grpc-timeout` headers (row 24).
fn deadlines() -> Vec<FrameCall> {
    use ExpectedReply::{Both, Deadline};
    let until = |name, value, expected| {
        add_headers(call(24, name, whole(0, RANGE), expected), &[("grpc-timeout", value)])
    };
    vec![
        until(
            "an invalid deadline",
            "soon",
            Both(
                "400 13 malformed grpc-timeout: strconv.ParseUint: parsing \"soo\": invalid syntax",
            ),
        ),
        until(
            "a deadline without a unit",
            "1",
            Both("400 13 malformed grpc-timeout: transport: timeout string is too short: \"1\""),
        ),
        until(
            "a deadline of nine digits",
            "123456789S",
            Both(
                "400 13 malformed grpc-timeout: transport: timeout string is too long: \
                 \"123456789S\"",
            ),
        ),
        until(
            "a deadline with an unknown unit",
            "1s",
            Both(
                "400 13 malformed grpc-timeout: transport: timeout unit is not recognized: \"1s\"",
            ),
        ),
        until("a deadline in 11,000 years", "99999999H", Both("200 0 ")),
        until("an expired deadline", "0n", Both(DEADLINE_EXCEEDED)),
        FrameCall {
            path: WATCH_PATH,
            body: whole(0, WATCH),
            ..until("a watch until its deadline", "300m", Deadline)
        },
    ]
}

/// Returns the health checks of unknown services (row 24). A health watch stays open, so it gets a
/// deadline.
fn unknown_health() -> Vec<FrameCall> {
    use ExpectedReply::{Both, Deadline};
    let health_call =
        |name, path, expected| FrameCall { path, ..call(24, name, whole(0, NAME), expected) };
    vec![
        health_call("the health of an unknown service", HEALTH_PATH, Both("200 5 unknown service")),
        add_headers(
            health_call(
                "watching the health of an unknown service",
                "/grpc.health.v1.Health/Watch",
                Deadline,
            ),
            &[("grpc-timeout", "300m")],
        ),
    ]
}

/// Returns the cases with invalid or unusual protobuf (row 25).
fn undecodable() -> Vec<FrameCall> {
    use ExpectedReply::{Both, Code, Each};
    let proto = |name, message: &[u8], expected| call(25, name, whole(0, message), expected);
    let user = |name, message: &[u8], expected| FrameCall {
        path: USER_ADD_PATH,
        ..call(25, name, whole(0, message), expected)
    };
    vec![
        user("a name that is not UTF-8", b"\x0a\x02\xff\xfe\x12\x01x", Code("200 13")),
        proto("an unknown field", b"\x0a\x03foo\xc0\x3e\x07", Both("200 0 ")),
        proto(
            "a field of another type",
            b"\x08\x07",
            Each("200 3 etcdserver: key is not provided", OTHER_TYPE),
        ),
        proto("an unknown group", b"\x0a\x03foo\xc3\x3e\xc0\x3e\x07\xc4\x3e", Both("200 0 ")),
        proto("a group that does not end", b"\x0a\x03foo\xc3\x3e", Code("200 13")),
        proto("an unmatched end of a group", b"\x0a\x03foo\xc4\x3e", Code("200 13")),
        proto("the field 0", b"\x00\x07", Code("200 13")),
        proto("a number of eleven bytes", &[&b"\x18"[..], &[0xff; 11]].concat(), Code("200 13")),
        proto("a length beyond the end", b"\x0a\x7ffoo", Code("200 13")),
        proto("a length of 2^63", b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7ffoo", Code("200 13")),
        proto("groups nested 20,000 deep", &[0xc3, 0x3e].repeat(20_000), Code("200 13")),
    ]
}

/// Sends a call and returns its HTTP status, gRPC status and message. If there is no gRPC status,
/// returns the HTTP status and the body.
async fn send_with_timeout(url: &str, call: &FrameCall, timeout: Duration) -> Result<String> {
    tokio::time::timeout(timeout, send_call(url, call)).await.context(NO_RESPONSE)?
}

async fn send_call(url: &str, call: &FrameCall) -> Result<String> {
    let stream = tokio::net::TcpStream::connect(address(url)).await?;
    let http2 = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = http2.await?;
    let driving = tokio::spawn(connection);
    let target = format!("http://{}{}", address(url), call.path);
    let mut request = Request::builder().method(call.method).uri(target);
    for (name, value) in &call.headers {
        request = request.header(*name, *value);
    }
    let whole = Bytes::from(call.body.clone());
    let body = match call.ends_late {
        false => Either::Left(Full::new(whole)),
        true => {
            let frames = [Ok::<_, std::convert::Infallible>(Frame::data(whole))];
            Either::Right(StreamBody::new(futures::stream::iter(frames)))
        }
    };
    let (head, body) = sender.send_request(request.body(body)?).await?.into_parts();
    let body = body.collect().await?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    driving.abort();
    let meta = |name: &str| {
        let value = trailers.get(name).or_else(|| head.headers.get(name));
        value.map(|value| percent_decode(value.as_bytes()))
    };
    let page = String::from_utf8_lossy(&body.to_bytes()).trim().to_owned();
    Ok(match meta("grpc-status") {
        Some(code) => {
            format!("{} {code} {}", head.status.as_u16(), meta("grpc-message").unwrap_or_default())
        }
        None => format!("{} {page}", head.status.as_u16()),
    })
}

/// Builds a gzip stream of `bytes` bytes that unpacks to 158 times as many zeros.
///
/// *Source*: RFC 1951, section 3.2.6: with the fixed codes, 13 bits encode 258 repetitions of the
/// last byte.
fn zeros_in_gzip(bytes: usize) -> Vec<u8> {
    let mut stream = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3];
    let (mut buffer, mut bits) = (0_u64, 0);
    let mut push = |stream: &mut Vec<u8>, code: u64, length: u32| {
        buffer |= code << bits;
        bits += length;
        while bits >= 8 {
            stream.push((buffer & 0xff) as u8);
            buffer >>= 8;
            bits -= 8;
        }
    };
    // Write a final block with fixed codes, one literal zero, and then back-references. Codes are
    // written most significant bit first.
    push(&mut stream, 0b011, 3);
    push(&mut stream, u64::from(0b0011_0000_u8.reverse_bits()), 8);
    while stream.len() < bytes {
        push(&mut stream, u64::from(0b1100_0101_u8.reverse_bits()), 8);
        push(&mut stream, 0, 5);
    }
    stream
}
