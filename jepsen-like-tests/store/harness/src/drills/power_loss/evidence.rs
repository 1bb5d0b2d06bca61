//! Determines from a member's files and from `/proc` whether the member is in the middle of an
//! activity.
//!
//! This is the only part of the drill that knows the file names of Engram and etcd. It also works
//! on a member that has just been stopped.
//!
//! Must not know: when the power is cut.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::activity::Activity;
use crate::process::machine::list_files;
use crate::process::{Member, ServerKind};

/// Returns a description of the files that show the activity, or `None` if there are none.
pub(super) fn in_files(activity: Activity, kind: ServerKind, member: &Member) -> Option<String> {
    let process = PathBuf::from(format!("/proc/{}", member.pid()?));
    let data = member.data_path().ok()?.join("member");
    let evidence = match (activity, kind) {
        (Activity::Writes | Activity::Compaction | Activity::MembershipChange, _) => None,
        (Activity::Flush | Activity::Defragmentation, ServerKind::Engram) => {
            open_for_writing(&process, ".sst")
        }
        (Activity::Join | Activity::Restart, _) => {
            let is_open = |link: PathBuf| {
                link.read_link().is_ok_and(|path| path.iter().any(|name| name == "member"))
            };
            let files = entries(&process.join("fd")).map(is_open).filter(|is| *is).count();
            (files > 0).then(|| format!("had opened {files} data files, and had served no read"))
        }
        (Activity::Flush, ServerKind::Etcd) => in_system_call(&process, "snap/db"),
        (Activity::Defragmentation, ServerKind::Etcd) => open_for_writing(&process, "db.tmp"),
        (Activity::SnapshotTransfer, ServerKind::Engram) => received(&data, "state/receiving/"),
        (Activity::SnapshotTransfer, ServerKind::Etcd) => received(&data, "snap/tmp"),
        (Activity::SnapshotInstall, ServerKind::Engram) => {
            let names = entries(&data.join("state")).map(|path| name_of(&path));
            let generations = names.filter(|name| name.parse::<u64>().is_ok()).count();
            (generations > 1).then(|| "had both the old and the received state".to_owned())
        }
        (Activity::SnapshotInstall, ServerKind::Etcd) => {
            let mut names = entries(&data.join("snap")).map(|path| name_of(&path));
            let name = names.find(|name| name.contains(".snap.db"))?;
            Some(format!("had not yet renamed {name}"))
        }
    };
    Some(format!("{} {}", member.flag("--name").ok()?, evidence?))
}

/// Finds a file with `part` in its name that the process has open for writing.
fn open_for_writing(process: &Path, part: &str) -> Option<String> {
    entries(&process.join("fd")).find_map(|link| {
        let name = name_of(&link.read_link().ok()?);
        // The permissions of the `/proc` file descriptor link show whether the file was opened for
        // writing.
        let is_writable = link.symlink_metadata().ok()?.permissions().mode() & 0o200 != 0;
        let bytes = link.metadata().ok().filter(|_| is_writable && name.contains(part))?.len();
        Some(format!("had written {bytes} bytes of {name}"))
    })
}

/// Finds a thread in a system call whose first argument is the descriptor of a file whose path ends
/// with `file`.
fn in_system_call(process: &Path, file: &str) -> Option<String> {
    entries(&process.join("task")).find_map(|thread| {
        let call = std::fs::read_to_string(thread.join("syscall")).ok()?;
        let descriptor = u64::from_str_radix(call.split(" 0x").nth(1)?, 16).ok()?;
        let path = process.join(format!("fd/{descriptor}")).read_link().ok()?;
        path.ends_with(file).then(|| format!("was writing or syncing {file}"))
    })
}

/// Describes the total size of the files under `data` whose relative paths start with `prefix`, or
/// returns `None` if it is zero.
fn received(data: &Path, prefix: &str) -> Option<String> {
    let has_prefix = |path: &Path| {
        path.strip_prefix(data).is_ok_and(|path| path.to_string_lossy().starts_with(prefix))
    };
    let files = list_files(data).into_iter().filter(|(path, _)| has_prefix(path));
    let bytes: u64 = files.map(|(_, bytes)| bytes).sum();
    (bytes > 0).then(|| format!("had received {bytes} bytes in {prefix}*"))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
