//! Seeded property tests of the authority adapter. A model client encodes requests in all the ways
//! that HPACK and HTTP/2 allow, and h2 must decode the requests that the client intended.

use std::collections::VecDeque;

use futures::FutureExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, join, sink};

use super::*;
use crate::api::listeners::frames::DATA;

const SEEDS: u64 = 200;
const VALID: [&str; 3] = ["localhost:2379", "[::1]:2379", "www.example.com"];
const INVALID: [&str; 6] =
    ["127.0.0.1:1,127.0.0.2:2", "run%2Fa.sock", "http://a:1", "#initially=[a:1]", "", "é"];
/// `www.example.com` in Huffman's code. *Source*: RFC 7541, appendix C.4.1.
const HUFFMAN_HOST: &[u8] = b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
const FIRST_DYNAMIC_INDEX: usize = 62;

type Field = (String, String);

#[derive(Debug, PartialEq, Eq)]
struct ModelRequest {
    authority: String,
    metadata: Vec<Field>,
    body: Vec<u8>,
}

struct ModelClient {
    random: StdRng,
    table: VecDeque<Field>,
    table_bytes_max: usize,
    wire: Vec<u8>,
}

impl ModelClient {
    fn new(seed: u64) -> Self {
        let (random, wire) = (StdRng::seed_from_u64(seed), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        let (table, wire) = (VecDeque::new(), wire.to_vec());
        let mut client = ModelClient { random, table, table_bytes_max: TABLE_BYTES_MAX, wire };
        client.put_frame(4, 0, 0, b"");
        client
    }

    /// Sends twenty requests. The first request uses one of the authorities in `first`.
    fn send_requests(&mut self, first: &[&str]) -> Vec<ModelRequest> {
        let later = [first, &VALID[..]].concat();
        let send = |number: u32| {
            let authority = if number == 0 { first } else { &later[..] }.choose(&mut self.random);
            self.send_request(2 * number + 1, authority.expect("not empty"))
        };
        (0..20).map(send).collect()
    }

    fn send_request(&mut self, stream: u32, authority: &str) -> ModelRequest {
        let mut block = Vec::new();
        if self.random.random_bool(0.2) {
            self.table_bytes_max = self.random.random_range(0..=TABLE_BYTES_MAX);
            self.evict();
            put_integer(&mut block, 0x20, 5, self.table_bytes_max);
        }
        // The method POST, the scheme http and the path `/`, from the static table.
        block.extend([0x83, 0x86, 0x84]);
        self.put_field(&mut block, &(":authority".to_owned(), authority.to_owned()));
        let mut metadata = Vec::new();
        for number in 0..self.random.random_range(0..4) {
            let bytes = *[0, 1, 126, 127, 900, 4500].choose(&mut self.random).expect("not empty");
            metadata.push((format!("x-{number}"), "v".repeat(bytes)));
            self.put_field(&mut block, &metadata[number]);
        }
        // Use a request body that looks like HTTP/2 frames.
        let body = [0, 0, 0, HEADERS].repeat(self.random.random_range(0..4) * 50);
        self.put_block(stream, &block, if body.is_empty() { END_STREAM } else { 0 });
        if !body.is_empty() {
            self.put_frame(DATA, END_STREAM, stream, &body);
        }
        let authority = if VALID.contains(&authority) { authority } else { "authority.invalid:0" };
        ModelRequest { authority: authority.to_owned(), metadata, body }
    }

    fn put_field(&mut self, block: &mut Vec<u8>, field: &Field) {
        if let Some(at) = self.table.iter().position(|entry| entry == field) {
            return put_integer(block, 0x80, 7, FIRST_DYNAMIC_INDEX + at);
        }
        let dynamic = self.table.iter().position(|entry| entry.0 == field.0);
        let name_index = match self.random.random_range(0..3) {
            0 if field.0 == ":authority" => 1,
            1 => dynamic.map_or(0, |at| FIRST_DYNAMIC_INDEX + at),
            _ => 0,
        };
        // Choose an HPACK literal form: with indexing, without indexing, or never indexed.
        let forms = [(0x40, 6), (0x40, 6), (0x00, 4), (0x10, 4)];
        let (form, prefix_bits) = *forms.choose(&mut self.random).expect("not empty");
        put_integer(block, form, prefix_bits, name_index);
        for text in [&field.0, &field.1].into_iter().skip(usize::from(name_index != 0)) {
            if text == "www.example.com" {
                block.extend(HUFFMAN_HOST);
            } else {
                put_integer(block, 0, 7, text.len());
                block.extend(text.as_bytes());
            }
        }
        if form == 0x40 {
            self.table.push_front(field.clone());
            self.evict();
        }
    }

    fn evict(&mut self) {
        let size = |(name, value): &Field| name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        while self.table.iter().map(size).sum::<usize>() > self.table_bytes_max {
            self.table.pop_back();
        }
    }

    fn put_block(&mut self, stream: u32, block: &[u8], mut flags: u8) {
        let mut continuations = self.random.random_range(0..4);
        let mut rest = block;
        let mut kind = HEADERS;
        loop {
            let cut = self.random.random_range(0..=rest.len());
            let (fragment, after) =
                if continuations == 0 { (rest, rest) } else { rest.split_at(cut) };
            let mut payload = fragment.to_vec();
            if kind == HEADERS && self.random.random() {
                flags |= PRIORITY;
                payload.splice(..0, [0; PRIORITY_BYTES]);
            }
            if kind == HEADERS && self.random.random() {
                flags |= PADDED;
                let padding_bytes: u8 = self.random.random();
                payload.insert(0, padding_bytes);
                payload.extend(vec![0; usize::from(padding_bytes)]);
            }
            if continuations == 0 {
                return self.put_frame(kind, flags | END_HEADERS, stream, &payload);
            }
            self.put_frame(kind, flags, stream, &payload);
            (rest, kind, flags, continuations) = (after, CONTINUATION, 0, continuations - 1);
        }
    }

    fn put_frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.wire.put_uint(payload.len() as u64, 3);
        self.wire.extend([kind, flags]);
        self.wire.put_u32(stream);
        self.wire.extend(payload);
    }

