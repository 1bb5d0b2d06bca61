//! A protobuf codec for gRPC calls that sizes its buffers to fit each message.
//!
//! tonic's own codec allocates 8 KiB per message, twice per call. Most messages need less, and a
//! large message makes the buffer grow in many steps.
//!
//! Must not know: the message types.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// The initial buffer size, enough for a message header and a small call. *Units*: bytes.
const BUFFER_BYTES: usize = 256;
/// The size up to which the messages of a stream are batched before sending. *Units*: bytes.
const BATCH_BYTES: usize = 32 << 10;

/// A protobuf codec whose buffers are sized to fit each message. `T` is sent and `U` is received.
#[derive(Debug, Clone, Copy)]
pub struct FittedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for FittedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for FittedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = FittedEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        FittedEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(buffers())
    }
}

/// An encoder that reserves the message's full length before encoding.
#[derive(Debug, Clone, Copy)]
pub struct FittedEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for FittedEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(item.encoded_len());
        item.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}

fn buffers() -> BufferSettings {
    BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
}
