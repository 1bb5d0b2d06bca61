//! Takes snapshots, prunes the archive, and rehearses restores.
//!
//! Invariant: a snapshot is written only after its timeline has all changes up to it, so it belongs
//! to that history.

use std::time::{Duration, Instant};

use proto::archive::Position;

use super::prune::Pruner;
use super::{POLL_INTERVAL, Session, Writer};
use crate::error::{ArchiveError, Result};
use crate::format::{self, SNAPSHOTS, SnapshotChecksum};
use crate::read::Archive;
use crate::read::timeline::{Target, Timeline};
use crate::time::now_ms;

const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The least uncompressed size of changes that causes a snapshot, which keeps restores short.
const CHANGES_BYTES_MIN: u64 = 256 << 20;
/// How long a captured state waits for its changes to be uploaded.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for the first rehearsal of a timeline, and after a failed one.
const UNPROVEN_PAUSE: Duration = Duration::from_secs(3600);
const ROUNDS_PER_CHECK: u32 = 10;

pub(super) fn run(writer: &Writer) {
    let mut current = None::<Upkeep<'_>>;
    writer.repeat(1, LIST_INTERVAL / 4, || {
        let Some(session) = writer.session() else { return Ok(()) };
        current.take_if(|it| it.session.began != session.began);
        let upkeep = current.get_or_insert_with(|| Upkeep::new(writer, session.clone()));
        upkeep.session = session;
        upkeep.step()
    });
}

struct Upkeep<'a> {
    writer: &'a Writer,
    session: Session,
    /// The time of the last complete round, and the stored bytes that were written until then.
    last_round: Option<(Instant, u64)>,
    /// The uncompressed bytes that were written before the newest snapshot, or before the session.
    plain_bytes_before: u64,
    pruner: Pruner,
    checked: Instant,
    checked_all: Option<Instant>,
    has_own_snapshot: bool,
    must_replace_snapshot: bool,
}

impl<'a> Upkeep<'a> {
    fn new(writer: &'a Writer, session: Session) -> Self {
        let plain_bytes_before = writer.state.lock().written_bytes.0;
        Self {
            writer,
            session,
            last_round: None,
            plain_bytes_before,
            pruner: Pruner::default(),
            checked: Instant::now(),
            checked_all: None,
            has_own_snapshot: false,
            must_replace_snapshot: false,
        }
    }

    fn step(&mut self) -> Result<()> {
        let (settings, bucket) = (&self.writer.settings, self.writer.bucket()?);
        let periods = [settings.snapshot_interval, settings.retention]
            .into_iter()
            .chain(settings.rehearsal_interval);
        let interval = periods.map(|period| period / 4).fold(LIST_INTERVAL, Duration::min);
        let written = self.writer.state.lock().written_bytes.1;
        let growth_max = settings.bytes_max.map_or(u64::MAX, |max| max / 16);
        if self
            .last_round
            .is_some_and(|(at, before)| at.elapsed() < interval && written - before < growth_max)
        {
            return Ok(());
        }
        // Order: pruning makes space for a snapshot, but a bucket that forbids it still gets one.
        let mut pruned = self.prune();
        if self.is_snapshot_due(&Timeline::list(bucket, &self.session.timeline)?) {
            self.take_snapshot()?;
            pruned = self.prune();
            // The error makes the writer pause, in case the bucket alters every upload.
            if self.must_replace_snapshot {
                return Err(ArchiveError::Unavailable("a new snapshot was altered".to_owned()));
            }
        }
        if self.is_rehearsal_due() {
            self.rehearse()?;
        }
        if !self.must_replace_snapshot && self.checked.elapsed() >= interval * ROUNDS_PER_CHECK {
            self.check_newest_chain()?;
            self.check_all_files()?;
        }
        pruned?;
        self.last_round = Some((Instant::now(), written)).filter(|_| !self.must_replace_snapshot);
        Ok(())
    }

