//! Detects whether files changed since they were read, by their size, timestamps and inode number.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A file's metadata, to detect changes; `None` if it is missing.
///
/// The change time also reveals a new owner or mode, which may make the file unreadable.
type Stamp = Option<(u64, i64, i64, i64, i64, u64)>;

/// A snapshot of the metadata of several files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamps(Vec<Stamp>);

impl Stamps {
    /// Reads the metadata of the files. Symbolic links are followed, so that repointing a link
    /// counts as a change.
    pub(super) fn read(files: &[PathBuf]) -> Self {
        Stamps(files.iter().map(|file| stamp(file)).collect())
    }
}

fn stamp(file: &Path) -> Stamp {
    let found = super::files::metadata(file)?;
    let (written, changed) =
        ((found.mtime(), found.mtime_nsec()), (found.ctime(), found.ctime_nsec()));
    Some((found.size(), written.0, written.1, changed.0, changed.1, found.ino()))
}
