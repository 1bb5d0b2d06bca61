//! The files that stand at the paths of etcd's database and log, because scripts look there to
//! decide whether a member has data.
//!
//! Invariants: a placeholder is neither empty nor valid in etcd's formats, so etcd and its tools
//! reject it; a file that is not a placeholder is never overwritten or removed. Must not know: when
//! a member has data.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use crate::ToolError;

const DATABASE: &str = "snap/db";
const SEGMENT: &str = "wal/0000000000000000-0000000000000000.wal";

/// The first line, by which a placeholder is recognized.
const HEADING: &str = "Engram placeholder: this file holds no data and is not a backup.\n";
const EXPLANATION: &str = "It tells scripts that this member has data, and stops etcd from \
    starting here.\nTo take a backup, run: etcdctl snapshot save FILE\n";

/// Creates the missing placeholders in a `member` directory. Compat: a member with `--wal-dir` has
/// no `member/wal`. *Durability*: on return.
pub fn create(member: &Path, has_wal_dir: bool) -> io::Result<()> {
    create_if_missing(member, DATABASE)?;
    if has_wal_dir || has_etcd_database(member) || has_etcd_log(member) {
        return Ok(());
    }
    create_if_missing(member, SEGMENT)
}

/// Removes the placeholders from a `member` directory, and their folders if those are then empty.
pub fn remove(member: &Path) -> io::Result<()> {
    for path in [SEGMENT, DATABASE].map(|name| member.join(name)) {
        if is_placeholder(&path) {
            fs::remove_file(&path)?;
            // This fails if the folder has other files, which must stay.
            drop(path.parent().map(fs::remove_dir));
        }
    }
    Ok(())
}

/// Returns whether a `member` directory has a database file that is not a placeholder.
pub fn has_etcd_database(member: &Path) -> bool {
    let path = member.join(DATABASE);
    path.exists() && !is_placeholder(&path)
}

/// Returns whether a `member` directory has a segment of etcd's log that is not a placeholder.
pub fn has_etcd_log(member: &Path) -> bool {
    let entries = fs::read_dir(member.join("wal")).into_iter().flatten().flatten();
    let mut paths = entries.map(|entry| entry.path());
    paths.any(|path| path.extension().is_some_and(|it| it == "wal") && !is_placeholder(&path))
}

/// Rejects a placeholder, or a copy of it, that is taken for a backup.
pub fn reject_as_backup(path: &Path) -> Result<(), ToolError> {
    if !is_placeholder(path) {
        return Ok(());
    }
    Err(ToolError::Damaged(format!(
        "{} is not a backup: it is the placeholder that an Engram member keeps at member/snap/db, \
         and holds no data. To take a backup, run `etcdctl snapshot save FILE` or `engram \
         backup save FILE` while the member runs",
        path.display()
    )))
}

fn is_placeholder(path: &Path) -> bool {
    let mut start = [0; HEADING.len()];
    // Opening a named pipe would block.
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == HEADING.as_bytes()
}

fn create_if_missing(member: &Path, name: &str) -> io::Result<()> {
    let path = member.join(name);
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        found => return found.map(drop),
    }
    let create = || {
        durable::make_folder(path.parent().expect("the name has a folder"))?;
        durable::create(&path, &format!("{HEADING}{EXPLANATION}"))?;
        File::open(member)?.sync_all()
    };
    create().map_err(|error| {
        io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_etcd_are_neither_overwritten_nor_removed_nor_added_to() {
        let member = tempfile::tempdir().expect("a folder");
        let database = member.path().join(DATABASE);
        fs::create_dir(member.path().join("snap")).expect("created");
        fs::write(&database, b"pages").expect("written");
        create(member.path(), false).expect("nothing to do");
        assert!(!member.path().join("wal").exists());
        remove(member.path()).expect("nothing to do");
        assert_eq!(fs::read(&database).expect("kept"), b"pages");
    }

    /// Later releases recognize a placeholder by these bytes.
    #[test]
    fn a_placeholder_starts_with_the_documented_line() {
        let member = tempfile::tempdir().expect("a folder");
        create(member.path(), true).expect("created");
        let text = fs::read_to_string(member.path().join("snap/db")).expect("read");
        let line = "Engram placeholder: this file holds no data and is not a backup.";
        assert_eq!(text.lines().next(), Some(line));
        assert!(!member.path().join("wal").exists(), "--wal-dir may name that folder");
    }
}
