//! The checksum at the end of a snapshot: the SHA-256 of all bytes before it.
//!
//! Compat: a file has a checksum if it is 32 bytes longer than a multiple of 512. A database copied
//! from a data directory has none.

use aws_lc_rs::digest::{Context, SHA256};

use crate::error::BboltError;
use crate::source::ByteSource;

/// The size of the SHA-256 checksum at the end of a snapshot. *Units*: bytes.
pub const TRAILER_BYTES: u64 = 32;

/// The smallest disk sector size. Every page size is a multiple of it. *Units*: bytes.
const SECTOR_BYTES: u64 = 512;
/// The size of each read while computing the checksum. *Units*: bytes.
const READ_BYTES: u64 = 256 << 10;

/// Returns whether a file of this length ends with a checksum.
pub fn has_trailer(length: u64) -> bool {
    length % SECTOR_BYTES == TRAILER_BYTES
}

/// Reads the whole file and verifies its checksum.
///
/// *Errors*: the checksum is missing or does not match, with etcdutl's messages.
pub fn check_trailer(source: &impl ByteSource) -> Result<(), BboltError> {
    let length = source.length()?;
    if !has_trailer(length) {
        let text = "snapshot missing hash but --skip-hash-check=false";
        return Err(BboltError::Checksum(text.to_owned()));
    }
    let end = length - TRAILER_BYTES;
    let mut hash = Context::new(&SHA256);
    let mut at = 0;
    let mut part = Vec::new();
    while at < end {
        let bytes = READ_BYTES.min(end - at);
        part.resize(usize::try_from(bytes).expect("at most 256 KiB"), 0);
        source.read_at(at, &mut part)?;
        hash.update(&part);
        at += bytes;
    }
    let mut written = [0; TRAILER_BYTES as usize];
    source.read_at(end, &mut written)?;
    let found = hash.finish().as_ref().to_vec();
    if found[..] != written {
        let format_bytes =
            |bytes: &[u8]| bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(" ");
        let text =
            format!("expected sha256 [{}], got [{}]", format_bytes(&written), format_bytes(&found));
        return Err(BboltError::Checksum(text));
    }
    Ok(())
}