    fn prune(&mut self) -> Result<()> {
        let (settings, bucket) = (&self.writer.settings, self.writer.bucket()?);
        let obsolete = std::mem::take(&mut self.writer.state.lock().obsolete);
        bucket.delete(obsolete)?;
        let Some(Session { timeline, head, .. }) = self.current_session() else { return Ok(()) };
        // Another limit clears the warning.
        let limit_mib = settings
            .bytes_max
            .and_then(|it| it.div_ceil(1 << 20).try_into().ok())
            .unwrap_or(u32::MAX);
        let was_shortened = head.shortened_under_mib == limit_mib;
        self.pruner.is_shortened = was_shortened;
        let pruned = self.pruner.prune(bucket, &timeline, settings, now_ms());
        let Pruner { bytes, oldest_ms, is_shortened, ref altered, .. } = self.pruner;
        if is_shortened && !was_shortened {
            let text = "the size limit or another program has removed points within the retention";
            tracing::warn!(archive = %settings.url, "{text}");
        }
        let newest = head.snapshot.map(|it| format::file_path(&timeline, SNAPSHOTS, it));
        self.must_replace_snapshot |= newest.is_some_and(|path| altered.contains(&path));
        self.writer.update_head(&self.session, |head| {
            head.shortened_under_mib = if is_shortened { limit_mib } else { 0 };
            head.damaged_files = head.damaged_files.max(altered.len() as u32);
        });
        let mut state = self.writer.state.lock();
        (state.archive_bytes, state.retained) = (bytes, oldest_ms.map(age).unwrap_or_default());
        pruned
    }

    fn is_snapshot_due(&self, timeline: &Timeline) -> bool {
        let (settings, mut state) = (&self.writer.settings, self.writer.state.lock());
        let Some(newest) = timeline.snapshots.last().filter(|_| !self.must_replace_snapshot) else {
            state.unrestorable_since.get_or_insert_with(Instant::now);
            return true;
        };
        state.unrestorable_since = None;
        let Position { index, time_ms, .. } = newest.position;
        let later = timeline.changes.iter().filter(|file| file.position.index >= index);
        let stored: u64 = later.map(|file| file.bytes).sum();
        let plain = state.written_bytes.0 - self.plain_bytes_before;
        let is_long = stored > newest.bytes && plain.max(stored) > CHANGES_BYTES_MIN;
        let is_large = settings.bytes_max.is_some_and(|max| stored > max.max(newest.bytes) / 4);
        let is_old = age(time_ms) >= settings.snapshot_interval.min(settings.retention);
        let has_other_keys = self.session.head.snapshot_keys != settings.public_keys.checksum();
        has_other_keys || timeline.end.index > index && (is_long || is_large || is_old)
    }

    fn take_snapshot(&mut self) -> Result<()> {
        let (writer, plain_bytes) = (self.writer, self.writer.state.lock().written_bytes.0);
        writer.source.snapshot(&|position, write| {
            self.wait_until_archived(position)?;
            let path = format::file_path(&self.session.timeline, SNAPSHOTS, position);
            let checksum = writer.bucket()?.upload(&path, |output| {
                SnapshotChecksum::measure(position, output, |it| writer.data_keys.seal(it, write))
            })?;
            writer.bucket()?.put(&checksum.path(&self.session.timeline), Vec::new())?;
            writer.update_head(&self.session, |head| {
                head.snapshot = Some(position);
                head.snapshot_keys = writer.settings.public_keys.checksum();
            });
            tracing::info!(archive = %writer.settings.url, path, "archived a snapshot");
            Ok(())
        })?;
        let mut state = writer.state.lock();
        if state.session.as_ref().is_some_and(|it| it.timeline == self.session.timeline) {
            state.unrestorable_since = None;
        }
        (self.plain_bytes_before, self.has_own_snapshot, self.must_replace_snapshot) =
            (plain_bytes, true, false);
        Ok(())
    }

    fn current_session(&self) -> Option<Session> {
        self.writer
            .session()
            .filter(|it| it.began == self.session.began && !self.writer.is_stopping())
    }

