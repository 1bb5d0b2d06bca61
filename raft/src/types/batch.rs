//! The commands of one log entry, encoded and possibly compressed.
//!
//! Invariant: every limit counts a batch with its size before compression, because that is the
//! memory, time and disk space that applying it can take.
//!
//! Must not know: files, sockets, the effect of a command.

use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use raft_proto::log;
use store::limits::COMPRESSION_VERSION;

use crate::limits::COMPRESSED_BATCH_BYTES_MAX;

/// An encoded batch of commands, as carried by one log entry.
///
/// The log keeps entries in memory long after they are applied. The decoded commands are not kept,
/// because each references the buffer that its request arrived in, which is many times larger than
/// the command.
#[derive(Clone)]
pub struct EncodedBatch(Arc<EncodedBatchInner>);

struct EncodedBatchInner {
    /// The encoded batch, or an LZ4 block with that batch if this is shorter than `plain_bytes`.
    stored: Bytes,
    plain_bytes: usize,
    /// The batch that the proposer encoded, until it is taken.
    proposed: Mutex<Option<log::Batch>>,
}

impl EncodedBatch {
    /// Encodes `batch`, and keeps it until it is applied, so that the proposer never has to decode
    /// its own batch. From `compressed_bytes_min`, it is compressed if that saves an eighth.
    pub(crate) fn encode(batch: log::Batch, compressed_bytes_min: usize) -> Self {
        let plain = batch.encode_to_vec();
        let plain_bytes = plain.len();
        let may_compress = batch.state_machine_version >= COMPRESSION_VERSION
            && (compressed_bytes_min..=COMPRESSED_BATCH_BYTES_MAX).contains(&plain_bytes);
        let block = may_compress.then(|| lz4_flex::block::compress(&plain));
        let block = block.filter(|block| block.len() < plain_bytes - plain_bytes / 8);
        Self::new(block.unwrap_or(plain).into_boxed_slice().into(), plain_bytes, Some(batch))
    }

    /// Wraps bytes from the log or from a peer. They are not decoded until they are applied.
    pub(super) fn from_bytes(bytes: Bytes) -> Self {
        let plain_bytes = bytes.len();
        Self::new(bytes, plain_bytes, None)
    }

    /// Wraps a compressed batch. Returns `None` if it claims a size that no leader writes.
    pub(super) fn from_compressed(batch: log::CompressedBatch) -> Option<Self> {
        let plain_bytes = batch.plain_bytes as usize;
        let is_possible =
            batch.block.len() < plain_bytes && plain_bytes <= COMPRESSED_BATCH_BYTES_MAX;
        is_possible.then(|| Self::new(batch.block, plain_bytes, None))
    }

    fn new(stored: Bytes, plain_bytes: usize, proposed: Option<log::Batch>) -> Self {
        Self(Arc::new(EncodedBatchInner { stored, plain_bytes, proposed: Mutex::new(proposed) }))
    }

    pub(super) fn to_message(&self) -> log::entry::Payload {
        if !self.is_compressed() {
            return log::entry::Payload::Batch(self.0.stored.clone());
        }
        log::entry::Payload::CompressedBatch(log::CompressedBatch {
            plain_bytes: u32::try_from(self.0.plain_bytes).expect("a compressed batch is small"),
            block: self.0.stored.clone(),
        })
    }

    /// Returns the size of the encoded batch before compression.
    pub(crate) fn plain_bytes(&self) -> usize {
        self.0.plain_bytes
    }

    /// Returns the batch to apply. The bytes are decoded, except on the first call on the member
    /// that proposed the batch.
    ///
    /// *Errors*: the bytes are not a valid batch. Entries are validated when they are proposed, so
    /// this indicates corruption.
    pub fn take(&self) -> io::Result<log::Batch> {
        let proposed = self.0.proposed.lock().take();
        proposed.map_or_else(|| Ok(log::Batch::decode(self.decompress()?)?), Ok)
    }

    fn is_compressed(&self) -> bool {
        self.0.stored.len() < self.0.plain_bytes
    }

    fn decompress(&self) -> io::Result<Bytes> {
        if !self.is_compressed() {
            return Ok(self.0.stored.clone());
        }
        let mut plain = vec![0; self.0.plain_bytes];
        let written = lz4_flex::block::decompress_into(&self.0.stored, &mut plain);
        if written.map_err(io::Error::other)? < plain.len() {
            return Err(io::Error::other("the compressed block ends early"));
        }
        Ok(plain.into())
    }
}

impl PartialEq for EncodedBatch {
    fn eq(&self, other: &Self) -> bool {
        self.to_message() == other.to_message()
    }
}

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.plain_bytes)
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl serde::Serialize for EncodedBatch {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.decompress().map_err(serde::ser::Error::custom)?)
    }
}

impl<'de> serde::Deserialize<'de> for EncodedBatch {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Vec::<u8>::deserialize(deserializer)?;
        Ok(Self::from_bytes(Bytes::from(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn applied_batch_releases_its_request_buffers() {
        let buffer: Arc<[u8]> = vec![b'v'; 100].into();
        let value = Bytes::from_owner(Arc::clone(&buffer));
        let put = PutRequest { value, ..PutRequest::default() };
        let request = Some(log::command::Request::Put(put));
        let commands = vec![log::Command { header: None, request }];
        let proposed = log::Batch { state_machine_version: 1, commands };
        let encoded = EncodedBatch::encode(proposed.clone(), 1);
        assert_eq!(encoded.take().expect("it is kept"), proposed);
        drop(proposed);
        assert_eq!(Arc::strong_count(&buffer), 1);
        let again = encoded.take().expect("its own bytes");
        assert_eq!(again.commands.len(), 1, "a log that is read again is applied again");
    }
}
