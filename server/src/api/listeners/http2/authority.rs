//! Replaces an `:authority` that is not a URI's host, because h2 would reset the call (ADR 21).
//!
//! Compat: etcd ignores that header, and gRPC's libraries fill it from any target, such as a list
//! of addresses or the path of a socket.
//!
//! Invariants: the first request decides. If its authority is valid, no byte of the connection is
//! changed. Otherwise every header block is decoded here and passed on as literals, so that h2's
//! HPACK table stays empty and cannot differ from the client's. At most one block is held.
//! Must not know: any other header.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, BytesMut};
use http::uri::Authority;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::api::listeners::frames::{CONTINUATION, Frame, HEADER_BYTES, HEADERS, PREFACE_BYTES};

/// The authority that handlers see instead of an invalid one. It is neither empty nor an address,
/// so the host name check rejects it. No web page has it as its origin, because browsers do not
/// connect to port 0.
const REPLACEMENT: &[u8] = b"authority.invalid:0";
/// The maximum size of a decoded header list. Such a list fits into one frame. *Units*: bytes, as
/// HTTP/2 counts them.
const LIST_BYTES_MAX: usize = 16 << 10;
/// The overhead that HTTP/2 counts for each field of a header list. *Units*: bytes. *Source*: RFC
/// 9113, section 6.5.2.
const FIELD_OVERHEAD_BYTES: usize = 32;
/// The maximum size of one header block as the client sends it, including frame headers and
/// padding. *Units*: bytes.
const BLOCK_BYTES_MAX: usize = LIST_BYTES_MAX + 1024;
const BLOCK_FRAMES_MAX: usize = 32;
/// The size of the HPACK table. The server announces no size, so this default applies. *Units*:
/// bytes.
const TABLE_BYTES_MAX: usize = 4096;

const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// Wraps a client connection, starting at its preface, and replaces invalid authorities in its
/// input. Output passes through unchanged.
pub(super) struct AuthorityAdapter<I> {
    connection: I,
    /// The header rewriter, or `None` once the connection is known not to need it.
    rewriter: Option<Box<Rewriter>>,
}

impl<I> AuthorityAdapter<I> {
    pub(super) fn new(connection: I) -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
        let (input, output) = (BytesMut::new(), BytesMut::new());
        let mode = RewriteMode::Undecided;
        let rewriter = Rewriter { mode, decoder, input, output, verbatim_bytes: PREFACE_BYTES };
        AuthorityAdapter { connection, rewriter: Some(Box::new(rewriter)) }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for AuthorityAdapter<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while let Some(rewriter) = &mut this.rewriter {
            if !rewriter.output.is_empty() {
                let bytes = rewriter.output.len().min(buffer.remaining());
                buffer.put_slice(&rewriter.output[..bytes]);
                rewriter.output.advance(bytes);
                return Poll::Ready(Ok(()));
            }
            if rewriter.mode == RewriteMode::Off {
                this.rewriter = None;
            } else if !rewriter.convert_next()? {
                // The caller's buffer serves as scratch space.
                let before = buffer.filled().len();
                ready!(Pin::new(&mut this.connection).poll_read(context, buffer))?;
                if buffer.filled().len() == before {
                    return Poll::Ready(Ok(()));
                }
                rewriter.input.extend_from_slice(&buffer.filled()[before..]);
                buffer.set_filled(before);
            }
        }
        Pin::new(&mut this.connection).poll_read(context, buffer)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RewriteMode {
    Undecided,
    On,
    Off,
}

struct Rewriter {
    mode: RewriteMode,
    decoder: Decoder<'static>,
    input: BytesMut,
    output: BytesMut,
    /// The number of remaining bytes of the preface or the current frame that pass through
    /// unchanged.
    verbatim_bytes: usize,
}

#[derive(Debug, thiserror::Error)]
enum BlockError {
    #[error("a header block is too large")]
    TooLarge,
    #[error("the frames of a header block are invalid")]
    InvalidFrames,
    #[error("a header block cannot be decoded")]
    InvalidHpack(#[from] loona_hpack::decoder::DecoderError),
}

impl Rewriter {
    /// Moves a frame, a part of one, or a header block to the output. Returns false if that needs
    /// more input.
    fn convert_next(&mut self) -> io::Result<bool> {
        if self.verbatim_bytes == 0 {
            let Some((frame, payload_bytes)) = self.input.first_chunk().map(Frame::parse) else {
                return Ok(false);
            };
            if frame.kind == HEADERS {
                return match self.convert_block(frame) {
                    Ok(is_complete) => Ok(is_complete),
                    // h2 has not seen a header block yet, so pass this one through and let h2
                    // validate it.
                    Err(_) if self.mode == RewriteMode::Undecided => {
                        self.switch_off();
                        Ok(true)
                    }
                    Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
                };
            }
            self.verbatim_bytes = HEADER_BYTES + payload_bytes;
        }
        let bytes = self.verbatim_bytes.min(self.input.len());
        self.output.extend_from_slice(&self.input[..bytes]);
        self.input.advance(bytes);
        self.verbatim_bytes -= bytes;
        Ok(bytes > 0)
    }

