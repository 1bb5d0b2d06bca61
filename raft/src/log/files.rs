//! The file operations of a log directory: the interface between the Raft log and a disk.
//!
//! Invariants: a file has its full length from its creation, so a sync never has to write a new
//! length; there are no subdirectories. An implementation may lose unsynced data, tear it at any
//! sector and fail at any call; the log assumes nothing else. A failed sync is never retried,
//! because the kernel may have dropped the pages that it could not write and report success the
//! second time.
//!
//! Errors from the file system name the file and the operation, because operators read them.
//!
//! Must not know: what the bytes mean.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use store::DiskReserve;

/// A log directory.
pub trait LogFiles: Debug + Send + Sync {
    /// Returns the names of all files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>>;

    /// Creates a file of `length_bytes` zero bytes.
    ///
    /// *Durability*: the zeros are on disk on return; the name is durable after
    /// [`Self::sync_directory`].
    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>>;

    /// Renames a file, replacing any existing file. The rename is durable after
    /// [`Self::sync_directory`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file; durable after [`Self::sync_directory`].
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;

    /// Returns the whole content of a small file, or `None` if the file does not exist.
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a small file atomically.
    ///
    /// *Durability*: on return.
    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()>;

    /// Returns a description of the directory, for error and log messages.
    fn describe(&self) -> String;
}

/// One file of a log directory.
pub trait LogFile: Debug + Send + Sync {
    /// Returns the file's length in bytes.
    fn length_bytes(&self) -> io::Result<u64>;

    /// Fills `buffer` from `offset`; an end of file before that is an error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, within the file's length.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes everything written to this file durable (fdatasync).
    fn sync(&self) -> io::Result<()>;
}

/// A log directory on the file system, locked against other processes while this value exists.
#[derive(Debug)]
pub struct RealLogFiles {
    directory: PathBuf,
    /// The file that is kept open to hold the directory lock.
    _lock: File,
    reserve: Option<Arc<dyn DiskReserve>>,
}

const LOCK_NAME: &str = "LOCK";

/// One page of zeros, the unit in which a new file is filled. The kernel caches the data of one
/// write as one unit, and a later write of a few bytes dirties the whole unit. The whole unit then
/// counts as written and towards write throttling.
pub(super) static ZEROS: [u8; 4096] = [0; 4096];

impl RealLogFiles {
    /// Creates the directory if necessary and locks it.
    ///
    /// *Errors*: `WouldBlock` if another process holds the lock; all other errors come from the
    /// file system.
    pub fn open(directory: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        // Sync the parent, so that the directory's own entry survives a power failure like its
        // files.
        if let Some(parent) = directory.canonicalize()?.parent() {
            File::open(parent)?.sync_all()?;
        }
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(directory.join(LOCK_NAME))?;
        lock.try_lock().map_err(|error| match error {
            std::fs::TryLockError::WouldBlock => io::Error::new(
                io::ErrorKind::WouldBlock,
                format!("{} is in use by another process", directory.display()),
            ),
            std::fs::TryLockError::Error(error) => error,
        })?;
        Ok(Self { directory: directory.to_owned(), _lock: lock, reserve: None })
    }

    /// Opens the directory for reading only, without the lock: for offline tools.
    pub fn open_read_only(directory: &Path) -> io::Result<Self> {
        let lock = File::open(directory)?;
        Ok(Self { directory: directory.to_owned(), _lock: lock, reserve: None })
    }

    /// Draws on `reserve` before each file is created.
    #[must_use]
    pub fn with_reserve(self, reserve: Arc<dyn DiskReserve>) -> Self {
        Self { reserve: Some(reserve), ..self }
    }

    fn make_available(&self, bytes: u64) {
        self.reserve.iter().for_each(|reserve| reserve.make_available(bytes));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }
}

/// An error of the operating system, with the file and the attempted operation ("open", "sync").
#[derive(Debug, thiserror::Error)]
#[error("{}: {action}: {error}", path.display())]
struct FileError {
    path: PathBuf,
    action: &'static str,
    error: io::Error,
}

/// Wraps an I/O error in a [`FileError`], keeping the error kind.
fn context<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> io::Error + 'a {
    move |error| io::Error::new(error.kind(), FileError { path: path.to_owned(), action, error })
}

/// The meaning of a failed read of a file that must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFailure {
    /// The file is missing or has wrong contents, or the disk cannot return one of its blocks.
    Damage,
    /// A later read may succeed, for example when fewer files are open.
    Transient,
}

impl ReadFailure {
    pub(crate) fn of(error: &io::Error) -> Self {
        let wrapped = error.get_ref().and_then(|inner| inner.downcast_ref::<FileError>());
        let cause = wrapped.map_or(error, |wrapped| &wrapped.error);
        let is_wrong = matches!(cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound);
        if is_wrong || cause.raw_os_error() == Some(store::EIO) {
            Self::Damage
        } else {
            Self::Transient
        }
    }
}

