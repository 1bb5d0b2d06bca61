//! Records the number and the length of the newest segment in a file of its own.
//!
//! Without it, a log whose last segment was deleted or cut short would look complete, and its
//! member would vote although it has forgotten entries.
//!
//! Invariant: a segment is recorded only after its header is durable. A missing, invalid or older
//! record proves nothing, because earlier releases do not write it.

use std::io;

use super::files::{LogFile, LogFiles};
use super::format::ALIGNMENT_BYTES;

const FILE: &str = "newest-segment";

#[derive(Debug, Clone, Copy)]
pub(super) struct NewestSegment {
    pub(super) number: u64,
    pub(super) length_bytes: u64,
}

impl NewestSegment {
    pub(super) fn read(files: &dyn LogFiles) -> io::Result<Option<Self>> {
        Ok(files.read_file(FILE)?.and_then(|bytes| {
            let field = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
            let found = Self { number: field(0)?, length_bytes: field(8)? };
            bytes.starts_with(&found.encode()).then_some(found)
        }))
    }

    /// Opens the file, or creates it. It has one sector, so a crash cannot tear the record.
    pub(super) fn open(files: &dyn LogFiles) -> io::Result<Box<dyn LogFile>> {
        match Self::read(files)? {
            Some(_) => files.open(FILE),
            None => files.create(FILE, ALIGNMENT_BYTES as u64),
        }
    }

    pub(super) fn write(self, file: &dyn LogFile) -> io::Result<()> {
        file.write_at(&self.encode(), 0)?;
        file.sync()
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = [self.number, self.length_bytes].map(u64::to_le_bytes).concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}
