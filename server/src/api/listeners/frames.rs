//! Finds HTTP/2 frame headers in a byte stream (RFC 9113, section 4.1).
//!
//! Invariant: only the current header is buffered; payloads are skipped. Must not know: the meaning
//! of a frame.

/// The frame type that carries part of a body.
pub(super) const DATA: u8 = 0;
/// The frame type that starts a request or a response, or carries its trailers.
pub(super) const HEADERS: u8 = 1;
/// The frame type that aborts a stream.
pub(super) const RST_STREAM: u8 = 3;
/// The frame type of a keepalive ping or its acknowledgement.
pub(super) const PING: u8 = 6;
/// The frame type that continues a header block.
pub(super) const CONTINUATION: u8 = 9;

/// The length of the HTTP/2 connection preface, which precedes the client's first frame.
pub(super) const PREFACE_BYTES: usize = 24;
pub(super) const HEADER_BYTES: usize = 9;

/// A frame header without its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl Frame {
    /// Returns the frame and the length of its payload.
    pub(super) fn parse(header: &[u8; HEADER_BYTES]) -> (Self, usize) {
        let [a, b, c, kind, flags, stream @ ..] = *header;
        let frame = Frame { kind, flags, stream: u32::from_be_bytes(stream) & 0x7fff_ffff };
        (frame, u32::from_be_bytes([0, a, b, c]) as usize)
    }

    /// Returns whether this PING frame is an acknowledgement.
    pub(super) fn is_ack(self) -> bool {
        self.flags & 1 != 0
    }

    /// Returns whether this DATA or HEADERS frame is the last of its stream.
    pub(super) fn ends_stream(self) -> bool {
        self.flags & 1 != 0
    }
}

/// An incremental parser for the frame headers in one direction of a connection.
#[derive(Debug)]
pub(super) struct Frames {
    header: [u8; HEADER_BYTES],
    /// The number of bytes of `header` received so far.
    held_bytes: usize,
    /// The number of bytes to skip before the next frame header.
    skipped_bytes: usize,
}

impl Frames {
    /// Creates a parser that skips `bytes` bytes before the first frame.
    pub(super) fn after(bytes: usize) -> Self {
        Frames { header: [0; HEADER_BYTES], held_bytes: 0, skipped_bytes: bytes }
    }

    /// Consumes bytes up to and including the next frame header, and returns that header. *Shape*:
    /// `None` if `bytes` ends first.
    pub(super) fn next(&mut self, bytes: &mut &[u8]) -> Option<Frame> {
        let skipped = self.skipped_bytes.min(bytes.len());
        self.skipped_bytes -= skipped;
        *bytes = &bytes[skipped..];
        let taken = (HEADER_BYTES - self.held_bytes).min(bytes.len());
        let (head, rest) = bytes.split_at(taken);
        self.header[self.held_bytes..self.held_bytes + taken].copy_from_slice(head);
        self.held_bytes += taken;
        *bytes = rest;
        if self.held_bytes < HEADER_BYTES {
            return None;
        }
        self.held_bytes = 0;
        let (frame, payload_bytes) = Frame::parse(&self.header);
        self.skipped_bytes = payload_bytes;
        Some(frame)
    }

    /// Returns whether the stream is at a frame boundary.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.held_bytes == 0 && self.skipped_bytes == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_headers_are_parsed_for_any_chunk_size() {
        let bytes =
            b"preface\0\0\x03\0\x01\0\0\0\x05abc\0\0\0\x04\x01\0\0\0\0\0\0\x01\x06\0\x80\0\0\x02z";
        let expected = [(0, 1, 5), (4, 1, 0), (6, 0, 2)];
        for piece in 1..=bytes.len() {
            let mut frames = Frames::after(7);
            let mut found = Vec::new();
            for mut part in bytes.chunks(piece) {
                while let Some(frame) = frames.next(&mut part) {
                    found.push((frame.kind, frame.flags, frame.stream));
                }
                assert!(part.is_empty());
            }
            assert_eq!(found, expected, "{piece}");
            assert!(frames.is_at_boundary());
        }
    }
}
