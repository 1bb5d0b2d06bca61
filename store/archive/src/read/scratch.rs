//! A temporary file that does not fill its volume.

use std::fs::File;
use std::io::{BufWriter, IntoInnerError, Write as _};
use std::path::{Path, PathBuf};

use crate::bucket::check_free_space;
use crate::error::{ArchiveError, Result};

const CHECK_EVERY_BYTES: u64 = 16 << 20;

pub(super) struct ScratchFile {
    folder: PathBuf,
    file: BufWriter<File>,
    length: u64,
}

impl ScratchFile {
    pub(super) fn create(folder: &Path) -> Result<Self> {
        let file = tempfile::tempfile_in(folder).map_err(|error| {
            ArchiveError::Unavailable(format!("cannot write to {}: {error}", folder.display()))
        })?;
        Ok(Self {
            folder: folder.to_owned(),
            file: BufWriter::with_capacity(256 << 10, file),
            length: 0,
        })
    }

    /// Appends bytes, and returns their offset.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<u64> {
        let offset = self.length;
        self.length += bytes.len() as u64;
        if offset / CHECK_EVERY_BYTES != self.length / CHECK_EVERY_BYTES {
            check_free_space(&self.folder, CHECK_EVERY_BYTES)?;
        }
        Ok(self.file.write_all(bytes).map(|()| offset)?)
    }

    pub(super) fn finish(self) -> Result<File> {
        Ok(self.file.into_inner().map_err(IntoInnerError::into_error)?)
    }
}
