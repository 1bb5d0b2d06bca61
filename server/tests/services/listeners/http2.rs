//! Frame-level HTTP/2 tests: unusual `:authority` values, bursts that must not close a connection,
//! and responses that must not hold up other calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut as _;
use loona_hpack::{Decoder, Encoder};
use prost::Message as _;
use proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::mpsc;

use crate::support::{
    MemberDisks, SteppedClock, TEST_TIMEOUT, TestMember, eventually, http, one, one_on, one_with,
};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const CANCEL: [u8; 4] = [0, 0, 0, 8];
const RANGE: &str = "/etcdserverpb.KV/Range";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// A number of small frames that exceeds what h2 tolerates by default with a window of 8 MiB.
const MANY: u32 = 20_000;

/// A client that queues frames and sends them in one burst when it waits for a response.
struct FrameClient {
    authority: &'static str,
    queued: Vec<u8>,
    writer: mpsc::UnboundedSender<Vec<u8>>,
    reader: BufReader<OwnedReadHalf>,
    encoder: Encoder<'static>,
    decoder: Decoder<'static>,
    next_stream: u32,
}

#[derive(Debug, Default)]
struct StreamResponse {
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl StreamResponse {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|header| header.0 == name).map(|header| header.1.as_str())
    }
}

impl FrameClient {
    /// Connects with a stream window of zero, so that no response body is sent yet.
    async fn connect(node: &TestMember, authority: &'static str) -> Self {
        let mut client = Self::connect_without_windows(node, authority).await;
        client.open_window(0);
        client
    }

