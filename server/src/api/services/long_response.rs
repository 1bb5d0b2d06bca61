//! Sends large range responses in chunks, so that they never occupy a single buffer and other calls
//! on the thread can run in between.
//!
//! tonic encodes a response as a whole, so it is given an empty response instead. The large
//! response travels in the extensions to the connection handler, which sends it.
//!
//! Must not know: how a read is done, nor how a body is sent.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::spliced::{RangePieces, RangeResponse};
use tonic::{Request, Response};

use crate::api::connection_info::{ConnectionInfo, LongResponseGuard, LongResponses};

/// The size from which a response is sent in chunks. Smaller responses are encoded at once.
/// *Units*: bytes.
const CHUNKED_BYTES_MIN: usize = 32 << 10;
/// The size above which a response is written by the thread for large responses. *Units*: bytes.
const PAGE_BYTES_MAX: u32 = 512 << 10;

/// The chunks of one large gRPC message, preceded by its frame header.
#[derive(Debug, Clone)]
pub(crate) struct LongResponse {
    head: Option<Bytes>,
    pieces: RangePieces,
    /// Signals to the connection that a long response is being sent.
    _in_flight: Option<Arc<LongResponseGuard>>,
}

/// The options for sending the response to a request.
pub(super) struct ResponseDelivery {
    /// Whether the response may be sent in chunks. A compressed response must be encoded as a
    /// whole.
    allows_chunks: bool,
    large_responses: Option<LongResponses>,
}

impl ResponseDelivery {
    /// Returns the options for the response to `request`.
    pub(super) fn for_request<T>(request: &Request<T>) -> Self {
        // The dispatcher keeps this header only if the client compresses its requests and so gets
        // compressed responses.
        let allows_chunks = !request.metadata().contains_key("grpc-accept-encoding");
        let info = request.extensions().get::<ConnectionInfo>();
        Self { allows_chunks, large_responses: info.map(|info| info.large_responses.clone()) }
    }
}

/// Returns a small response unchanged, and a large one as an empty response that carries it in an
/// extension.
pub(super) fn build_response(
    range: RangeResponse,
    delivery: &ResponseDelivery,
) -> Response<RangeResponse> {
    let is_long = || range.kvs.iter().map(|kv| kv.0.len()).sum::<usize>() >= CHUNKED_BYTES_MIN;
    if !delivery.allows_chunks || !is_long() {
        return Response::new(range);
    }
    // A response that is too large for a gRPC message takes the normal path, where the encoder
    // rejects it.
    let Ok(length) = u32::try_from(range.encoded_len()) else { return Response::new(range) };
    let mut head = BytesMut::with_capacity(5);
    head.put_u8(0);
    head.put_u32(length);
    let mut response = Response::new(RangeResponse::default());
    let pieces = RangePieces::from(range);
    let large_responses = delivery.large_responses.as_ref().filter(|_| length > PAGE_BYTES_MAX);
    let _in_flight = large_responses.map(|tracker| Arc::new(tracker.begin()));
    response.extensions_mut().insert(LongResponse {
        head: Some(head.freeze()),
        pieces,
        _in_flight,
    });
    response
}

impl Iterator for LongResponse {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.head.take().or_else(|| self.pieces.next())
    }
}
