//! Makes gRPC calls by name, with requests and responses as raw bytes.
//!
//! Must not know: what the bytes mean.

use bytes::{Buf as _, BufMut as _, Bytes};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Selects which response messages of a call to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WantedMessages {
    /// The single response of a unary call.
    One,
    /// Only the first message of a response stream.
    First,
    /// All messages of a response stream.
    All,
}

#[derive(Debug, Clone, Copy, Default)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(length)))
    }
}

/// Makes one gRPC call and returns the wanted response messages.
pub(crate) async fn call_raw(
    channel: Channel,
    rpc: &'static str,
    request: Bytes,
    token: Option<&str>,
    wanted: WantedMessages,
) -> Result<Vec<Bytes>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(usize::MAX);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let path = format!("/{rpc}").parse().map_err(|_| Status::internal("no path"))?;
    if wanted == WantedMessages::One {
        let response = grpc.unary(with_token(request, token), path, RawCodec).await?;
        return Ok(vec![response.into_inner()]);
    }
    // Keep a watch's request stream open until the response arrives, because etcd ends a stream
    // that its client has closed.
    let open = usize::from(rpc == "etcdserverpb.Watch/Watch");
    let rest = tokio_stream::StreamExt::take(tokio_stream::pending(), open);
    let requests = tokio_stream::StreamExt::chain(tokio_stream::once(request), rest);
    let responses = grpc.streaming(with_token(requests, token), path, RawCodec).await?;
    let mut responses: Streaming<Bytes> = responses.into_inner();
    let mut all = Vec::new();
    while let Some(response) = responses.message().await? {
        all.push(response);
        if wanted == WantedMessages::First {
            return Ok(all);
        }
    }
    match wanted {
        WantedMessages::First => Err(Status::unknown("the stream ended without a response")),
        _ => Ok(all),
    }
}

fn with_token<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token.and_then(|token| token.parse().ok()) {
        request.metadata_mut().insert("token", token);
    }
    request
}