    /// Also leaves the connection's window at its initial 64 KiB.
    async fn connect_without_windows(node: &TestMember, authority: &'static str) -> Self {
        let (reader, mut socket) =
            TcpStream::connect(&node.address).await.expect("open").into_split();
        let (writer, mut bursts) = mpsc::unbounded_channel::<Vec<u8>>();
        tokio::spawn(async move {
            while let Some(burst) = bursts.recv().await {
                drop(socket.write_all(&burst).await);
            }
        });
        let (queued, reader) =
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), BufReader::new(reader));
        let (encoder, decoder) = (Encoder::new(), Decoder::new());
        let mut client =
            FrameClient { authority, queued, writer, reader, encoder, decoder, next_stream: 1 };
        client.queue(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]);
        client
    }

    fn queue(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.queued.put_uint(payload.len() as u64, 3);
        self.queued.extend([kind, flags]);
        self.queued.put_u32(stream);
        self.queued.extend_from_slice(payload);
    }

    fn open_window(&mut self, stream: u32) {
        self.grant_window(stream, 1 << 30);
    }

    fn grant_window(&mut self, stream: u32, bytes: usize) {
        self.queue(WINDOW_UPDATE, 0, stream, &u32::try_from(bytes).expect("small").to_be_bytes());
    }

    fn open(&mut self, method: &str, path: &str, more: &[(&str, &str)], flags: u8) -> u32 {
        let pseudo = [
            (":method", method),
            (":scheme", "http"),
            (":path", path),
            (":authority", self.authority),
        ];
        let fields =
            pseudo.iter().chain(more).map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        let (block, stream) = (self.encoder.encode(fields), self.next_stream);
        self.next_stream += 2;
        self.queue(HEADERS, END_HEADERS | flags, stream, &block);
        stream
    }

    fn open_call(&mut self, path: &str, more: &[(&str, &str)]) -> u32 {
        self.open("POST", path, &[&[("content-type", "application/grpc")], more].concat(), 0)
    }

    fn queue_message(&mut self, stream: u32, message: &[u8], flags: u8) {
        let length = u32::try_from(message.len()).expect("short").to_be_bytes();
        self.queue(DATA, flags, stream, &[&[0], &length[..], message].concat());
    }

    async fn range(&mut self, more: &[(&str, &str)]) -> StreamResponse {
        let stream = self.open_call(RANGE, more);
        let range = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        self.queue_message(stream, &range.encode_to_vec(), END_STREAM);
        self.receive(stream).await
    }

    /// Queues a read whose response is limited only by the connection's window.
    fn queue_range(&mut self, key: &'static str) -> u32 {
        let stream = self.open_call(RANGE, &[]);
        let range = pb::RangeRequest { key: key.into(), serializable: true, ..Default::default() };
        self.queue_message(stream, &range.encode_to_vec(), END_STREAM);
        self.open_window(stream);
        stream
    }

    fn send(&mut self) {
        self.writer.send(std::mem::take(&mut self.queued)).expect("the writer runs");
    }

    /// Returns the type, flags, stream and payload of the next frame.
    async fn next_frame(&mut self) -> (u8, u8, u32, Vec<u8>) {
        let mut header = [0; 9];
        let read = tokio::time::timeout(TEST_TIMEOUT, self.reader.read_exact(&mut header));
        read.await.expect("a frame in time").expect("the connection stays open");
        let [a, b, c, kind, flags, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.reader.read_exact(&mut payload).await.expect("a whole frame");
        (kind, flags, u32::from_be_bytes(stream), payload)
    }

    /// Returns the whole response of a stream. Panics if the connection ends.
    async fn receive(&mut self, wanted: u32) -> StreamResponse {
        self.open_window(wanted);
        self.send();
        let mut response = StreamResponse::default();
        loop {
            let (kind, flags, stream, payload) = self.next_frame().await;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            assert_ne!(kind, GOAWAY, "{}", text(&payload));
            let fields = (kind == HEADERS).then(|| self.decoder.decode(&payload).expect("valid"));
            if stream != wanted || kind == WINDOW_UPDATE {
                continue;
            }
            assert_ne!(kind, RST_STREAM, "{:?}", self.authority);
            match fields {
                Some(fields) => {
                    response.headers.extend(fields.iter().map(|(n, v)| (text(n), text(v))))
                }
                None => response.body.extend(payload),
            }
            if flags & END_STREAM != 0 {
                return response;
            }
        }
    }

    /// Sends a put, and waits until another client sees it. Reads nothing.
    async fn assert_put_is_applied(&mut self, node: &TestMember, key: &str) {
        let stream = self.open_call("/etcdserverpb.KV/Put", &[]);
        let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
        self.queue_message(stream, &put.encode_to_vec(), END_STREAM);
        self.send();
        eventually(key, || node.get(key)).await;
    }

    async fn assert_is_served(&mut self) {
        assert_eq!(self.range(&[]).await.header("grpc-status"), Some("0"), "{}", self.authority);
    }

    /// Returns the size of the send queue of the server's socket, or 0 if Linux did not list it.
    fn unacknowledged_bytes(&self) -> u32 {
        let socket = self.reader.get_ref();
        let [server, client] = [socket.peer_addr(), socket.local_addr()]
            .map(|address| format!(":{:04X}", address.expect("connected").port()));
        let table = std::fs::read_to_string("/proc/net/tcp").expect("the list of sockets");
        let mut sockets = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        let found = sockets.find(|it| it[1].ends_with(&server) && it[2].ends_with(&client));
        found.map_or(0, |it| u32::from_str_radix(&it[4][..8], 16).expect("a number"))
    }
}

/// Returns the sum of a counter's series for `LeaseKeepAlive`.
async fn keep_alive_count(node: &TestMember, counter: &str) -> usize {
    let (_, metrics) = http(&node.address, "GET", "/metrics").await;
    metrics
        .lines()
        .filter(|line| line.starts_with(counter) && line.contains("\"LeaseKeepAlive\""))
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<usize>().ok())
        .sum()
}

