//! Makes a gRPC call with a large response, and checks the response's length without decoding it.
//!
//! Decoding a thousand pages or a million keys would cost the load generator more than the server,
//! and the benchmark measures how fast the server responds.
//!
//! Must not know: the content of the response.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::poll_fn;
use prost::Message;
use tonic::{Code, Status};

use super::connection::Connection;

/// The size of the gRPC message prefix: a compression flag and the length. *Units*: bytes.
const MESSAGE_PREFIX_BYTES: usize = 5;

/// Sends a request and returns the length of the response message in bytes.
///
/// *Errors*: the status from the server, or `DataLoss` if the response is not exactly one message.
pub(super) async fn response_length(
    connection: &Connection,
    path: &str,
    request: &impl Message,
) -> Result<u64, Status> {
    let mut requests = connection.ready_sender().await.map_err(transport_error)?;
    let (response, mut sender) =
        requests.send_request(request_head(connection, path)?, false).map_err(transport_error)?;
    sender.send_data(encode_frame(request), true).map_err(transport_error)?;
    let (head, mut body) = response.await.map_err(transport_error)?.into_parts();
    let mut start = Vec::with_capacity(MESSAGE_PREFIX_BYTES);
    let mut bytes = 0;
    while let Some(data) = body.data().await {
        let data = data.map_err(transport_error)?;
        start.extend(data.iter().take(MESSAGE_PREFIX_BYTES - start.len()));
        bytes += data.len() as u64;
        body.flow_control().release_capacity(data.len()).map_err(transport_error)?;
    }
    let trailers = poll_fn(|context| body.poll_trailers(context)).await.map_err(transport_error)?;
    // A response without a message carries its status in the headers instead of the trailers.
    let status = Status::from_header_map(trailers.as_ref().unwrap_or(&head.headers));
    if let Some(failed) = status.filter(|status| status.code() != Code::Ok) {
        return Err(failed);
    }
    let length = start.try_into().ok().map(|[_, length @ ..]: [u8; MESSAGE_PREFIX_BYTES]| length);
    match length.map(|length| u64::from(u32::from_be_bytes(length))) {
        Some(length) if length + MESSAGE_PREFIX_BYTES as u64 == bytes => Ok(length),
        _ => Err(Status::data_loss(format!("a response of {bytes} bytes is not one message"))),
    }
}

fn request_head(connection: &Connection, path: &str) -> Result<http::Request<()>, Status> {
    let head = http::Request::post(format!(
        "{}{path}",
        connection.origin().to_string().trim_end_matches('/')
    ));
    let head = head.header("content-type", "application/grpc").header("te", "trailers").body(());
    head.map_err(|error| Status::internal(error.to_string()))
}

/// Encodes a message with its gRPC length prefix.
fn encode_frame(message: &impl Message) -> Bytes {
    let mut framed = BytesMut::with_capacity(MESSAGE_PREFIX_BYTES + message.encoded_len());
    framed.put_u8(0);
    framed.put_u32(message.encoded_len() as u32);
    message.encode(&mut framed).expect("the buffer grows");
    framed.freeze()
}

fn transport_error(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}
