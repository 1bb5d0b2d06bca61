//! Deletes the files that the retention and the size limit no longer allow.
//!
//! Invariants: the writer's newest snapshot and all changes after it stay. Another timeline is
//! deleted only if it is older than the writer's, and their stores did not run side by side. If it
//! is ahead of the writer's beginning, as the archive of a lost cluster is after an empty start, it
//! stays for the whole retention, even above the size limit. The oldest snapshot that stays is read
//! before an older one is deleted. Files with other names are never touched. Every period is
//! measured by the [`RetentionClock`].

use std::time::Duration;

use super::ArchiveSettings;
use super::clock::{RetentionClock, to_ms};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::{CHANGES, CLOCK, HEAD, KEYS, SNAPSHOTS, parse_file_path};
use crate::read::chain::MERGED_FILES_MAX;
use crate::read::lineage::ALIVE_WITHIN_MS;
use crate::read::timeline::{ArchiveFile, Timeline, ignore_damage, read_ends, snapshot_order};

/// How long the timelines before a restore stay despite the size limit, for another attempt.
const KEPT_AFTER_RESTORE: Duration = Duration::from_secs(24 * 3600);

/// The facts that one writer has learned while pruning.
#[derive(Default)]
pub(super) struct Pruner {
    /// The size of the archive.
    pub(super) bytes: u64,
    /// The time of the oldest snapshot.
    pub(super) oldest_ms: Option<i64>,
    /// Whether points within the retention were removed, for the size limit or by another program.
    pub(super) is_shortened: bool,
    /// The paths of the snapshots that do not match their checksums.
    pub(super) altered: Vec<String>,
    /// The path of the snapshot that was read last, so that a rejected deletion does not repeat it.
    verified: String,
    clock: Option<RetentionClock>,
}

/// The number of a timeline in a list, and of one of its snapshots.
type SnapshotNumber = (usize, usize);

impl Pruner {
    /// Prunes the archive for the writer of the timeline `own`.
    pub(super) fn prune(
        &mut self,
        bucket: &Bucket,
        own: &str,
        settings: &ArchiveSettings,
        wall_ms: i64,
    ) -> Result<()> {
        let all = Timeline::list_all(bucket)?;
        let load = || RetentionClock::load(bucket, &all, wall_ms);
        let clock = self.clock.take().map_or_else(load, Ok)?;
        let clock = self.clock.insert(clock);
        let now_ms = clock.read(wall_ms, settings.retention);
        clock.save(bucket, own);
        for (name, folder) in all.iter().flat_map(|it| [(&it.name, SNAPSHOTS), (&it.name, CHANGES)])
        {
            bucket.remove_abandoned(&format!("{name}/{folder}"), |it| {
                parse_file_path(name, folder, it).is_some()
            });
        }
        self.bytes = all.iter().map(Timeline::bytes).sum();
        self.altered
            .retain(|path| all.iter().flat_map(|it| &it.snapshots).any(|it| it.path == *path));
        let Some(own) = all.iter().find(|it| it.name == own && !it.snapshots.is_empty()) else {
            return Ok(());
        };
        let line = Vec::from_iter(
            all.iter().filter(|it| may_prune(it, own, settings.retention, now_ms)).chain([own]),
        );
        let Some(((at, snapshot), remaining)) =
            self.choose_oldest(&line, settings, now_ms, wall_ms)
        else {
            return Ok(());
        };
        let (timeline, kept) = (line[at], &line[at].snapshots[snapshot]);
        let has_older = snapshot > 0 || line[..at].iter().any(|it| !it.snapshots.is_empty());
        // A bucket may have moved an old snapshot to a storage class that cannot be read at once.
        let check_newest = |error| {
            own.is_intact(bucket, &own.snapshots[own.snapshots.len() - 1])?
                .then_some(true)
                .ok_or(error)
        };
        if has_older && self.verified != kept.path {
            if !timeline.is_intact(bucket, kept).or_else(check_newest)? {
                let path = kept.path.clone();
                tracing::error!(archive = %settings.url, path, "a snapshot was altered");
                self.altered.push(path);
                return Ok(());
            }
            self.verified.clone_from(&kept.path);
        }
        let time_ms = kept.position.time_ms;
        // The checksum of a missing first snapshot stays for the retention, to name that file.
        let is_retained = is_within(time_ms, settings.retention, now_ms);
        if has_older || !is_retained || is_above_limit(count_bytes(&line), &line, settings) {
            line[..at].iter().try_for_each(|it| delete_timeline(bucket, it))?;
            delete_before(bucket, timeline, snapshot)?;
            self.bytes -= count_bytes(&line) - remaining;
        }
        let has_lost = self.oldest_ms.replace(time_ms).is_some_and(|before| before < time_ms);
        self.is_shortened = is_retained && (self.is_shortened || has_older || has_lost);
        Ok(())
    }

