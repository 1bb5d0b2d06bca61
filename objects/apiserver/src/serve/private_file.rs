//! Writes files that only their owner may read.
//!
//! Invariant: a file appears complete, with its final name and mode, and survives a power failure
//! once it has been written.

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Creates a folder that only its owner may enter. An existing folder is left unchanged.
pub fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Reads a file; returns `None` if it does not exist.
pub fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes a new file of mode 600. *Errors*: `AlreadyExists` if anything has that name.
pub fn create(path: &Path, text: &str) -> io::Result<()> {
    publish(path, text, |staged| match std::fs::hard_link(staged, path) {
        // Some file systems have no hard links.
        Err(_) if path.symlink_metadata().is_err() => std::fs::rename(staged, path),
        linked => linked,
    })
}

/// Replaces a file that Engram created with a new file of mode 600.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    publish(path, text, |staged| std::fs::rename(staged, path))
}

/// Replaces a key and then its certificate. A full disk leaves both as they were.
pub(super) fn replace_pair(certificate: (&Path, &str), key: (&Path, &str)) -> io::Result<()> {
    publish(certificate.0, certificate.1, |staged| {
        replace(key.0, key.1)?;
        std::fs::rename(staged, certificate.0)
    })
}

fn publish(path: &Path, text: &str, name: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let staged = path.with_file_name(format!(".{file_name}.{:x}", rand::random::<u64>()));
    let mut file = File::options().create_new(true).write(true).mode(0o600).open(&staged)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    let published = written.and_then(|()| name(&staged));
    // After a rename the staged file is gone already.
    drop(std::fs::remove_file(&staged));
    published?;
    // A folder that is writable but not readable cannot be synced.
    File::open(path.with_file_name(".")).map_or(Ok(()), |folder| folder.sync_all())
}
