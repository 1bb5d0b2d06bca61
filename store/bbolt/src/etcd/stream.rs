//! Writes a snapshot to a stream, without storing it.
//!
//! The first pages and the length of a database depend on all the rest. The file is therefore
//! generated twice from the same state: once to compute those, and once to send it.

use std::io::{self, Seek, SeekFrom, Write};

use aws_lc_rs::digest::{Context, SHA256};

use super::{Contents, write};
use crate::error::BboltError;

/// A callback that receives the name and the value of each row of the bucket `key`, in order.
pub type AddRow<'a, E> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), E>;

/// The result of the first pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SnapshotLayout {
    /// The length of the database, without the checksum.
    pub total_bytes: u64,
    head: Vec<u8>,
}

impl SnapshotLayout {
    /// Runs the first pass, for which only the lengths of the values matter.
    pub fn measure<E: From<BboltError>>(
        read: impl FnOnce(AddRow<'_, E>) -> Result<Contents, E>,
    ) -> Result<Self, E> {
        Self::default().run_pass(&mut |_| Ok(()), read)
    }

    /// Writes the database, and returns the checksum that must follow it.
    pub fn write<E: From<BboltError>>(
        &self,
        output: &mut dyn Write,
        read: impl FnOnce(AddRow<'_, E>) -> Result<Contents, E>,
    ) -> Result<[u8; 32], E> {
        let mut hash = Context::new(&SHA256);
        let written =
            self.run_pass(&mut |bytes| output.write_all(bytes).map(|()| hash.update(bytes)), read)?;
        if written != *self {
            return Err(
                BboltError::Io(io::Error::other("the state changed while it was read")).into()
            );
        }
        Ok(hash.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes"))
    }

    fn run_pass<E: From<BboltError>>(
        &self,
        send: &mut dyn FnMut(&[u8]) -> io::Result<()>,
        read: impl FnOnce(AddRow<'_, E>) -> Result<Contents, E>,
    ) -> Result<Self, E> {
        let file =
            StreamedFile { unsent_head: &self.head, send, position: 0, found: Self::default() };
        let (file, _) = write(file, |history| read(&mut |name, row| Ok(history.row(name, row)?)))?;
        Ok(file.found)
    }
}

/// A stand-in for the file of a writer, which appends all pages and then rewrites the first ones.
struct StreamedFile<'a> {
    /// The bytes that are sent in place of the first appended bytes.
    unsent_head: &'a [u8],
    send: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
    position: u64,
    found: SnapshotLayout,
}

impl Write for StreamedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.position == self.found.total_bytes {
            let head;
            (head, self.unsent_head) =
                self.unsent_head.split_at(self.unsent_head.len().min(bytes.len()));
            (self.send)(head)?;
            (self.send)(&bytes[head.len()..])?;
            self.found.total_bytes += bytes.len() as u64;
        } else {
            self.found.head.resize(usize::try_from(self.position).map_err(io::Error::other)?, 0);
            self.found.head.extend_from_slice(bytes);
        }
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for StreamedFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(position) = to else { return Err(io::ErrorKind::Unsupported.into()) };
        self.position = position;
        Ok(position)
    }
}