    fn wait_until_archived(&self, position: Position) -> Result<()> {
        let began = Instant::now();
        while let Some(session) =
            self.current_session().filter(|_| began.elapsed() < UPLOAD_TIMEOUT)
        {
            if session.head.end.is_some_and(|end| end.index >= position.index) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(ArchiveError::Unavailable("the upload of changes was interrupted".to_owned()))
    }

    /// Asks for a new snapshot if a file that the latest state needs was deleted or cut short.
    fn check_newest_chain(&mut self) -> Result<()> {
        let mut timeline = Timeline::list(self.writer.bucket()?, &self.session.timeline)?;
        timeline.snapshots.drain(..timeline.snapshots.len().saturating_sub(1));
        let newest = timeline.snapshots.first().map(|file| file.position);
        timeline.checksums.retain(|it| Some(it.position) == newest);
        timeline.changes =
            timeline.changes_from(timeline.start().unwrap_or_default().index).to_vec();
        let found = self.open_archive()?.inspect(&timeline, false)?;
        self.must_replace_snapshot =
            found.ranges.last().is_none_or(|it| it.last.index < timeline.end.index);
        self.checked_all
            .take_if(|_| !found.damage.is_empty() || self.session.head.damaged_files > 0);
        self.checked = Instant::now();
        Ok(())
    }

    /// Counts the damaged files of all periods, once in each snapshot interval.
    fn check_all_files(&mut self) -> Result<()> {
        let settings = &self.writer.settings;
        if self.checked_all.is_some_and(|at| at.elapsed() < settings.snapshot_interval) {
            return Ok(());
        }
        let (archive, mut damage) = (self.open_archive()?, Vec::new());
        let all = Timeline::list_all(&archive.bucket)?;
        for timeline in all.iter().filter(|it| it.head.owner == self.session.head.owner) {
            damage.extend(archive.inspect(timeline, false)?.damage);
        }
        self.pruner.check_altered(&archive.bucket, &all)?;
        if let Some(error) = damage.last() {
            tracing::error!(archive = %settings.url, %error, "the archive is damaged");
        }
        let count = damage.len().max(self.pruner.altered.len()) as u32;
        self.writer.update_head(&self.session, |head| head.damaged_files = count);
        self.checked_all = Some(Instant::now());
        Ok(())
    }

    fn open_archive(&self) -> Result<Archive> {
        let (keys, scratch) = (self.writer.own_key.clone(), self.writer.settings.scratch.clone());
        Ok(Archive { bucket: self.writer.bucket()?.clone(), keys, scratch })
    }

    fn is_rehearsal_due(&self) -> bool {
        let Session { timeline, head, .. } = &self.session;
        let last_ms = format::parse_timeline_name(timeline).unwrap_or(0).max(head.rehearsed_ms);
        let pause_max = if head.rehearsal_failed || head.rehearsed_ms == 0 {
            UNPROVEN_PAUSE
        } else {
            Duration::MAX
        };
        self.writer.settings.rehearsal_interval.is_some_and(|it| age(last_ms) >= it.min(pause_max))
    }

    fn rehearse(&mut self) -> Result<()> {
        let Writer { settings, data_keys, source, .. } = self.writer;
        // This process cannot decrypt the files of earlier writers.
        if !data_keys.is_empty() && !self.has_own_snapshot {
            self.take_snapshot()?;
        }
        let archive = self.open_archive()?;
        let result = source.rehearse(&|position| {
            self.wait_until_archived(position)?;
            let timeline = Timeline::list(&archive.bucket, &self.session.timeline)?;
            let state = archive.fetch(
                &timeline,
                Target::Exact(position.index, position.revision),
                &|_, _| (),
            )?;
            state.notes.first().cloned().map_or(Ok(state), |note| Err(ArchiveError::Invalid(note)))
        });
        match &result {
            Ok(()) => {
                tracing::info!(archive = %settings.url, "a rehearsal has restored the live state")
            }
            Err(_) if self.current_session().is_none() => return Ok(()),
            Err(error) => {
                tracing::error!(archive = %settings.url, %error, "a rehearsal has failed")
            }
        }
        self.must_replace_snapshot =
            !matches!(result, Ok(()) | Err(ArchiveError::Unavailable(_) | ArchiveError::Io(_)));
        self.checked_all = None;
        self.writer.update_head(&self.session, |head| {
            (head.rehearsed_ms, head.rehearsal_failed) = (now_ms(), result.is_err());
        });
        Ok(())
    }
}

/// Returns the distance from now, so that a time from a wrong clock postpones nothing for long.
fn age(time_ms: i64) -> Duration {
    Duration::from_millis(now_ms().abs_diff(time_ms))
}
