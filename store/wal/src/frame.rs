//! Reads the records of one log file and verifies the rolling checksum over their data.
//!
//! ```text
//! frame   length u56 and padding u8, little endian | the record | padding to eight bytes
//! padding the high bit is set if there is padding; the low three bits are its length
//! end     a length of 0, because the file is preallocated with zeros
//! ```
//!
//! Compat: a torn record is accepted as the end of the log, but only in the last file. A record is
//! torn if it is truncated, or if its checksum fails and one of its sectors is all zeros. Anything
//! else is corruption.

use std::io::{ErrorKind, Read};

use bytes::Bytes;
use prost::Message as _;

use crate::error::RecordError;
use crate::record::{Record, record_kind as kind};

/// The size of a disk sector, which is written atomically. *Units*: bytes. Source: etcd.
const SECTOR_BYTES: u64 = 512;

/// The size of a frame's length field. *Units*: bytes.
const LENGTH_BYTES: u64 = 8;

/// The result of reading the next frame of a file.
pub(crate) enum Next {
    /// A record with a valid checksum.
    Record(Record),
    /// The end of the written part of the file.
    End,
    /// A torn record. It marks the end of the log in the last file, and is corruption in any other
    /// file.
    Torn(RecordError),
}

/// The reason why a record cannot be read.
pub(crate) enum FrameError {
    /// Reading failed.
    Io(std::io::Error),
    /// The record is corrupt.
    Damaged(RecordError),
}

/// Reads the records of one file. The rolling checksum continues from the previous file into the
/// next.
pub(crate) struct Frames<R> {
    content: R,
    bytes: u64,
    offset: u64,
    is_last: bool,
}

impl<R: Read> Frames<R> {
    /// Creates a reader at the start of a file that is `bytes` long.
    pub(crate) fn new(content: R, bytes: u64, is_last: bool) -> Self {
        Self { content, bytes, offset: 0, is_last }
    }

    /// Returns the file offset of the next record. *Units*: bytes.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads the next record and advances the rolling checksum.
    pub(crate) fn next(&mut self, crc: &mut u32) -> Result<Next, FrameError> {
        let mut length = [0; 8];
        match self.fill(&mut length)? {
            0 => return Ok(Next::End),
            8 => {}
            _ => return Ok(Next::Torn(RecordError::LengthCutOff)),
        }
        let length = u64::from_le_bytes(length);
        if length == 0 {
            return self.end();
        }
        let padding = if length >> 63 == 1 { (length >> 56) & 7 } else { 0 };
        let record_bytes = length & !(0xff << 56);
        let left = self.bytes.saturating_sub(self.offset + LENGTH_BYTES);
        if record_bytes + padding > left {
            return Ok(Next::Torn(RecordError::TooLong { record_bytes, left }));
        }
        let mut framed =
            vec![0; usize::try_from(record_bytes + padding).expect("shorter than the file")];
        if self.fill(&mut framed)? != framed.len() {
            return Ok(Next::Torn(RecordError::CutOff));
        }
        let framed = Bytes::from(framed);
        let end = usize::try_from(record_bytes).expect("shorter than the file");
        match decode_record(framed.slice(..end), *crc) {
            Ok(record) => {
                *crc = record.crc;
                self.offset += LENGTH_BYTES + record_bytes + padding;
                Ok(Next::Record(record))
            }
            Err(error) if self.is_last && has_empty_sector(&framed, self.offset + LENGTH_BYTES) => {
                Ok(Next::Torn(error))
            }
            Err(error) => Err(FrameError::Damaged(error)),
        }
    }

    /// Verifies that a zero length is the true end of the data. Sectors are written atomically, so
    /// non-zero bytes later in the same sector mean that the length was overwritten.
    fn end(&mut self) -> Result<Next, FrameError> {
        let rest = (SECTOR_BYTES - (self.offset + LENGTH_BYTES) % SECTOR_BYTES) % SECTOR_BYTES;
        let mut rest = vec![0; usize::try_from(rest).expect("less than a sector")];
        let filled = self.fill(&mut rest)?;
        match rest[..filled].iter().all(|byte| *byte == 0) {
            true => Ok(Next::End),
            false => Err(FrameError::Damaged(RecordError::LengthOverwritten)),
        }
    }

    /// Reads until the buffer is full or the file ends, and returns the number of bytes read.
    fn fill(&mut self, buffer: &mut [u8]) -> Result<usize, FrameError> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.content.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(FrameError::Io(error)),
            }
        }
        Ok(filled)
    }
}

/// Decodes a record and verifies it against the rolling checksum.
fn decode_record(bytes: Bytes, crc: u32) -> Result<Record, RecordError> {
    let record = Record::decode(bytes).map_err(RecordError::InvalidRecord)?;
    if record.kind == kind::CHECKSUM {
        // Compat: the first file that is read has no previous checksum to compare with.
        if crc != 0 && record.crc != crc {
            return Err(RecordError::BrokenChain);
        }
        return Ok(record);
    }
    match crc32c::crc32c_append(crc, &record.data) == record.crc {
        true => Ok(record),
        false => Err(RecordError::Checksum),
    }
}

/// Returns whether the part of `bytes` in any one disk sector is all zeros, which means that the
/// sector was never written.
fn has_empty_sector(bytes: &[u8], offset: u64) -> bool {
    let to_boundary = SECTOR_BYTES - offset % SECTOR_BYTES;
    let first = usize::try_from(to_boundary).expect("at most a sector").min(bytes.len());
    let (first, rest) = bytes.split_at(first);
    let sector = usize::try_from(SECTOR_BYTES).expect("a small number");
    let is_empty = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
    (!first.is_empty() && is_empty(first)) || rest.chunks(sector).any(is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sector_boundaries_are_relative_to_the_start_of_the_file() {
        let mut bytes = vec![1; 1200];
        bytes[100..612].fill(0);
        assert!(has_empty_sector(&bytes, 412), "100 bytes, then a whole sector");
        assert!(!has_empty_sector(&bytes, 411), "no sector is empty as a whole");
        bytes[1199] = 0;
        assert!(has_empty_sector(&bytes[..1], 0) == (bytes[0] == 0));
        assert!(!has_empty_sector(&[], 0));
    }
}