    /// Forgets the altered snapshots that an operator has repaired.
    pub(super) fn check_altered(&mut self, bucket: &Bucket, all: &[Timeline]) -> Result<()> {
        for timeline in all {
            for file in &timeline.snapshots {
                if self.altered.contains(&file.path) && timeline.is_intact(bucket, file)? {
                    self.altered.retain(|path| *path != file.path);
                }
            }
        }
        Ok(())
    }

    /// Returns the oldest snapshot to keep, and the size of the timelines without the older files.
    /// A time in the future comes from a wrong clock, and does not hold pruning back. A time
    /// before that of an earlier snapshot is wrong too, and does not make that snapshot expire.
    fn choose_oldest(
        &self,
        line: &[&Timeline],
        settings: &ArchiveSettings,
        now_ms: i64,
        wall_ms: i64,
    ) -> Option<(SnapshotNumber, u64)> {
        let latest_ms = self.clock.as_ref().map_or(wall_ms, |it| it.accepted_ms.max(wall_ms));
        let all =
            (0..line.len()).flat_map(|at| (0..line[at].snapshots.len()).map(move |it| (at, it)));
        let mut oldest: Option<(SnapshotNumber, u64)> = None;
        for (at, snapshot) in all {
            let file = &line[at].snapshots[snapshot];
            let fits = oldest.is_some_and(|(_, bytes)| !is_above_limit(bytes, line, settings));
            let kept_ms = oldest
                .map_or(i64::MIN, |((at, kept), _)| line[at].snapshots[kept].position.time_ms);
            let went_back = file.position.time_ms < kept_ms && kept_ms <= wall_ms;
            if fits && (went_back || file.position.time_ms > latest_ms) {
                continue;
            }
            if fits && is_within(file.position.time_ms, settings.retention, now_ms) {
                break;
            }
            if !self.altered.contains(&file.path) {
                let (snapshots, changes) = list_before(line[at], snapshot);
                let freed = snapshots.iter().chain(changes).map(|file| file.bytes);
                oldest = Some(((at, snapshot), count_bytes(&line[at..]) - freed.sum::<u64>()));
            }
        }
        oldest
    }
}

fn count_bytes(timelines: &[&Timeline]) -> u64 {
    timelines.iter().map(|it| it.bytes()).sum()
}

/// The limit leaves space for the next snapshot, and for the changes until the next pruning.
fn is_above_limit(bytes: u64, line: &[&Timeline], settings: &ArchiveSettings) -> bool {
    let newest = line.last().and_then(|own| own.snapshots.last()).map_or(0, |file| file.bytes);
    settings.bytes_max.is_some_and(|max| bytes + newest > max - max / 8)
}

fn is_within(time_ms: i64, period: Duration, now_ms: i64) -> bool {
    time_ms > now_ms.saturating_sub(to_ms(period))
}

