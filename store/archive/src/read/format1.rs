//! Reads the parts of format 1 that format 2 has replaced. Release 0.3.0 writes that format.
//!
//! A folder is a whole timeline. A file of changes is named after its start alone, and has no
//! digests. Its writer merged up to 300 files into the first of them, and then deleted the others.
//! A timeline records no predecessors, so only times can order it.

use std::ops::Range;

use proto::archive::{Position, TimelineHead};

use crate::error::{Result, ignore_damage};
use crate::format::{CHANGES, ChangesFile, format_position, parse_position, read_headers};
use crate::storage::Storage;

const MERGED_FILES_MAX: usize = 300;
/// How long release 0.3.0 lets the former servers of an `engram cluster` write after a restore.
const HANDOVER_MS: i64 = 15_000;

pub(crate) fn parse_changes(path: &str, bytes: u64) -> Option<ChangesFile> {
    let name = path.split_once('/')?.1.strip_prefix(CHANGES)?.strip_prefix('/')?;
    let start = parse_position(&mut name.split('-')).filter(|it| format_position(*it) == name)?;
    // The name of a file shows that at least one more entry was written.
    let end = Position { index: start.index.checked_add(1)?, digest: 0, ..start };
    Some(ChangesFile { path: path.to_owned(), start, end, times: None, bytes, written_bytes: None })
}

/// Assumes that each file ends where the next one starts, and reads the end of the last file.
pub(super) fn estimate_ends(
    storage: &Storage,
    files: &mut [ChangesFile],
    claimed_end: Option<Position>,
) -> Result<()> {
    let mut next = claimed_end;
    for file in files.iter_mut().rev() {
        file.end = next.filter(|it| it.index > file.start.index).unwrap_or(file.end);
        next = Some(file.start);
    }
    let last = files.len().saturating_sub(1);
    read_ends(storage, &mut files[last..])
}

/// Replaces the estimated ends with those in the headers, unless a header is damaged.
pub(super) fn read_ends(storage: &Storage, files: &mut [ChangesFile]) -> Result<()> {
    let estimated = Vec::from_iter(files.iter().filter(|it| it.times.is_none()).cloned());
    let headers = read_headers(storage, &estimated);
    for (file, header) in files.iter_mut().filter(|it| it.times.is_none()).zip(headers) {
        if let Some(header) = ignore_damage(header)? {
            let [start, end] = [header.start, header.end].map(Option::unwrap_or_default);
            file.end = end;
            file.times = Some([start.time_ms.min(end.time_ms), start.time_ms.max(end.time_ms)]);
        }
    }
    Ok(())
}

/// Reads the ends of all files that can pass through an index. A merged file reaches beyond its
/// estimate if some of its parts were not deleted.
pub(crate) fn read_ends_near(
    storage: &Storage,
    files: &mut [ChangesFile],
    index: u64,
) -> Result<()> {
    let after = files.partition_point(|it| it.start.index <= index);
    read_ends(storage, &mut files[after.saturating_sub(MERGED_FILES_MAX + 1)..after])
}

/// Returns whether a file can continue a reader that has read the files with these ranges. A file
/// that starts within a merged file and ends after it comes from a copy of the store, which could
/// write once the merge had freed the name.
pub(super) fn may_follow(file: &ChangesFile, read: &[Range<u64>]) -> bool {
    let before = read.partition_point(|it| it.start < file.start.index);
    !file.is_format_1() || read[..before].last().is_none_or(|it| it.end <= file.start.index)
}

/// Returns whether a timeline, which ends at `end_ms`, had ended when a later timeline of its store
/// began, or when another store began.
pub(super) fn ended_before(earlier: &TimelineHead, end_ms: i64, later: &TimelineHead) -> bool {
    let (since_ms, grace_ms) = match earlier.origin_ms == later.origin_ms {
        true => (later.began_ms, 0),
        false => (later.origin_ms, if later.owner.is_empty() { 0 } else { HANDOVER_MS }),
    };
    earlier.began_ms < later.began_ms && end_ms <= since_ms.saturating_add(grace_ms)
}
