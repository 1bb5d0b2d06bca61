//! File and directory operations, with the syncs needed to survive a power failure.
//!
//! This module knows nothing about databases.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use store::StorageError;
use store::engine::CheckpointFile;

/// The size of each read while computing a file's checksum. *Units*: bytes.
const READ_BYTES: usize = 256 << 10;

/// Syncs a directory, which makes its entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), StorageError> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| StorageError::file("sync", path, error))
}

/// Creates a directory and its parents. *Durability*: only the entry of the last path component is
/// synced.
pub(crate) fn create_directory(path: &Path) -> Result<(), StorageError> {
    fs::create_dir_all(path).map_err(|error| StorageError::file("create", path, error))?;
    path.parent().map_or(Ok(()), sync_directory)
}

/// Removes a directory recursively. A missing directory is not an error.
pub(crate) fn remove_directory(path: &Path) -> Result<(), StorageError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(StorageError::file("remove", path, error))
        }
        _ => Ok(()),
    }
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove_file(path: &Path) -> Result<(), StorageError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(StorageError::file("remove", path, error))
        }
        _ => Ok(()),
    }
}

/// Atomically replaces a small file: after a crash it has either the old or the new contents.
/// *Durability*: on return.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let new = path.with_extension("new");
    let written = File::create(&new).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    written.map_err(|error| StorageError::file("write", &new, error))?;
    rename(&new, path)
}

/// Renames a file or directory within its parent directory. *Durability*: on return.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(|error| StorageError::file("rename", from, error))?;
    to.parent().map_or(Ok(()), sync_directory)
}

/// Reads a whole file, or returns `None` if it does not exist.
pub(crate) fn read_file(path: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::file("read", path, error)),
    }
}

/// Returns the regular files in a directory, sorted by name.
pub(crate) fn list_files(directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    list(directory, |kind| kind.is_file())
}

/// Returns the subdirectories of a directory, sorted by name.
pub(crate) fn list_directories(directory: &Path) -> Result<Vec<PathBuf>, StorageError> {
    list(directory, |kind| kind.is_dir())
}

fn list(
    directory: &Path,
    wanted: impl Fn(fs::FileType) -> bool,
) -> Result<Vec<PathBuf>, StorageError> {
    let io_error = |error| StorageError::file("list", directory, error);
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(io_error)? {
        let entry = entry.map_err(io_error)?;
        if wanted(entry.file_type().map_err(io_error)?) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

/// Reads a whole file and returns its name, size and checksum.
pub(crate) fn describe(path: &Path) -> Result<CheckpointFile, StorageError> {
    let io_error = |error| StorageError::file("read", path, error);
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .ok_or_else(|| StorageError::Engine(format!("invalid file name {}", path.display())))?;
    let mut file = File::open(path).map_err(io_error)?;
    let mut part = vec![0; READ_BYTES];
    let (mut bytes, mut crc32c) = (0, 0);
    loop {
        let length = file.read(&mut part).map_err(io_error)?;
        if length == 0 {
            return Ok(CheckpointFile { name: name.to_owned(), bytes, crc32c });
        }
        bytes += length as u64;
        crc32c = crc32c::crc32c_append(crc32c, &part[..length]);
    }
}

/// Whether a name is a plain file name, safe to join to a directory.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !name.is_empty() && name.len() <= 128 && !name.starts_with('.') && name.bytes().all(plain)
}
