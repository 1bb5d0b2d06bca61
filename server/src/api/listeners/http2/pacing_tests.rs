//! Tests the pacing beneath a real h2 server, with a client that has all of its input ready.

use std::io::Cursor;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use bytes::{BufMut as _, Bytes};
use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, DuplexStream, duplex, join};
use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::api::listeners::frames::{HEADER_BYTES, PING};

const SETTINGS: u8 = 4;
const UNKNOWN: u8 = 200;
const REQUESTS: u32 = 60_000;
/// A request that has only `:status`, which h2 rejects.
const REQUEST: &[u8] = b"\x88";
const REQUEST_BYTES: usize = HEADER_BYTES + REQUEST.len();
const REJECTION_BYTES: usize = HEADER_BYTES + 4;
/// The number of rejections that may wait: the backlog, one turn, and the buffers around h2.
const WAITING_MAX: usize = 10_000;

fn put_frame(input: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    input.put_uint(payload.len() as u64, 3);
    input.put_slice(&[kind, flags]);
    input.put_u32(stream);
    input.put_slice(payload);
}

/// Returns a client's input of invalid requests, with `more` after each of them.
fn rejected_requests(count: u32, more: impl Fn(u32, &mut Vec<u8>)) -> Vec<u8> {
    let mut input = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    put_frame(&mut input, SETTINGS, 0, 0, b"");
    for number in 0..count {
        put_frame(&mut input, HEADERS, 4, 2 * number + 1, REQUEST);
        more(number, &mut input);
    }
    input
}

/// An input that stays open after its last byte, and publishes how much of it was read.
struct SharedInput(Arc<Mutex<Cursor<Vec<u8>>>>);

impl AsyncRead for SharedInput {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut input = self.0.lock();
        if input.position() == input.get_ref().len() as u64 {
            return Poll::Pending;
        }
        Pin::new(&mut *input).poll_read(context, buffer)
    }
}

struct WokenFlag(AtomicBool);

impl Wake for WokenFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A server's task, which is polled only after it was woken, and the client's end of its output.
struct PacedServer {
    serving: Pin<Box<dyn Future<Output = h2::Error>>>,
    pace: Arc<ReadPace>,
    woken: Arc<WokenFlag>,
    input: Arc<Mutex<Cursor<Vec<u8>>>>,
    output: DuplexStream,
    received_bytes: usize,
    /// The timers. They advance only when a test says so.
    runtime: Runtime,
}

impl PacedServer {
    fn new(input: Vec<u8>) -> Self {
        let (input, pace) = (Arc::new(Mutex::new(Cursor::new(input))), Arc::new(ReadPace::new()));
        let (writer, output) = duplex(20_000);
        let socket = join(SharedInput(Arc::clone(&input)), writer);
        let socket = PacedConnection::new(socket, Arc::clone(&pace));
        let serving = Box::pin(async {
            let mut builder = h2::server::Builder::new();
            let handshake =
                builder.max_local_error_reset_streams(None).handshake::<_, Bytes>(socket);
            let accepted = handshake.await.expect("a handshake").accept().await;
            accepted.expect("the input stays open").expect_err("no request is valid")
        });
        let woken = Arc::new(WokenFlag(true.into()));
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        PacedServer { serving, pace, woken, input, output, received_bytes: 0, runtime }
    }

    /// Returns the error that has ended the connection, if there is one.
    fn poll(&mut self) -> Poll<h2::Error> {
        let _entered = self.runtime.enter();
        let waker = Waker::from(Arc::clone(&self.woken));
        while self.woken.0.swap(false, Ordering::Relaxed) {
            self.pace.begin_turn();
            let ended = self.serving.as_mut().poll(&mut Context::from_waker(&waker));
            if ended.is_ready() {
                return ended;
            }
        }
        Poll::Pending
    }

    fn run_until_idle(&mut self) {
        let ended = self.poll();
        assert!(ended.is_pending(), "{ended:?}");
    }

    fn poll_after(&mut self, duration: Duration) -> Poll<h2::Error> {
        self.runtime.block_on(async { sleep(duration).await });
        self.poll()
    }

    fn read_bytes(&self) -> usize {
        usize::try_from(self.input.lock().position()).expect("it is small")
    }

