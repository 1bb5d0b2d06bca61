//! The trait of log entries.
//!
//! Must not know: which consensus library the entries are for.

use bytes::Bytes;

/// An entry of the Raft log. The log caches entries unencoded, and encodes each once when writing
/// it.
pub trait LogEntry: Clone + Send + Sync + 'static {
    /// Returns the term of the leader that created the entry.
    fn term(&self) -> u64;

    /// Returns the entry's log index.
    fn index(&self) -> u64;

    /// Returns the entry's encoded size on disk, in bytes.
    fn encoded_len(&self) -> usize;

    /// Appends the entry's on-disk encoding to `to`.
    fn encode(&self, to: &mut Vec<u8>);

    /// Returns the entry's approximate size before compression, for the limits on memory.
    fn bytes(&self) -> usize;

    /// Decodes an entry. Returns `None` if the bytes were written by a release with an unknown
    /// format.
    fn decode(bytes: Bytes) -> Option<Self>;
}
