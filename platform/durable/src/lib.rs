//! Writes files atomically, so that they survive a power failure.
//!
//! Invariants: a file appears complete, with its final name and mode. On return the file and its
//! name are durable, unless the folder is write-only. Only a crash leaves a temporary file, which
//! is named `.NAME.engram-RANDOM`, and a later write of that file removes it.
//!
//! Must not know: the Raft log and the engine, which reach the disk through their seams.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;

const PRIVATE: u32 = 0o600;
/// A temporary file of this age is removed. If its writer still runs, that write fails.
const LEFTOVER_AGE: Duration = Duration::from_hours(1);

/// Creates a folder that only its owner may enter. An existing folder is left unchanged.
pub fn make_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Reads a file; returns `None` if it does not exist.
pub fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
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

/// Creates and locks the temporary file of a backup, in place of one that a killed backup has left.
///
/// Invariant: only the holder of the lock removes or renames the file, so the caller must keep it
/// open until then.
pub fn create_part(path: &Path) -> io::Result<File> {
    let open = |is_new: bool| {
        let file =
            File::options().read(true).write(true).create_new(is_new).mode(PRIVATE).open(path)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => ErrorKind::AlreadyExists.into(),
            TryLockError::Error(error) => error,
        })?;
        // Until it was locked, another backup could remove the file.
        let inode = file.metadata()?.ino();
        let is_in_place = path.symlink_metadata().is_ok_and(|it| it.ino() == inode);
        if is_in_place { Ok(file) } else { Err(io::Error::from(ErrorKind::AlreadyExists)) }
    };
    let remove_leftover = || {
        let _locked = path.symlink_metadata()?.is_file().then(|| open(false)).transpose()?;
        fs::remove_file(path)
    };
    let created = match remove_leftover() {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => open(true),
    };
    created.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => io::Error::other("another backup is writing it"),
        _ => error,
    })
}

/// Renames a file within its folder. The caller has written and synced the file.
///
/// A backup may be on a file system that cannot sync folders, so that is no error here.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to).or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Calls `write` with a temporary name, from which it must move or link a file to `path`.
fn publish(path: &Path, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let prefix = format!(".{file_name}.engram-");
    remove_leftovers(&path.with_file_name("."), &prefix);
    let staged = path.with_file_name(format!("{prefix}{:x}", rand::random::<u64>()));
    let written = write(&staged);
    // After a rename the staged file is gone already.
    drop(fs::remove_file(&staged));
    written.and_then(|()| sync_parent(path))
}

/// Removes the temporary files of crashed writes, which may hold keys. A failure stops no write.
fn remove_leftovers(folder: &Path, prefix: &str) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if entry.file_name().to_string_lossy().starts_with(prefix) && age() > Some(LEFTOVER_AGE) {
            drop(fs::remove_file(entry.path()));
        }
    }
}

fn write_new(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().create_new(true).write(true).mode(mode).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(path.with_file_name(".")) {
        // A write-only folder cannot be opened.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        folder => folder?.sync_all(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_changes_nothing_and_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link, inner] = ["file", "link", "inner"].map(|it| folder.path().join(it));
        create(&file, "old").unwrap();
        replace_link(&link, Path::new("missing")).unwrap();
        make_folder(&inner).unwrap();
        for taken in [&file, &link, &inner] {
            assert_eq!(create(taken, "new").unwrap_err().kind(), ErrorKind::AlreadyExists);
        }
        replace_pair((&file, "new"), (&inner, "new")).unwrap_err();
        replace_link(&inner, &file).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"old");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_write_removes_only_the_old_leftovers_of_its_own_file() {
        let folder = tempfile::tempdir().unwrap();
        let paths = [".key.engram-1", ".key.1", ".key.engram-2"].map(|it| folder.path().join(it));
        for old in &paths[..2] {
            File::create(old).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        File::create(&paths[2]).unwrap();
        replace(&folder.path().join("key"), "new").unwrap();
        assert_eq!(paths.map(|it| it.exists()), [false, true, true]);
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

    #[test]
    fn simultaneous_backups_never_take_each_others_part() {
        let folder = tempfile::tempdir().unwrap();
        let part = folder.path().join("part");
        let save_often = |writer: u8| {
            let own = folder.path().join(writer.to_string());
            let parts = std::iter::repeat_with(|| create_part(&part)).flatten();
            for (round, mut file) in parts.take(500).enumerate() {
                file.write_all(&[writer]).unwrap();
                // Every other backup is killed, and leaves its part behind.
                if round % 2 == 0 {
                    fs::rename(&part, &own).unwrap();
                    assert_eq!(fs::read(&own).unwrap(), [writer]);
                }
            }
        };
        drop(create_part(&part).unwrap());
        std::thread::scope(|scope| {
            for writer in 0..4 {
                scope.spawn(move || save_often(writer));
            }
        });
    }
}
