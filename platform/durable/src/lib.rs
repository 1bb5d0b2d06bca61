//! Writes files atomically, so that they survive a power failure.
//!
//! Invariants: a file appears complete, with its final name and mode. On return the file and its
//! name are durable, unless the folder does not permit a sync. Only a crash leaves a temporary
//! file, which is named `.NAME.RANDOM`.
//!
//! Must not know: the Raft log and the engine, which reach the disk through their seams.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, symlink};
use std::path::Path;

const PRIVATE: u32 = 0o600;

/// Creates a folder that only its owner may enter. An existing folder is left unchanged.
pub fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Reads a file; returns `None` if it does not exist.
pub fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes a new file of mode 600. *Errors*: `AlreadyExists` if anything has that name.
pub fn create(path: &Path, text: &str) -> io::Result<()> {
    publish(path, |staged| {
        write_new(staged, text.as_bytes(), PRIVATE)?;
        match fs::hard_link(staged, path) {
            // Some file systems have no hard links.
            Err(_) if path.symlink_metadata().is_err() => fs::rename(staged, path),
            linked => linked,
        }
    })
}

/// Writes a file of mode 600, and replaces any file of that name.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    replace_with_mode(path, text.as_bytes(), PRIVATE)
}

/// Writes a file, and replaces any file of that name. The umask applies to the mode.
pub fn replace_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    publish(path, |staged| write_new(staged, bytes, mode).and_then(|()| fs::rename(staged, path)))
}

/// Replaces a key and then its certificate. A full disk leaves both as they were.
pub fn replace_pair(certificate: (&Path, &str), key: (&Path, &str)) -> io::Result<()> {
    publish(certificate.0, |staged| {
        write_new(staged, certificate.1.as_bytes(), PRIVATE)?;
        replace(key.0, key.1)?;
        fs::rename(staged, certificate.0)
    })
}

/// Creates a symbolic link, and replaces any file of that name.
pub fn replace_link(path: &Path, target: &Path) -> io::Result<()> {
    publish(path, |staged| symlink(target, staged).and_then(|()| fs::rename(staged, path)))
}

/// Renames a file within its folder. The caller has written and synced the file.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Calls `write` with a temporary name, from which it must move or link a file to `path`.
fn publish(path: &Path, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let staged = path.with_file_name(format!(".{file_name}.{:x}", rand::random::<u64>()));
    let written = write(&staged);
    // After a rename the staged file is gone already.
    drop(fs::remove_file(&staged));
    written.and_then(|()| sync_parent(path))
}

fn write_new(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().create_new(true).write(true).mode(mode).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    let synced = File::open(path.with_file_name(".")).and_then(|folder| folder.sync_all());
    match synced.as_ref().map_err(io::Error::kind) {
        // The folder may be write-only, or on a file system that cannot sync folders.
        Err(PermissionDenied | InvalidInput | Unsupported) => Ok(()),
        _ => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_failed_write_changes_nothing_and_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link, inner] = ["file", "link", "inner"].map(|it| folder.path().join(it));
        create(&file, "old").unwrap();
        replace_link(&link, Path::new("missing")).unwrap();
        make_folder(&inner).unwrap();
        for taken in [&file, &link, &inner] {
            assert_eq!(create(taken, "new").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        }
        replace_pair((&file, "new"), (&inner, "new")).unwrap_err();
        replace_link(&inner, &file).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"old");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_replaced_file_is_private_whatever_its_former_mode() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        replace_with_mode(&file, b"old", 0o755).unwrap();
        replace(&file, "new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    }
}
