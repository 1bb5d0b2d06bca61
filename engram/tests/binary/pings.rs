//! Tests HTTP/2 pings in both directions at the frame level, and compares the results with etcd.

use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::support::*;
use crate::tls::{dial_member, server_flags};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const END_STREAM: u8 = 1;

trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

/// A minimal HTTP/2 client that sends no frames automatically.
struct BareClient(Box<dyn ByteStream>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl BareClient {
    async fn open(port: u16) -> Self {
        Self::over(connect(port).await).await
    }

    async fn over(stream: impl ByteStream + 'static) -> Self {
        let mut wire = BareClient(Box::new(stream));
        wire.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
        wire.send(SETTINGS, 0, 0, b"").await;
        wire
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let mut frame = u32::try_from(payload.len()).expect("short").to_be_bytes()[1..].to_vec();
        frame.extend([kind, flags]);
        frame.extend(stream.to_be_bytes());
        frame.extend(payload);
        // The server may have closed the connection already; the frames it sent can still be read.
        drop(self.0.write_all(&frame).await);
    }

    /// Returns the next frame, or `None` when the connection is closed.
    async fn next(&mut self) -> Option<Frame> {
        let read = async {
            let mut header = [0; 9];
            self.0.read_exact(&mut header).await.ok()?;
            let [a, b, c, kind, flags, stream @ ..] = header;
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.0.read_exact(&mut payload).await.ok()?;
            Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
        };
        in_time("a frame or an end in time", read).await
    }

    /// Returns the next frame that matches `wanted`, skipping others such as SETTINGS and
    /// WINDOW_UPDATE.
    async fn until(&mut self, wanted: impl Fn(&Frame) -> bool) -> Option<Frame> {
        loop {
            match self.next().await {
                Some(frame) if wanted(&frame) => return Some(frame),
                Some(_) => {}
                None => return None,
            }
        }
    }

    /// Sends up to `times` pings in sequence. Returns how many were acknowledged before the
    /// connection closed, and the GOAWAY payload, if any.
    async fn ping(&mut self, times: u64, pause: Duration) -> (u64, Option<Vec<u8>>) {
        for acknowledged in 0..times {
            if !pause.is_zero() {
                // The pause follows the last acknowledgement, so the server sees all of it.
                rig::pause::pause(pause).await;
            }
            self.send(PING, 0, 0, &acknowledged.to_be_bytes()).await;
            let is_reply = |frame: &Frame| {
                frame.kind == GOAWAY || frame.kind == PING && frame.flags & ACK != 0
            };
            match self.until(is_reply).await {
                Some(frame) if frame.kind == PING => {
                    assert_eq!(frame.payload, acknowledged.to_be_bytes());
                }
                Some(frame) => return (acknowledged, Some(frame.payload)),
                None => return (acknowledged, None),
            }
        }
        (times, None)
    }

    /// Starts a gRPC call with one message. If `ends` is true, the client's half of the stream is
    /// closed.
    async fn call(&mut self, stream: u32, path: &str, message: &[u8], ends: bool) {
        let mut headers = vec![0x83, 0x86];
        literal(&mut headers, &[0x04], path);
        literal(&mut headers, &[0x01], "127.0.0.1");
        literal(&mut headers, &[0x0f, 0x10], "application/grpc");
        headers.push(0);
        literal(&mut headers, &[2, b't', b'e'], "trailers");
        self.send(HEADERS, END_HEADERS, stream, &headers).await;
        let mut body = vec![0];
        body.extend(u32::try_from(message.len()).expect("short").to_be_bytes());
        body.extend(message);
        self.send(DATA, if ends { END_STREAM } else { 0 }, stream, &body).await;
    }
}

/// Appends a header in HPACK's literal encoding, without indexing.
fn literal(headers: &mut Vec<u8>, name: &[u8], value: &str) {
    headers.extend(name);
    headers.push(u8::try_from(value.len()).expect("short"));
    headers.extend(value.as_bytes());
}

/// The encoded watch request `create_request { key: "k" }`.
const WATCH_K: &[u8] = &[0x0a, 3, 0x0a, 1, b'k'];
/// The encoded range request `key: "k"`.
const RANGE_K: &[u8] = &[0x0a, 1, b'k'];
const NO_PAUSE: Duration = Duration::ZERO;

/// Builds the expected GOAWAY payload: the last stream ID, ENHANCE_YOUR_CALM, and the debug text
/// that clients look for.
fn goaway_payload(last_stream: u32) -> Vec<u8> {
    [&last_stream.to_be_bytes()[..], &[0, 0, 0, 11], b"too_many_pings"].concat()
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn client_that_pings_too_often_gets_goaway_as_in_etcd() {
    let both = EngramAndEtcd::start("http", "").await;
    for port in both.ports {
        let mut idle = BareClient::open(port).await;
        let (acknowledged, goaway) = idle.ping(10, NO_PAUSE).await;
        assert_eq!(
            (acknowledged, goaway),
            (4, Some(goaway_payload(0))),
            "{port}: without a stream"
        );
        assert_eq!(idle.next().await, None, "{port}: and closed");

        let mut watching = BareClient::open(port).await;
        watching.call(1, "/etcdserverpb.Watch/Watch", WATCH_K, false).await;
        watching.until(|frame| frame.kind == DATA).await.expect("created");
        let (acknowledged, goaway) = watching.ping(10, NO_PAUSE).await;
        assert_eq!((acknowledged, goaway), (4, Some(goaway_payload(1))), "{port}: with a stream");

        let mut requesting = BareClient::open(port).await;
        for stream in (1..40).step_by(2) {
            requesting.call(stream, "/etcdserverpb.KV/Range", RANGE_K, true).await;
            let ended = |frame: &Frame| frame.kind == HEADERS && frame.flags & END_STREAM != 0;
            requesting.until(ended).await.expect("a response");
            assert_eq!(
                requesting.ping(2, NO_PAUSE).await,
                (2, None),
                "{port}: responses reset the ping count"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn keepalive_min_time_permits_pings_only_while_a_call_is_open() {
    let more = "--grpc-keepalive-min-time=20ms";
    let both = EngramAndEtcd::start("http", more).await;
    for port in both.ports {
        let mut watching = BareClient::open(port).await;
        watching.call(1, "/etcdserverpb.Watch/Watch", WATCH_K, false).await;
        watching.until(|frame| frame.kind == DATA).await.expect("created");
        let pause = Duration::from_millis(25);
        assert_eq!(watching.ping(12, pause).await, (12, None), "{port}");
        let mut idle = BareClient::open(port).await;
        assert_eq!(idle.ping(12, pause).await, (4, Some(goaway_payload(0))), "{port}");
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn pings_are_unlimited_on_a_tls_port_shared_with_http_as_in_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let more = server_flags(&server);
    let both = EngramAndEtcd::start("https", &more).await;
    for port in both.ports {
        let mut idle =
            BareClient::over(dial_member(port, &ca, None, b"h2").await.expect("let in")).await;
        assert_eq!(idle.ping(12, NO_PAUSE).await, (12, None), "{port}");
    }
}

mod alone {
    use super::*;

    #[tokio::test]
    #[ignore = "needs etcd"]
    async fn client_that_ignores_keepalive_pings_is_disconnected() {
        let more = "--grpc-keepalive-interval=1s --grpc-keepalive-timeout=1s";
        let both = EngramAndEtcd::start("http", more).await;
        let checks = both.ports.map(async |port| {
            let (began, mut silent) = (Instant::now(), BareClient::open(port).await);
            silent.until(|frame| frame.kind == PING).await.expect("a keepalive ping");
            assert!(began.elapsed() >= Duration::from_millis(900), "{port}: not before its time");
            assert_eq!(silent.until(|frame| frame.kind == PING).await, None, "{port}: closed");
            let took = began.elapsed();
            assert!(took < Duration::from_secs(8), "{port}: {took:?}");

            let mut alive = BareClient::open(port).await;
            for _ in 0..3 {
                let ping = alive.until(|f| f.kind == PING && f.flags & ACK == 0).await;
                alive.send(PING, ACK, 0, &ping.expect("a ping").payload).await;
            }
        });
        futures::future::join_all(checks).await;
    }
}