    /// Feeds the sent bytes to the adapter in chunks of random size and returns its output.
    fn adapt(&mut self) -> io::Result<Vec<u8>> {
        let mut rest = &self.wire[..];
        let mut adapter = AuthorityAdapter::new(&b""[..]);
        let mut output = Vec::new();
        while !rest.is_empty() {
            let most = *[3, 40, 9000].choose(&mut self.random).expect("not empty");
            let cut = self.random.random_range(1..=most).min(rest.len());
            (adapter.connection, rest) = rest.split_at(cut);
            adapter.read_to_end(&mut output).now_or_never().expect("a slice never waits")?;
            let held = adapter.rewriter.as_ref().map_or(0, |rewriter| rewriter.input.len());
            assert!(held < BLOCK_BYTES_MAX + HEADER_BYTES, "{held} bytes are held");
        }
        Ok(output)
    }
}

fn put_integer(block: &mut Vec<u8>, form: u8, prefix_bits: u8, value: usize) {
    let mut bytes = encode_integer(value, prefix_bits);
    bytes[0] |= form;
    block.extend(bytes);
}

/// Returns the requests that h2 finds in these bytes.
async fn receive_with_h2(wire: &[u8]) -> Vec<ModelRequest> {
    let (mut client, input) = duplex(wire.len());
    client.write_all(wire).await.expect("it fits");
    let mut connection = h2::server::handshake(join(input, sink())).await.expect("a preface");
    let mut requests = Vec::new();
    while let Some(accepted) = connection.accept().now_or_never() {
        let (head, mut frames) = accepted.expect("open").expect("valid").0.into_parts();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let metadata =
            head.headers.iter().map(|(name, value)| (name.to_string(), text(value.as_ref())));
        let body = frames.data().now_or_never().expect("the request has ended");
        requests.push(ModelRequest {
            authority: head.uri.authority().expect("it was sent").to_string(),
            metadata: metadata.collect(),
            body: body.map(|body| body.expect("valid").to_vec()).unwrap_or_default(),
        });
    }
    requests
}

#[test]
fn h2_receives_every_request_with_only_invalid_authorities_replaced() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    for seed in 0..SEEDS {
        let mut client = ModelClient::new(seed);
        let sent = client.send_requests(&INVALID);
        let adapted = client.adapt().expect("valid input");
        let received = runtime.block_on(tokio::task::unconstrained(receive_with_h2(&adapted)));
        assert!(received == sent, "seed {seed}");
    }
}

#[test]
fn a_connection_with_a_valid_authority_is_not_changed() {
    for seed in 0..SEEDS {
        let mut client = ModelClient::new(seed);
        client.send_requests(&VALID);
        assert!(client.adapt().expect("valid input") == client.wire, "seed {seed}");
    }
}

#[test]
fn damaged_input_causes_no_panic_and_holds_at_most_one_block() {
    for seed in 0..SEEDS {
        let mut client = ModelClient::new(seed);
        client.send_requests(&INVALID);
        for _ in 0..5 {
            let at = client.random.random_range(0..client.wire.len().min(600));
            client.wire[at] = client.random.random();
            drop(client.adapt());
        }
    }
}

#[test]
fn oversized_header_blocks_and_hpack_tables_close_the_connection() {
    let mut large_field = vec![0x40, 1, b'x'];
    put_integer(&mut large_field, 0, 7, 4000);
    large_field.extend([b'v'; 4000]);
    // Four more references to the large field exceed the header list size limit.
    let expanding = [&large_field[..], &[0xbe; 4]].concat();
    let mut large_table = Vec::new();
    put_integer(&mut large_table, 0x20, 5, TABLE_BYTES_MAX + 1);
    large_table.push(0x83);
    for (flags, block) in [(END_HEADERS, expanding), (END_HEADERS, large_table), (0, Vec::new())] {
        let mut client = ModelClient::new(0);
        client.send_request(1, INVALID[0]);
        // The header block first restores the HPACK table to its full size.
        client.put_frame(HEADERS, flags, 3, &[&[0x3f, 0xe1, 0x1f], &block[..]].concat());
        for _ in 0..BLOCK_FRAMES_MAX {
            client.put_frame(CONTINUATION, 0, 3, b"");
        }
        assert_eq!(client.adapt().expect_err("rejected").kind(), io::ErrorKind::InvalidData);
    }
}