/// Returns whether the writer of `own` may delete files of another timeline.
fn may_prune(other: &Timeline, own: &Timeline, retention: Duration, now_ms: i64) -> bool {
    let is_kept_within = |time_ms, period| is_within(time_ms, retention.min(period), now_ms);
    let is_just_replaced =
        other.origin_ms() != own.origin_ms() && is_kept_within(own.origin_ms(), KEPT_AFTER_RESTORE);
    let may_be_running =
        is_kept_within(other.complete_until_ms(), Duration::from_millis(ALIVE_WITHIN_MS as u64));
    let is_ahead = other.end.revision > own.head.first_revision
        && is_within(own.head.began_ms, retention, now_ms);
    other.name != own.name
        && other.head.owner == own.head.owner
        && other.began_ms() < own.began_ms()
        && !(is_just_replaced || is_ahead || may_be_running || other.overlaps(own))
}

fn delete_timeline(bucket: &Bucket, timeline: &Timeline) -> Result<()> {
    tracing::info!(archive = %bucket.url, timeline = timeline.name, "pruning a timeline");
    bucket.delete(timeline.checksums.iter().map(|it| it.path(&timeline.name)).collect())?;
    delete(bucket, &timeline.snapshots, &timeline.changes)?;
    bucket.delete([KEYS, CLOCK, HEAD].map(|file| format!("{}/{file}", timeline.name)).into())
}

