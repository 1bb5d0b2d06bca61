//! Sends long range responses in pieces: their bytes are never together in one buffer, and other
//! calls on the thread can run in between.
//!
//! tonic encodes a response as a whole. So it gets an empty response in place of a long one. The
//! long one travels in the response's extensions to the door, which sends it.
//!
//! Must not know: how a read is done, nor how a body is sent.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::spliced::{RangePieces, RangeResponse};
use tonic::{Request, Response as Answer};

use crate::api::connection_info::{ConnectionInfo, LongResponseGuard, LongResponses};

/// What is shorter is encoded at once. *Units*: bytes.
const LONG_BYTES: usize = 32 << 10;
/// What is longer is written by a thread for such answers. *Units*: bytes.
const PAGE_BYTES_MAX: u32 = 512 << 10;

/// The bytes of one message with gRPC's head before it.
#[derive(Debug, Clone)]
pub(crate) struct LongResponse {
    head: Option<Bytes>,
    pieces: RangePieces,
    /// Signals to the connection that a long response is being sent.
    _on_its_way: Option<Arc<LongResponseGuard>>,
}

/// How the answer to a request may leave.
pub(super) struct Way {
    /// A compressed one is made as a whole.
    in_pieces: bool,
    long_answers: Option<LongResponses>,
}

impl Way {
    /// Of the answer to this request.
    pub(super) fn back_from<T>(request: &Request<T>) -> Self {
        // The door leaves it only where the client compresses, and is to be answered so.
        let in_pieces = !request.metadata().contains_key("grpc-accept-encoding");
        let info = request.extensions().get::<ConnectionInfo>();
        Self { in_pieces, long_answers: info.map(|info| info.long_answers.clone()) }
    }
}

/// The answer as it is, or an empty one that carries it.
pub(super) fn answer(range: RangeResponse, way: &Way) -> Answer<RangeResponse> {
    let is_long = || range.kvs.iter().map(|kv| kv.0.len()).sum::<usize>() >= LONG_BYTES;
    if !way.in_pieces || !is_long() {
        return Answer::new(range);
    }
    // What no message can hold is refused where all are encoded.
    let Ok(length) = u32::try_from(range.encoded_len()) else { return Answer::new(range) };
    let mut head = BytesMut::with_capacity(5);
    head.put_u8(0);
    head.put_u32(length);
    let mut answer = Answer::new(RangeResponse::default());
    let pieces = RangePieces::from(range);
    let long_answers = way.long_answers.as_ref().filter(|_| length > PAGE_BYTES_MAX);
    let _on_its_way = long_answers.map(|answers| Arc::new(answers.begin()));
    answer.extensions_mut().insert(LongResponse { head: Some(head.freeze()), pieces, _on_its_way });
    answer
}

impl Iterator for LongResponse {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.head.take().or_else(|| self.pieces.next())
    }
}
