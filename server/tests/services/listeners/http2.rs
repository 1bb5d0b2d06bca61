//! Frame-level HTTP/2 tests: unusual `:authority` values, and bursts that must not close a
//! connection.

use bytes::BufMut as _;
use loona_hpack::{Decoder, Encoder};
use prost::Message as _;
use proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::mpsc;

use crate::support::{TEST_TIMEOUT, TestMember, one, one_with};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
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
        client.open_window(0);
        client
    }

    fn queue(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.queued.put_uint(payload.len() as u64, 3);
        self.queued.extend([kind, flags]);
        self.queued.put_u32(stream);
        self.queued.extend_from_slice(payload);
    }

    fn open_window(&mut self, stream: u32) {
        self.queue(WINDOW_UPDATE, 0, stream, &(1_u32 << 30).to_be_bytes());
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

    /// Returns the whole response of a stream. Panics if the connection ends.
    async fn receive(&mut self, wanted: u32) -> StreamResponse {
        self.open_window(wanted);
        self.writer.send(std::mem::take(&mut self.queued)).expect("the writer runs");
        let mut response = StreamResponse::default();
        loop {
            let mut header = [0; 9];
            let read = tokio::time::timeout(TEST_TIMEOUT, self.reader.read_exact(&mut header));
            read.await.expect("a frame in time").expect("the connection stays open");
            let [a, b, c, kind, flags, stream @ ..] = header;
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.reader.read_exact(&mut payload).await.expect("a whole frame");
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            assert_ne!(kind, GOAWAY, "{}", text(&payload));
            let fields = (kind == HEADERS).then(|| self.decoder.decode(&payload).expect("valid"));
            if u32::from_be_bytes(stream) != wanted || kind == WINDOW_UPDATE {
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

    async fn assert_is_served(&mut self) {
        assert_eq!(self.range(&[]).await.header("grpc-status"), Some("0"), "{}", self.authority);
    }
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
    // The handler stalls, because flow control blocks its responses. Each request byte is sent in
    // its own frame.
    let stream = client.open_call(KEEP_ALIVE, &[]);
    let renewal = pb::LeaseKeepAliveRequest { id: 1 << 60 }.encode_to_vec();
    let message = [&[0, 0, 0, 0, 10], &renewal[..]].concat();
    let renewals = MANY as usize / 5;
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