impl LogFiles for RealLogFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let entries =
            std::fs::read_dir(&self.directory).map_err(context("list", &self.directory))?;
        for entry in entries {
            let name = entry.map_err(context("list", &self.directory))?.file_name();
            if let Some(name) = name.to_str().filter(|name| *name != LOCK_NAME) {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>> {
        let path = self.path(name);
        let file = OpenOptions::new().read(true).write(true).open(&path);
        // An offline tool may lack write permission, so fall back to read-only. A running log then
        // fails at its first write.
        let file = file.or_else(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => File::open(&path),
            _ => Err(error),
        });
        let file = file.map_err(context("open", &path))?;
        Ok(Box::new(RealLogFile { file, path }))
    }

    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>> {
        self.make_available(length_bytes);
        let path = self.path(name);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(context("create", &path))?;
        let mut offset = 0;
        while offset < length_bytes {
            let part =
                ZEROS.len().min(usize::try_from(length_bytes - offset).unwrap_or(usize::MAX));
            file.write_all_at(&ZEROS[..part], offset).map_err(context("write", &path))?;
            offset += part as u64;
        }
        file.sync_all().map_err(context("sync", &path))?;
        Ok(Box::new(RealLogFile { file, path }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = self.path(from);
        std::fs::rename(&from, self.path(to)).map_err(context("rename", &from))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        std::fs::remove_file(&path).map_err(context("remove", &path))
    }

    fn sync_directory(&self) -> io::Result<()> {
        let directory = File::open(&self.directory).map_err(context("open", &self.directory))?;
        directory.sync_all().map_err(context("sync", &self.directory))
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let path = self.path(name);
        match std::fs::read(&path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(context("read", &path)(error)),
        }
    }

    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.make_available(content.len() as u64);
        let new = format!("{name}.new");
        let path = self.path(&new);
        let written = || {
            let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
            file.write_all_at(content, 0)?;
            file.sync_all()
        };
        written().map_err(context("write", &path))?;
        self.rename(&new, name)?;
        self.sync_directory()
    }

    fn describe(&self) -> String {
        self.directory.display().to_string()
    }
}

#[derive(Debug)]
struct RealLogFile {
    file: File,
    path: PathBuf,
}

impl LogFile for RealLogFile {
    fn length_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata().map_err(context("look at", &self.path))?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset).map_err(context("read", &self.path))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset).map_err(context("write", &self.path))
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data().map_err(context("sync", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use super::{LogFiles, ReadFailure, RealLogFiles, context};

    #[test]
    fn failed_read_is_classified_by_its_error_number_and_not_by_its_text() {
        let classify = |number, path| {
            let error = io::Error::from_raw_os_error(number);
            ReadFailure::of(&context("read", Path::new(path))(error))
        };
        let too_many_open_files = 24;
        assert_eq!(classify(store::EIO, "a"), ReadFailure::Damage);
        assert_eq!(classify(too_many_open_files, "Input/output error"), ReadFailure::Transient);
        assert_eq!(ReadFailure::of(&io::ErrorKind::InvalidData.into()), ReadFailure::Damage);
    }

    #[test]
    fn locked_log_directory_cannot_be_opened_twice() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = RealLogFiles::open(directory.path()).expect("the first open locks it");
        let second = RealLogFiles::open(directory.path()).expect_err("it is locked");
        assert!(second.to_string().contains("in use by another process"), "{second}");
        drop(first);
        RealLogFiles::open(directory.path()).expect("dropping releases the lock");
    }

    #[test]
    fn io_errors_name_the_file_and_the_operation() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let files = RealLogFiles::open(directory.path()).expect("a directory");
        let missing = files.open("a").expect_err("there is none");
        assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
        let path = directory.path().join("a");
        let expected_start = format!("{}: open: No such file", path.display());
        assert!(missing.to_string().starts_with(&expected_start), "{missing}");
        let file = files.create("a", 10).expect("a file");
        let short = file.read_at(&mut [0; 11], 0).expect_err("it is shorter");
        assert!(short.to_string().starts_with(&format!("{}: read: ", path.display())), "{short}");
    }

    #[test]
    fn a_new_file_has_its_full_length_in_zeros() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let files = RealLogFiles::open(directory.path()).expect("a directory");
        let file = files.create("a", 100_000).expect("a file");
        let mut tail = [1; 16];
        file.read_at(&mut tail, 100_000 - 16).expect("within the file");
        assert_eq!((file.length_bytes().expect("a length"), tail), (100_000, [0; 16]));
        assert_eq!(files.list().expect("a list"), ["a"]);
    }
}
