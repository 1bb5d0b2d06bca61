//! Counts the gRPC messages in a stream of bytes.
//!
//! Compat: etcd counts the bytes of messages, without gRPC's and HTTP/2's framing.

use std::sync::atomic::{AtomicU64, Ordering};

/// The size of the prefix of a gRPC message: a compression flag and a four-byte length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The number and total size of one method's messages in one direction.
#[derive(Debug, Default)]
pub(crate) struct MessageTotals {
    pub(crate) messages: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// Finds the message boundaries in the byte stream of one gRPC call, to count messages and bytes.
#[derive(Debug, Default)]
pub(crate) struct MessageReader {
    prefix: [u8; PREFIX_BYTES],
    prefix_read: usize,
    /// The unread length of the current message. *Units*: bytes.
    remaining: usize,
    has_first_prefix: bool,
}

impl MessageReader {
    /// Returns how many bytes of the next chunk belong to the first message. The caller must not
    /// have counted any later bytes.
    pub(crate) fn bytes_of_first_message(&self, data: &[u8]) -> usize {
        if self.has_first_prefix {
            return self.remaining.min(data.len());
        }
        let Some(end) = data.get(..PREFIX_BYTES - self.prefix_read) else { return data.len() };
        let mut prefix = self.prefix;
        prefix[self.prefix_read..].copy_from_slice(end);
        let [_, length @ ..] = prefix;
        data.len().min(end.len() + u32::from_be_bytes(length) as usize)
    }

    /// Adds the next chunk of the stream to `totals`, and returns the number of messages that begin
    /// in it, and its size without message prefixes.
    pub(crate) fn count(&mut self, mut data: &[u8], totals: &MessageTotals) -> (u64, u64) {
        let (mut messages, mut bytes) = (0, 0);
        loop {
            let (body, rest) = data.split_at(self.remaining.min(data.len()));
            self.remaining -= body.len();
            bytes += body.len() as u64;
            let Some((byte, rest)) = rest.split_first() else { break };
            data = rest;
            self.prefix[self.prefix_read] = *byte;
            self.prefix_read = (self.prefix_read + 1) % PREFIX_BYTES;
            if self.prefix_read == 0 {
                let [_, length @ ..] = self.prefix;
                self.remaining = u32::from_be_bytes(length) as usize;
                self.has_first_prefix = true;
                messages += 1;
            }
        }
        totals.messages.fetch_add(messages, Ordering::Relaxed);
        totals.bytes.fetch_add(bytes, Ordering::Relaxed);
        (messages, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_however_the_stream_is_split() {
        let stream = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x02de";
        for size in 1..=stream.len() {
            let (mut reader, totals) = (MessageReader::default(), MessageTotals::default());
            let bytes: u64 = stream.chunks(size).map(|data| reader.count(data, &totals).1).sum();
            assert_eq!((totals.messages.into_inner(), totals.bytes.into_inner(), bytes), (3, 5, 5));
        }
    }

    #[test]
    fn the_end_of_the_first_message_is_found_however_the_stream_is_split() {
        for first in [&b"\0\0\0\0\x03abc"[..], b"\0\0\0\0\0"] {
            let stream = [first, b"\0\0\0\0\x02de\0"].concat();
            for size in 1..=stream.len() {
                let (mut reader, mut kept) = (MessageReader::default(), Vec::new());
                for data in stream.chunks(size) {
                    let data = &data[..reader.bytes_of_first_message(data)];
                    reader.count(data, &MessageTotals::default());
                    kept.extend_from_slice(data);
                }
                assert_eq!(kept, first, "{size}");
            }
        }
    }
}