    /// Reads some output as the client; returns false if there is none.
    fn receive(&mut self, bytes: usize) -> bool {
        let received = self.output.read(&mut vec![0; bytes]).now_or_never();
        received.map(|bytes| self.received_bytes += bytes.expect("it is open")).is_some()
    }
}

#[test]
fn a_client_that_reads_slowly_gets_every_rejection_and_few_of_them_wait() {
    // h2 writes before it reads if it must acknowledge settings.
    for settings_every in [u32::MAX, 3_000] {
        let mut server = PacedServer::new(rejected_requests(REQUESTS, |number, input| {
            if number % settings_every == 0 {
                put_frame(input, SETTINGS, 0, 0, b"");
            }
        }));
        server.run_until_idle();
        while server.receive(1_000) {
            let sent = server.received_bytes / REJECTION_BYTES;
            let waiting = (server.read_bytes() / REQUEST_BYTES).saturating_sub(sent);
            assert!(waiting <= WAITING_MAX, "{waiting} rejections wait");
            server.run_until_idle();
        }
        assert!(server.received_bytes / REJECTION_BYTES >= REQUESTS as usize);
    }
}

#[test]
fn a_turn_ends_after_few_large_frames() {
    let mut input = rejected_requests(0, |_, _| {});
    (0..100).for_each(|_| put_frame(&mut input, UNKNOWN, 0, 0, &[0; 16_000]));
    let input_bytes = input.len();
    let mut server = PacedServer::new(input);
    assert!(server.serving.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let read_bytes = server.read_bytes();
    assert!(read_bytes < 2 * TURN_BYTES, "one turn read {read_bytes} bytes");
    server.run_until_idle();
    assert_eq!(server.read_bytes(), input_bytes);
}

/// Returns an idle server whose output is blocked, and whose input continues with `count` frames.
fn blocked_server(count: usize, kind: u8, payload_bytes: usize) -> PacedServer {
    let mut input = rejected_requests(3_000, |_, _| {});
    (0..count).for_each(|_| put_frame(&mut input, kind, 0, 0, &vec![0; payload_bytes]));
    let mut server = PacedServer::new(input);
    server.run_until_idle();
    assert!(server.pace.0.lock().is_blocked);
    server
}

#[test]
fn large_values_renewals_and_pings_are_read_while_output_is_blocked() {
    let (values, renewals) = ((200, UNKNOWN, 16_000), (20_000, UNKNOWN, 15));
    for (count, kind, payload_bytes) in [values, renewals, (5_000, PING, 8)] {
        let server = blocked_server(count, kind, payload_bytes);
        let input_bytes = server.input.lock().get_ref().len();
        assert_eq!(server.read_bytes(), input_bytes, "{count} frames");
    }
}

#[test]
fn reading_resumes_before_all_output_is_sent() {
    let mut server = blocked_server(100_000, UNKNOWN, 15);
    let read_bytes = server.read_bytes();
    while server.read_bytes() == read_bytes {
        assert!(server.receive(1_000));
        server.run_until_idle();
    }
    assert!(server.pace.0.lock().is_blocked);
}

#[test]
fn a_flood_of_pings_is_read_only_as_fast_as_its_acknowledgements() {
    let mut server = blocked_server(100_000, PING, 8);
    assert!(server.read_bytes() < 2 * OVERFLOW_BYTES_MAX, "{} bytes", server.read_bytes());
    while server.receive(10_000) {
        server.run_until_idle();
    }
    assert!(server.received_bytes >= 100_000 * (HEADER_BYTES + 8) + 3_000 * REJECTION_BYTES);
}

#[test]
fn a_suspended_connection_lasts_while_its_client_reads() {
    let mut server = blocked_server(200_000, UNKNOWN, 15);
    for _ in 0..2 {
        assert!(server.poll_after(SUSPENSION_MAX - Duration::from_secs(1)).is_pending());
        let read_bytes = server.read_bytes();
        while server.read_bytes() == read_bytes {
            assert!(server.receive(1_000));
            server.run_until_idle();
        }
    }
}

#[test]
fn a_suspended_connection_ends_if_its_client_reads_nothing() {
    let mut server = blocked_server(100_000, UNKNOWN, 15);
    let ended = server.poll_after(SUSPENSION_MAX + Duration::from_secs(1));
    let kind = ended.map(|error| error.get_io().map(io::Error::kind));
    assert_eq!(kind, Poll::Ready(Some(io::ErrorKind::TimedOut)));
}
