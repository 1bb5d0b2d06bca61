//! The source of a database's bytes: a file or memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// A source of bytes that can be read at any offset.
pub trait ByteSource {
    /// Returns the total length. *Units*: bytes.
    fn length(&self) -> io::Result<u64>;

    /// Fills `bytes` with the data at `offset`. *Errors*: also if the source ends before the buffer
    /// is full.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
}

impl ByteSource for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }
}

impl ByteSource for &[u8] {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(offset).ok();
        let part = from.and_then(|from| self.get(from..)?.get(..bytes.len()));
        bytes.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}
