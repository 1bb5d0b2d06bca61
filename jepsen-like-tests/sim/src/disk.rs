//! The log directory of a simulated process: in-memory files, on which power cuts are tried.
//!
//! Must not know: the contents of the log files.

use std::sync::Arc;
use std::{fmt, io};

use raft::log::{LogFile, LogFiles, MemoryLogFiles};

use crate::power_cuts::PowerCuts;

/// The probability that a power cut is tried before, and after, a sync of the directory.
const POWER_CUTS_PER_MILLE: u32 = 30;

/// The log files of one process.
pub(crate) struct SimLogFiles {
    pub(crate) files: MemoryLogFiles,
    pub(crate) power_cuts: Arc<PowerCuts>,
    /// Whether syncs report success without making any data durable, which is a planted bug.
    pub(crate) lies: bool,
}

impl SimLogFiles {
    fn wrap(&self, file: Box<dyn LogFile>) -> Box<dyn LogFile> {
        if self.lies { Box::new(LyingFile(file)) } else { file }
    }
}

impl fmt::Debug for SimLogFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimLogFiles").finish_non_exhaustive()
    }
}

impl LogFiles for SimLogFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>> {
        Ok(self.wrap(self.files.open(name)?))
    }

    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>> {
        Ok(self.wrap(self.files.create(name, length_bytes)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.power_cuts.sample(POWER_CUTS_PER_MILLE);
        self.files.sync_directory()?;
        self.power_cuts.sample(POWER_CUTS_PER_MILLE);
        Ok(())
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.files.read_file(name)
    }

    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.files.write_file(name, content)
    }

    fn describe(&self) -> String {
        self.files.describe()
    }
}

#[derive(Debug)]
struct LyingFile(Box<dyn LogFile>);

impl LogFile for LyingFile {
    fn length_bytes(&self) -> io::Result<u64> {
        self.0.length_bytes()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
