//! Locks a member's data directory for one tool while no member is running in it.
//!
//! ```text
//! <data-dir>/LOCK              held by the running member, or by a tool
//! <data-dir>/member/state/     the state
//! <data-dir>/member/raft/      the Raft log, unless --wal-dir is set
//! <data-dir>/member/unfinished exists while a restore or an import fills the directory
//! ```
//!
//! Must not know: the contents of the state and the log.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::ToolError;
use crate::catalogue::Id;

/// The name of the file that marks a data directory as incomplete.
const UNFINISHED: &str = "unfinished";

/// Rejects a data directory whose restore or import has not finished, because its state may look
/// valid and still lack acknowledged writes.
pub fn reject_unfinished_restore(data_dir: &Path) -> Result<(), ToolError> {
    if !data_dir.join("member").join(UNFINISHED).exists() {
        return Ok(());
    }
    let text = format!(
        "the restore or import into {} has not finished: if it was interrupted, move the \
         directory and any --wal-dir away, and run it again",
        data_dir.display()
    );
    Err(ToolError::new(Id::Unfinished, text))
}

/// The flags that locate a member's files.
#[derive(Debug, Args)]
pub(super) struct DataDir {
    /// The member's data directory.
    #[arg(long, env = "ETCD_DATA_DIR")]
    data_dir: PathBuf,
    /// The Raft log's directory, if it is not inside the data directory.
    #[arg(long, env = "ETCD_WAL_DIR")]
    wal_dir: Option<PathBuf>,
}

/// A locked data directory. No member can use the directory while this value exists.
#[derive(Debug)]
pub(super) struct LockedDirectory {
    member: PathBuf,
    wal_dir: Option<PathBuf>,
    /// The open lock file, or `None` if no release that uses lock files has ever run in the
    /// directory.
    _lock: Option<File>,
}

impl DataDir {
    /// Locks the directory of a stopped member. *Errors*: the directory is in use, or is not a data
    /// directory.
    pub(super) fn lock_directory(&self) -> Result<LockedDirectory, ToolError> {
        lock_directory(&self.data_dir, self.wal_dir.clone())
    }
}

/// Locks the directory of a stopped member.
pub(super) fn lock_directory(
    data_dir: &Path,
    wal_dir: Option<PathBuf>,
) -> Result<LockedDirectory, ToolError> {
    reject_unfinished_restore(data_dir)?;
    let member = data_dir.join("member");
    if !member.join("state").is_dir() {
        let problem = match member.join("snap/db").is_file() {
            true => "is a data directory of etcd: use `engram util import` to import it",
            false => "is not a member's data directory: it has no member/state",
        };
        return Err(ToolError::Damaged(format!("{} {problem}", data_dir.display())));
    }
    let lock = match File::options().write(true).open(data_dir.join("LOCK")) {
        Ok(lock) => Some(lock),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(error.into()),
    };
    if let Some(lock) = &lock {
        acquire_lock(lock, data_dir)?;
    }
    Ok(LockedDirectory { member, wal_dir, _lock: lock })
}

fn acquire_lock(lock: &File, data_dir: &Path) -> Result<(), ToolError> {
    match lock.try_lock() {
        Ok(()) => Ok(()),
        Err(TryLockError::WouldBlock) => Err(ToolError::new(
            Id::InUse,
            format!("{} is in use by a running member", data_dir.display()),
        )),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

impl LockedDirectory {
    /// Removes the files that [`create`] created, so that the next attempt finds the directory as
    /// it was.
    pub(super) fn abandon(self, data_dir: &Path) {
        // Errors are ignored, because the next attempt reports anything that could not be removed.
        let _ = fs::remove_dir_all(&self.member);
        let _ = fs::remove_file(data_dir.join("LOCK"));
        let _ = fs::remove_dir(data_dir);
    }

    /// Marks a directory from [`create`] as complete. *Durability*: on return, the mark survives a
    /// power failure.
    pub(super) fn finish(&self) -> std::io::Result<()> {
        fs::remove_file(self.member.join(UNFINISHED))?;
        File::open(&self.member)?.sync_all()
    }

    pub(super) fn state(&self) -> PathBuf {
        self.member.join("state")
    }

    /// Returns the Raft log's directory. Compat: `--wal-dir` names that directory itself, not its
    /// parent.
    pub(super) fn log(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member.join("raft"))
    }
}

/// Creates and locks a data directory for a new member. No member starts in the directory before
/// [`LockedDirectory::finish`].
///
/// *Errors*: the data directory is not empty or the WAL directory exists, with etcdutl's messages.
pub(super) fn create(
    data_dir: &Path,
    wal_dir: Option<PathBuf>,
) -> Result<LockedDirectory, ToolError> {
    let empty = match fs::read_dir(data_dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    if !empty {
        let display_path = data_dir.display().to_string();
        let text = format!("data-dir {display_path:?} not empty or could not be read");
        return Err(ToolError::new(Id::TargetExists, text));
    }
    if let Some(wal_dir) = wal_dir.as_ref().filter(|path| path.exists()) {
        let display_path = wal_dir.display().to_string();
        return Err(ToolError::new(Id::TargetExists, format!("wal-dir {display_path:?} exists")));
    }
    let member = data_dir.join("member");
    let create_private = |path: &Path| DirBuilder::new().recursive(true).mode(0o700).create(path);
    create_private(&member)?;
    // Order: the marker is durable before the state exists.
    File::create(member.join(UNFINISHED))?;
    File::open(&member)?.sync_all()?;
    create_private(&member.join("state"))?;
    let lock =
        File::options().create(true).truncate(false).write(true).open(data_dir.join("LOCK"))?;
    acquire_lock(&lock, data_dir)?;
    Ok(LockedDirectory { member, wal_dir, _lock: Some(lock) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_directory_is_rejected_until_the_restore_has_finished() {
        let data_dir = tempfile::tempdir().expect("a folder");
        let restoring = create(data_dir.path(), None).expect("created");
        let error = lock_directory(data_dir.path(), None).expect_err("unfinished").to_string();
        assert!(error.contains("has not finished"), "{error}");
        restoring.finish().expect("finished");
        reject_unfinished_restore(data_dir.path()).expect("complete");
    }

    #[test]
    fn an_occupied_target_is_not_reported_as_a_damaged_file() {
        let occupied = tempfile::tempdir().expect("a folder");
        fs::write(occupied.path().join("kept"), b"").expect("written");
        let (path, new) = (occupied.path(), occupied.path().join("new"));
        for created in [create(path, None), create(&new, Some(path.to_owned()))] {
            let error = created.expect_err("occupied");
            assert!(matches!(error, ToolError::Catalogued { id: Id::TargetExists, .. }), "{error}");
        }
    }
}
