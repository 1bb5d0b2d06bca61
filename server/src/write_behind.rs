//! Writes a file on a separate thread, so that the producer can keep working.
//!
//! Invariant: bytes reach the file in their order. An error shows at a later write or at the end,
//! as with any buffer.
//! Must not know: what the bytes are.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

/// *Units*: bytes; what is written at a time.
const BUFFER_BYTES: usize = 1 << 20;
/// The limit on buffers that wait for the disk; at the limit the producer blocks.
const WAITING_MAX: usize = 4;

/// See the module's page.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    /// What was not handed over yet.
    buffer: Vec<u8>,
    /// The file, while no background thread is writing it.
    file: Option<File>,
    thread: Option<Thread>,
}

#[derive(Debug)]
struct Thread {
    buffers: SyncSender<Vec<u8>>,
    ends: JoinHandle<io::Result<File>>,
}

impl WriteBehind {
    pub(crate) fn new(file: File) -> Self {
        Self { buffer: Vec::with_capacity(BUFFER_BYTES), file: Some(file), thread: None }
    }

    /// Gives the file back once all is written. *Durability*: none.
    pub(crate) fn into_inner(mut self) -> io::Result<File> {
        self.flush()?;
        self.file.take().ok_or_else(gone)
    }

    fn hand_over(&mut self) -> io::Result<()> {
        let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(BUFFER_BYTES));
        if let Some(file) = self.file.take() {
            let (buffers, waiting) = sync_channel(WAITING_MAX);
            let thread = std::thread::Builder::new().name("write-behind".to_owned());
            let ends = thread.spawn(move || write_all(file, &waiting))?;
            self.thread = Some(Thread { buffers, ends });
        }
        let Some(thread) = &self.thread else { return Err(gone()) };
        match thread.buffers.send(full) {
            Ok(()) => Ok(()),
            // It ended early: it says why.
            Err(_) => self.wait(),
        }
    }

    fn wait(&mut self) -> io::Result<()> {
        let Some(Thread { buffers, ends }) = self.thread.take() else { return Ok(()) };
        drop(buffers);
        self.file = Some(ends.join().map_err(|_| gone())??);
        Ok(())
    }
}

fn write_all(mut file: File, waiting: &Receiver<Vec<u8>>) -> io::Result<File> {
    for buffer in waiting {
        file.write_all(&buffer)?;
    }
    Ok(file)
}

fn gone() -> io::Error {
    io::Error::other("the file's writer has stopped")
}

impl Write for WriteBehind {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > BUFFER_BYTES && !self.buffer.is_empty() {
            self.hand_over()?;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.hand_over()?;
        }
        self.wait()
    }
}

impl Seek for WriteBehind {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.flush()?;
        self.file.as_mut().ok_or_else(gone)?.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_file_has_its_bytes_in_order_and_a_place_can_be_written_again() {
        let mut file = WriteBehind::new(tempfile::tempfile().expect("a file"));
        let mut right = Vec::new();
        for number in 0..40_000_u32 {
            let bytes = number.to_le_bytes().repeat(number as usize % 50);
            file.write_all(&bytes).expect("writes");
            right.extend_from_slice(&bytes);
        }
        file.seek(SeekFrom::Start(7)).expect("seeks");
        file.write_all(b"again").expect("writes");
        right[7..12].copy_from_slice(b"again");
        let mut file = file.into_inner().expect("all is written");
        file.seek(SeekFrom::Start(0)).expect("seeks");
        let mut found = Vec::new();
        file.read_to_end(&mut found).expect("reads");
        assert!(found == right, "{} bytes, {} are right", found.len(), right.len());
    }

    #[test]
    fn a_file_that_cannot_be_written_says_so() {
        let file = File::open("/dev/null").expect("opens for reading");
        let mut file = WriteBehind::new(file);
        file.write_all(b"bytes").expect("nothing is written yet");
        assert!(file.into_inner().is_err());
    }
}