    /// Converts the header block at the start of the input. Returns false if it is incomplete.
    fn convert_block(&mut self, first: Frame) -> Result<bool, BlockError> {
        let Some((block, input_bytes)) = join_block(&self.input, first.stream)? else {
            return Ok(false);
        };
        let (mut literals, mut list_bytes, mut is_replaced) = (Vec::new(), 0, false);
        self.decoder.decode_with_cb(&block, |name, value| {
            let is_invalid = *name == *b":authority" && Authority::try_from(&*value).is_err();
            let value = if is_invalid { REPLACEMENT } else { &value };
            is_replaced |= is_invalid;
            list_bytes += name.len() + value.len() + FIELD_OVERHEAD_BYTES;
            if list_bytes <= LIST_BYTES_MAX {
                put_literal(&mut literals, &name, value);
            }
        })?;
        if list_bytes > LIST_BYTES_MAX {
            return Err(BlockError::TooLarge);
        }
        if self.mode == RewriteMode::Undecided && !is_replaced {
            self.switch_off();
            return Ok(true);
        }
        self.mode = RewriteMode::On;
        self.input.advance(input_bytes);
        // Padding and priority are left out; h2 ignores both.
        self.output.put_uint(literals.len() as u64, 3);
        self.output.put_slice(&[HEADERS, (first.flags & END_STREAM) | END_HEADERS]);
        self.output.put_u32(first.stream);
        self.output.put_slice(&literals);
        Ok(true)
    }

    fn switch_off(&mut self) {
        self.mode = RewriteMode::Off;
        self.output.unsplit(self.input.split());
    }
}

/// Joins a HEADERS frame and its CONTINUATION frames. Returns the HPACK block and the length of the
/// frames, or `None` if they are incomplete.
fn join_block(input: &[u8], stream: u32) -> Result<Option<(Vec<u8>, usize)>, BlockError> {
    let (mut fragments, mut end) = (Vec::new(), 0);
    while fragments.len() < BLOCK_FRAMES_MAX {
        let Some((frame, payload_bytes)) = input[end..].first_chunk().map(Frame::parse) else {
            return Ok(None);
        };
        let is_first = fragments.is_empty();
        if !is_first && (frame.kind != CONTINUATION || frame.stream != stream) {
            return Err(BlockError::InvalidFrames);
        }
        let start = end + HEADER_BYTES;
        end = start + payload_bytes;
        if end > BLOCK_BYTES_MAX {
            break;
        }
        let Some(payload) = input.get(start..end) else { return Ok(None) };
        let fragment = if is_first { first_fragment(payload, frame.flags) } else { Some(payload) };
        fragments.push(fragment.ok_or(BlockError::InvalidFrames)?);
        if frame.flags & END_HEADERS != 0 {
            return Ok(Some((fragments.concat(), end)));
        }
    }
    Err(BlockError::TooLarge)
}

/// Strips padding and priority from the payload of a HEADERS frame; `None` if it is too short.
fn first_fragment(mut payload: &[u8], flags: u8) -> Option<&[u8]> {
    if flags & PADDED != 0 {
        let (padding_bytes, rest) = payload.split_first()?;
        payload = &rest[..rest.len().checked_sub(usize::from(*padding_bytes))?];
    }
    if flags & PRIORITY != 0 { payload.get(PRIORITY_BYTES..) } else { Some(payload) }
}

/// Appends a header field as an HPACK literal without indexing. *Source*: RFC 7541, section 6.2.2.
fn put_literal(block: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    block.push(0);
    for text in [name, value] {
        block.extend(encode_integer(text.len(), 7));
        block.extend_from_slice(text);
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for AuthorityAdapter<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}

#[cfg(test)]
#[path = "authority_tests.rs"]
mod tests;
