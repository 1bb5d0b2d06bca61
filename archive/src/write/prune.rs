//! Deletes the files that the retention and the size limit no longer allow.
//!
//! Invariants: the writer's newest snapshot and all changes after it stay. Another timeline is
//! deleted only if it ended before the writer's began. If it is ahead of that beginning, as the
//! archive of a lost cluster is after an empty start, it stays for the whole retention, even above
//! the size limit. Files with other names are never touched.

use std::time::Duration;

use super::{ArchiveContents, ArchiveSettings};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::{CHANGES, HEAD, KEYS, SNAPSHOTS, parse_file_path};
use crate::read::chain::MERGED_FILES_MAX;
use crate::read::timeline::{ArchiveFile, Timeline, ignore_damage, read_ends};
use crate::time::now_ms;

/// Prunes the archive for the writer of the timeline `own`, and updates `contents`.
pub(super) fn prune(
    bucket: &Bucket,
    own: &str,
    settings: &ArchiveSettings,
    contents: &mut ArchiveContents,
) -> Result<()> {
    let all = Timeline::list_all(bucket)?;
    for (name, folder) in all.iter().flat_map(|it| [(&it.name, SNAPSHOTS), (&it.name, CHANGES)]) {
        bucket.remove_abandoned(&format!("{name}/{folder}"), |it| {
            parse_file_path(name, folder, it).is_some()
        });
    }
    let total: u64 = all.iter().map(Timeline::bytes).sum();
    contents.bytes = total;
    let Some((own, newest)) =
        all.iter().find(|it| it.name == own).and_then(|it| Some((it, it.snapshots.last()?)))
    else {
        return Ok(());
    };
    let cutoff_ms =
        now_ms().saturating_sub(settings.retention.as_millis().try_into().unwrap_or(i64::MAX));
    let is_predecessor = |it: &&Timeline| {
        it.name != own.name
            && it.head.owner == own.head.owner
            && it.complete_until_ms() <= own.head.began_ms
            && (it.end.revision <= own.head.first_revision || own.head.began_ms <= cutoff_ms)
    };
    let line = Vec::from_iter(all.iter().filter(is_predecessor).chain([own]));
    // The limit leaves space for the next snapshot, and for the changes until the next pruning.
    let bytes_max =
        settings.bytes_max.map_or(u64::MAX, |max| (max - max / 8).saturating_sub(newest.bytes));
    let (mut oldest, mut remaining) = (None, total);
    let snapshots = line
        .iter()
        .enumerate()
        .flat_map(|(at, it)| (0..it.snapshots.len()).map(move |it| (at, it)));
    for (at, snapshot) in snapshots {
        let time_ms = line[at].snapshots[snapshot].position.time_ms;
        let is_done = time_ms > cutoff_ms && remaining <= bytes_max;
        if !is_done || oldest.is_none() {
            contents.retained = Duration::from_millis((now_ms() - time_ms).try_into().unwrap_or(0));
            contents.is_shortened =
                time_ms > cutoff_ms && (contents.is_shortened || oldest.is_some());
        }
        if is_done {
            break;
        }
        let (snapshots, changes) = list_before(line[at], snapshot);
        let freed = snapshots.iter().chain(changes).map(|file| file.bytes);
        remaining = total - freed.chain(line[..at].iter().map(|it| it.bytes())).sum::<u64>();
        oldest = Some((at, snapshot));
    }
    let Some((at, snapshot)) = oldest else { return Ok(()) };
    for timeline in &line[..at] {
        tracing::info!(archive = %settings.url, timeline = timeline.name, "pruning a timeline");
        delete(bucket, &timeline.snapshots, &timeline.changes)?;
        bucket.delete([KEYS, HEAD].map(|file| format!("{}/{file}", timeline.name)).into())?;
    }
    let (snapshots, changes) = list_before(line[at], snapshot);
    let needed = count_reaching(bucket, changes, line[at].snapshots[snapshot].position.index)?;
    delete(bucket, snapshots, &changes[..changes.len() - needed])?;
    contents.bytes = remaining;
    Ok(())
}

/// Returns the snapshots and the changes that precede the snapshot with this number.
fn list_before(timeline: &Timeline, snapshot: usize) -> (&[ArchiveFile], &[ArchiveFile]) {
    let later = timeline.changes_from(timeline.snapshots[snapshot].position.index);
    (&timeline.snapshots[..snapshot], &timeline.changes[..timeline.changes.len() - later.len()])
}

/// Counts the last files from a merged file that reaches beyond `index`. There is such a file only
/// if some of its parts have not been deleted.
fn count_reaching(bucket: &Bucket, changes: &[ArchiveFile], index: u64) -> Result<usize> {
    let last = &changes[changes.len().saturating_sub(MERGED_FILES_MAX)..];
    for (at, end) in read_ends(bucket, last).into_iter().enumerate() {
        if ignore_damage(end)?.is_some_and(|end| end.index > index) {
            return Ok(last.len() - at);
        }
    }
    Ok(0)
}

/// Order: snapshots go first, so that an interruption leaves none without its changes.
fn delete(bucket: &Bucket, snapshots: &[ArchiveFile], changes: &[ArchiveFile]) -> Result<()> {
    [snapshots, changes]
        .into_iter()
        .try_for_each(|files| bucket.delete(files.iter().map(|it| it.path.clone()).collect()))
}
