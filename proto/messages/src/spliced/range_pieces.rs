//! Encodes a large range response in pieces, so that the whole encoding is never in memory at once.
//!
//! Invariant: the concatenated pieces equal the output of [`Message::encode`] for the response. A
//! key-value's memory is released along with its piece.
//!
//! Must not know: how the pieces are sent.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::{EncodedKeyValue, RangeResponse};

/// The maximum size to which a piece is filled. *Units*: bytes.
const PIECE_BYTES: usize = 64 << 10;
/// The size from which a key-value becomes a separate piece instead of being copied. *Units*:
/// bytes.
const LONG_BYTES: usize = 16 << 10;
/// The number of the field `kvs`.
const KEY_VALUES: u32 = 2;
/// The maximum size of the tag and length that precede a key-value. *Units*: bytes.
const HEAD_BYTES_MAX: usize = 11;

/// An iterator over the encoded bytes of a range response, in pieces.
#[derive(Clone, Debug)]
pub struct RangePieces {
    /// The encoded fields before the key-values; empty after they have been returned.
    head: Bytes,
    kvs: std::vec::IntoIter<EncodedKeyValue>,
    /// A large key-value that is the next piece; its tag and length have already been returned.
    long: Option<Bytes>,
    /// The encoded fields after the key-values; empty after they have been returned.
    tail: Bytes,
}

impl From<RangeResponse> for RangePieces {
    fn from(response: RangeResponse) -> Self {
        let RangeResponse { header, kvs, more, count } = response;
        let head = RangeResponse { header, ..RangeResponse::default() };
        let tail = RangeResponse { more, count, ..RangeResponse::default() };
        Self {
            head: head.encode_to_vec().into(),
            kvs: kvs.into_iter(),
            long: None,
            tail: tail.encode_to_vec().into(),
        }
    }
}

impl Iterator for RangePieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(long) = self.long.take() {
            return Some(long);
        }
        if self.head.is_empty() && self.kvs.as_slice().is_empty() && self.tail.is_empty() {
            return None;
        }
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        piece.put(std::mem::take(&mut self.head));
        while let Some(EncodedKeyValue(kv)) = self.kvs.as_slice().first() {
            let is_long = kv.len() >= LONG_BYTES;
            let needed = HEAD_BYTES_MAX + if is_long { 0 } else { kv.len() };
            if piece.len() + needed > PIECE_BYTES {
                return Some(piece.freeze());
            }
            encode_key(KEY_VALUES, WireType::LengthDelimited, &mut piece);
            encode_varint(kv.len() as u64, &mut piece);
            let kv = self.kvs.next();
            match kv {
                Some(EncodedKeyValue(kv)) if is_long => {
                    self.long = Some(kv);
                    return Some(piece.freeze());
                }
                Some(EncodedKeyValue(kv)) => piece.put_slice(&kv),
                None => {}
            }
        }
        piece.put(std::mem::take(&mut self.tail));
        Some(piece.freeze())
    }
}