fn delete_before(bucket: &Bucket, timeline: &Timeline, snapshot: usize) -> Result<()> {
    let ((snapshots, changes), kept) =
        (list_before(timeline, snapshot), timeline.snapshots[snapshot].position);
    let older =
        timeline.checksums.iter().filter(|it| snapshot_order(it.position) < snapshot_order(kept));
    bucket.delete(older.map(|it| it.path(&timeline.name)).collect())?;
    let needed = count_reaching(bucket, changes, kept.index)?;
    delete(bucket, snapshots, &changes[..changes.len() - needed])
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

#[cfg(test)]
mod tests {
    use proto::archive::{Position, TimelineHead};

    use super::*;
    use crate::ArchiveUrl;
    use crate::format::{SnapshotChecksum, file_path, new_timeline_name};
    use crate::time::now_ms;

    const DAY_MS: i64 = 24 * 3600 * 1000;

    /// An archive with a retention of a week, and one timeline that has only snapshots.
    struct DailyArchive {
        _folder: tempfile::TempDir,
        bucket: Bucket,
        name: String,
        settings: ArchiveSettings,
    }

    impl DailyArchive {
        /// Creates a snapshot for each of the days.
        fn new(days: &[i64]) -> Self {
            let (folder, name) = (tempfile::tempdir().unwrap(), new_timeline_name());
            let settings = ArchiveSettings {
                url: ArchiveUrl::Folder(folder.path().to_owned()),
                is_local: false,
                public_keys: crate::PublicKeys::default(),
                retention: Duration::from_secs(7 * 24 * 3600),
                bytes_max: None,
                snapshot_interval: Duration::from_secs(24 * 3600),
                rehearsal_interval: None,
                scratch: folder.path().to_owned(),
            };
            let bucket = Bucket::open(&settings.url).unwrap();
            let archive = Self { _folder: folder, bucket, name, settings };
            days.iter().for_each(|day| archive.add_snapshot(*day));
            archive
        }

        fn add_snapshot(&self, day: i64) {
            let last = Timeline::list(&self.bucket, &self.name).unwrap().end;
            let position = Position { index: last.index + 1, time_ms: day * DAY_MS, ..last };
            self.bucket.put(&file_path(&self.name, SNAPSHOTS, position), vec![0]).unwrap();
        }

        /// Prunes twice as a new writer whose clock shows a day, and returns the remaining days.
        fn prune_on(&self, day: i64) -> Vec<i64> {
            let mut pruner = Pruner::default();
            for _ in 0..2 {
                pruner.prune(&self.bucket, &self.name, &self.settings, day * DAY_MS).unwrap();
            }
            let snapshots = Timeline::list(&self.bucket, &self.name).unwrap().snapshots;
            snapshots.iter().map(|it| it.position.time_ms / DAY_MS).collect()
        }
    }

    #[test]
    fn a_clock_that_is_ahead_prunes_nothing_within_the_retention_even_after_restarts() {
        let archive = DailyArchive::new(&[1, 2, 5, 10]);
        let mut kept = vec![2, 5, 10];
        for day in [40, 41, 11] {
            assert_eq!(archive.prune_on(day), kept, "on day {day}");
            archive.add_snapshot(day);
            kept.push(day);
        }
    }

    #[test]
    fn a_snapshot_from_a_clock_that_was_behind_prunes_nothing_within_the_retention() {
        assert_eq!(DailyArchive::new(&[40, 10]).prune_on(40), [40, 10]);
        assert_eq!(DailyArchive::new(&[40, 10, 41, 50]).prune_on(50), [41, 50]);
    }

    #[test]
    fn a_snapshot_with_a_time_in_the_future_is_pruned_with_its_neighbours() {
        assert_eq!(DailyArchive::new(&[4000, 1, 2, 5, 10]).prune_on(10), [2, 5, 10]);
        let archive = DailyArchive::new(&[1, 4000, 2, 5, 10]);
        let clock = format!("{} 0\n", 10 * DAY_MS);
        archive.bucket.put(&format!("{}/{CLOCK}", archive.name), clock.into()).unwrap();
        assert_eq!(archive.prune_on(10), [2, 5, 10]);
    }

    /// Takes the origin, the beginning and the end in minutes before `now_ms`.
    fn timeline(now_ms: i64, minutes: [i64; 3]) -> Timeline {
        let [origin_ms, began_ms, time_ms] = minutes.map(|it| now_ms - it * 60_000);
        Timeline {
            name: format!("{minutes:?}"),
            head: TimelineHead { origin_ms, began_ms, ..TimelineHead::default() },
            end: Position { time_ms, ..Position::default() },
            snapshots: Vec::new(),
            changes: Vec::new(),
            checksums: Vec::new(),
            has_keys: false,
        }
    }

    #[test]
    fn a_repaired_snapshot_no_longer_counts_as_altered() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&ArchiveUrl::Folder(folder.path().to_owned())).unwrap();
        let (name, position) = (new_timeline_name(), Position { index: 1, ..Position::default() });
        let fill = |output: &mut dyn std::io::Write| Ok(output.write_all(b"right")?);
        let checksum = SnapshotChecksum::measure(position, &mut std::io::sink(), fill).unwrap();
        bucket.put(&checksum.path(&name), Vec::new()).unwrap();
        let path = file_path(&name, SNAPSHOTS, position);
        let mut pruner = Pruner { altered: vec![path.clone()], ..Pruner::default() };
        for (content, count) in [("wrong", 1), ("right", 0)] {
            bucket.put(&path, content.into()).unwrap();
            pruner.check_altered(&bucket, &Timeline::list_all(&bucket).unwrap()).unwrap();
            assert_eq!(pruner.altered.len(), count);
        }
    }

    #[test]
    fn another_timeline_stays_while_it_may_run_or_a_restore_may_be_repeated() {
        let (now_ms, week) = (now_ms(), Duration::from_secs(7 * 24 * 3600));
        for (case, own, other, is_pruned) in [
            ("a gap", [9000, 5, 0], [9000, 9000, 10], true),
            ("a quiet copy", [9000, 0, 0], [9000, 9000, 1], false),
            ("a restore today", [60, 5, 0], [9000, 9000, 70], false),
            ("an older restore", [3000, 3000, 0], [9000, 9000, 3010], true),
            ("a later copy", [9000, 3000, 0], [9000, 100, 50], false),
            ("a trial after its gap", [3000, 5, 0], [9000, 9000, 2000], false),
        ] {
            let [own, other] = [own, other].map(|minutes| timeline(now_ms, minutes));
            assert_eq!(may_prune(&other, &own, week, now_ms), is_pruned, "{case}");
        }
    }
}