async fn wait_for_keep_alive_count(node: &TestMember, counter: &str, count: usize) {
    eventually(counter, || async {
        (keep_alive_count(node, counter).await == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_served_with_any_authority() {
    let node = one().await;
    let list = "127.0.0.1:2379,127.0.0.2:2379,127.0.0.3:2379";
    for authority in [list, "run%2Fa.sock", "http://127.0.0.1:2379", "#initially=[a:1]", "", "a"] {
        let mut client = FrameClient::connect(&node, authority).await;
        client.assert_is_served().await;
        client.assert_is_served().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_authority_does_not_bypass_the_host_and_origin_checks() {
    for flags in ["--reject-foreign-requests=true", "--host-whitelist=localhost"] {
        let node = one_with(flags).await;
        for (authority, status) in [("localhost", "200"), ("a{b.example", "421"), ("", "421")] {
            let mut client = FrameClient::connect(&node, authority).await;
            let stream = client.open("GET", "/version", &[], END_STREAM);
            let page = client.receive(stream).await;
            assert_eq!(page.header(":status"), Some(status), "{flags} {authority}");
            assert!(page.header("date").is_some());
        }
    }
    let node = one_with("--reject-foreign-requests=true").await;
    let mut client = FrameClient::connect(&node, "a{b.example").await;
    for origin in ["http://a{b.example", "http://authority.invalid"] {
        assert_eq!(client.range(&[("origin", origin)]).await.header("grpc-status"), Some("7"));
    }
    client.assert_is_served().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_messages_that_wait_for_their_handler_do_not_end_the_connection() {
    let node = one().await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    // A stream may send more than 64 KiB only after the server's settings are acknowledged.
    client.assert_is_served().await;
    client.queue(SETTINGS, ACK, 0, b"");
    // The handler stalls, because flow control blocks its responses. Each request byte is sent in
    // its own frame, and more than `MANY` remain after the handler has taken what it can.
    let stream = client.open_call(KEEP_ALIVE, &[]);
    let renewal = pb::LeaseKeepAliveRequest { id: 1 << 60 }.encode_to_vec();
    let message = [&[0, 0, 0, 0, 10], &renewal[..]].concat();
    let renewals = MANY as usize / 2;
    for byte in message.repeat(renewals) {
        client.queue(DATA, 0, stream, &[byte]);
    }
    client.queue(DATA, END_STREAM, stream, b"");
    client.assert_is_served().await;
    let response = client.receive(stream).await;
    assert_eq!(response.header("grpc-status"), Some("0"));
    let (mut rest, mut responses) = (&response.body[..], 0);
    while let [0, 0, 0, 0, length, after @ ..] = rest {
        (rest, responses) = (&after[usize::from(*length)..], responses + 1);
    }
    assert_eq!(responses, renewals);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_do_not_end_the_connection() {
    let node = one().await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    for number in 0..MANY {
        let stream = client.open_call(RANGE, &[]);
        client.queue(RST_STREAM, 0, stream, &CANCEL);
        // The burst takes seconds of CPU time, and a cancelled call has no response. The responses
        // to these requests show the client that the server is making progress.
        if number % 1000 == 0 {
            client.open("GET", "/version", &[], END_STREAM);
        }
    }
    client.assert_is_served().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_messages_of_a_failed_call_do_not_end_the_connection() {
    let node = one().await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    let stream = client.open_call("/etcdserverpb.KV/Unknown", &[]);
    assert_eq!(client.receive(stream).await.header("grpc-status"), Some("12"));
    for _ in 0..MANY {
        client.queue_message(stream, b"", 0);
    }
    client.assert_is_served().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_above_the_stream_limit_do_not_end_the_connection() {
    let node = one_with("--max-concurrent-streams=1").await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    let first = client.open_call(KEEP_ALIVE, &[]);
    for _ in 0..2000 {
        client.open_call(RANGE, &[]);
    }
    client.queue(DATA, END_STREAM, first, b"");
    assert_eq!(client.receive(first).await.header("grpc-status"), Some("0"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_whose_request_never_arrives_ends_at_its_deadline() {
    let node = one().await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    let stream = client.open_call(RANGE, &[("grpc-timeout", "50m")]);
    assert_eq!(client.receive(stream).await.header("grpc-status"), Some("4"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_metadata_is_accepted() {
    let node = one().await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    let value = "v".repeat(4000);
    let response = client.range(&[("x-large", value.as_str()); 100]).await;
    assert_eq!(response.header("grpc-status"), Some("0"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_extend_their_lease_while_their_responses_wait_for_flow_control() {
    let clock = Arc::new(SteppedClock::default());
    let node = one_on(&MemberDisks::new(Arc::clone(&clock) as _)).await;
    node.lease().lease_grant(pb::LeaseGrantRequest { id: 5, ttl: 100 }).await.expect("granted");
    let mut client = FrameClient::connect(&node, "localhost").await;
    let stream = client.open_call(KEEP_ALIVE, &[]);
    let renewal = pb::LeaseKeepAliveRequest { id: 5 };
    // The stream has already sent almost 64 KiB, and never had any window to spare.
    let responses = node.lease().lease_keep_alive(tokio_stream::once(renewal)).await;
    let response = responses.expect("opened").into_inner().message().await.expect("no error");
    let response_bytes = 5 + response.expect("a response").encoded_len();
    let earlier = (64 << 10) / response_bytes;
    (0..earlier).for_each(|_| client.queue_message(stream, &renewal.encode_to_vec(), 0));
    client.send();
    wait_for_keep_alive_count(&node, "grpc_server_msg_sent_total", 1 + earlier).await;
    let mut missing_bytes = earlier * response_bytes;
    client.grant_window(stream, missing_bytes);
    client.send();
    while missing_bytes > 0 {
        if let (DATA, _, _, payload) = client.next_frame().await {
            missing_bytes -= payload.len();
        }
    }
    for _ in 0..5 {
        clock.step(Duration::from_secs(30));
        client.queue_message(stream, &renewal.encode_to_vec(), 0);
        client.send();
        eventually("the renewal", || async {
            let request = pb::LeaseTimeToLiveRequest { id: 5, keys: false };
            let left = node.lease().lease_time_to_live(request).await.expect("a response");
            (left.get_ref().ttl > 90).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_response_does_not_wait_for_the_end_of_large_ones() {
    let node = one().await;
    node.put("large", &"v".repeat(1 << 20)).await;
    let mut client = FrameClient::connect_without_windows(&node, "localhost").await;
    let mut last = 0;
    for key in ["large", "large", "large", "large", "small"] {
        last = client.queue_range(key);
        client.send();
        while !matches!(client.next_frame().await, (HEADERS, _, stream, _) if stream == last) {}
    }
    // This window is too small for even one of the large responses.
    client.grant_window(0, 512 << 10);
    client.send();
    while !matches!(client.next_frame().await, (DATA, _, stream, _) if stream == last) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelling_a_call_whose_last_response_waits_for_flow_control_frees_its_stream() {
    let node = one_with("--max-concurrent-streams=1").await;
    let mut client = FrameClient::connect(&node, "localhost").await;
    // On a busy machine, a short deadline can pass before there is a response.
    for (calls, timeout) in (1..).zip(["200m", "2S", "20S"]) {
        let stream = client.open_call(KEEP_ALIVE, &[("grpc-timeout", timeout)]);
        client.queue_message(stream, &pb::LeaseKeepAliveRequest { id: 5 }.encode_to_vec(), 0);
        client.send();
        wait_for_keep_alive_count(&node, "grpc_server_handled_total", calls).await;
        client.queue(RST_STREAM, 0, stream, &CANCEL);
        client.assert_is_served().await;
        if keep_alive_count(&node, "grpc_server_msg_sent_total").await > 0 {
            break;
        }
    }
    assert_eq!(keep_alive_count(&node, "grpc_server_msg_sent_total").await, 1);
}

/// Returns a client that has asked for more than the sockets hold, and reads nothing.
async fn client_with_blocked_output(node: &TestMember) -> FrameClient {
    node.put("large", &"v".repeat(1 << 20)).await;
    let mut client = FrameClient::connect(node, "localhost").await;
    for _ in 0..32 {
        client.queue_range("large");
    }
    // Each put adds a response, so the sockets are full once puts add nothing to a large queue.
    let mut sizes = Vec::new();
    while !matches!(sizes[..], [.., a, b, c] if a >= 64 << 10 && a == b && b == c) {
        assert!(sizes.len() < 1000, "the output is not blocked: {sizes:?}");
        client.assert_put_is_applied(node, &format!("filler {}", sizes.len())).await;
        sizes.push(client.unacknowledged_bytes());
    }
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_served_after_a_ping_that_cannot_be_acknowledged_yet() {
    let node = one().await;
    let mut client = client_with_blocked_output(&node).await;
    client.queue(PING, 0, 0, b"12345678");
    client.assert_put_is_applied(&node, "after a ping").await;
    client.queue(SETTINGS, 0, 0, b"");
    client.assert_put_is_applied(&node, "after settings").await;
    client.assert_is_served().await;
}

/// grpc-go stops reading when it cannot write its cancellations, so the server must not wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_calls_are_read_while_output_is_blocked() {
    let node = one().await;
    let mut client = client_with_blocked_output(&node).await;
    for _ in 0..6_000 {
        let stream = client.open_call(RANGE, &[]);
        client.queue(RST_STREAM, 0, stream, &CANCEL);
    }
    client.assert_put_is_applied(&node, "after many calls").await;
}
