//! Surveys and prunes the archive, takes snapshots, and rehearses restores.
//!
//! Only a survey lists the archive. The other decisions use its result and the writer's counters.
//!
//! Invariant: a snapshot is written only after its timeline has all changes up to it.

use std::time::Duration;

use proto::archive::{Position, TimelineHead};

use super::buffer::ChangeBuffer;
use super::prune::{Pruner, Survey};
use super::resume::{HANDOVER, record_handover};
use super::shared::{Session, Shared, Task, WrittenBytes};
use crate::error::{ArchiveError, Result};
use crate::format::{FolderName, GUARD, HEAD, SnapshotChecksum, SnapshotFile, encode_record};
use crate::read::Archive;
use crate::read::assemble::list_timelines;
use crate::read::folder::Folder;
use crate::read::inspect::InspectionDepth;
use crate::read::target::Target;
use crate::read::timeline::Timeline;

/// The longest time between two surveys while the store changes.
const SURVEY_INTERVAL: Duration = Duration::from_secs(600);
/// The least uncompressed size of changes that causes a snapshot, which keeps restores short.
const CHANGES_BYTES_MIN: u64 = 256 << 20;
/// The longest wait for the first rehearsal of a timeline, and after a failed one.
const UNPROVEN_PAUSE: Duration = Duration::from_secs(3600);
/// The first wait after a failed pruning, or a rehearsal that had no result.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// A function that uploads the whole buffer.
type Flush<'a> = &'a dyn Fn() -> Result<()>;

/// The facts that the upkeep of one session has learned.
#[derive(Default)]
pub(super) struct Upkeep {
    session_id: FolderName,
    last_survey: Option<LastSurvey>,
    /// The uncompressed bytes that were written before the newest snapshot, or before the session.
    plain_bytes_before: u64,
    pruner: Pruner,
    /// The wait after a failed pruning. It doubles, because a bucket can forbid deletions for good.
    pruning_pause: Option<Duration>,
    has_own_snapshot: bool,
    /// Whether a rehearsal has shown that the newest chain does not restore the live state.
    must_replace_snapshot: bool,
    /// The time of the last rehearsal if it had no result, and the wait after it.
    rehearsal_retry: Option<(Duration, Duration)>,
    /// Whether this session has made release 0.3.0 reject the archive.
    has_written_guard: bool,
    /// Whether this session is among the first of a restored `engram cluster`.
    awaits_handover: bool,
    /// Whether this session is the first of its store, so that its uptime omits no downtime.
    is_first_session: bool,
}

struct LastSurvey {
    time: Duration,
    /// The end of the buffer and the counters at that time.
    index: u64,
    written: WrittenBytes,
    /// The snapshot from which the latest state can be restored, and the size of its changes.
    newest: Option<(SnapshotFile, u64)>,
}

impl Upkeep {
    pub(super) fn step(&mut self, shared: &Shared, flush: Flush<'_>) -> Result<()> {
        let Some(Session { id, head, .. }) = find_session(shared) else { return Ok(()) };
        if id != self.session_id {
            let is_new_store = Duration::from_millis(head.uptime_ms) < HANDOVER
                && head.predecessors.iter().any(|it| !it.is_same_store);
            let plain_bytes_before = shared.state.lock().written.plain;
            *self = Self {
                session_id: id,
                plain_bytes_before,
                awaits_handover: is_new_store,
                is_first_session: head.parent.is_empty()
                    && !head.predecessors.iter().any(|it| it.is_same_store),
                ..Self::default()
            };
        }
        let result = UpkeepStep { upkeep: self, shared, flush }.run();
        match result {
            Err(_) if find_session(shared).is_none_or(|it| it.id != self.session_id) => Ok(()),
            result => result,
        }
    }
}

/// Returns the session, unless it only finishes its uploads.
fn find_session(shared: &Shared) -> Option<Session> {
    shared.session().filter(|_| shared.is_writer() && !shared.is_stopping())
}

/// Returns whether a timeline passes through the session's folder and goes on without this store.
/// A wiped store repeats the first entries of its predecessor, and a disk that was set back has an
/// earlier state.
fn is_ahead(timeline: &Timeline, session: &Session, buffer: &ChangeBuffer) -> bool {
    let is_passed = |it: &Folder| it.name == session.folder && it.end.index < timeline.end.index;
    timeline.list_folders().any(is_passed)
        && (timeline.head.origin_ms != session.head.origin_ms || !buffer.contains(timeline.end))
}

pub(super) fn interrupted() -> ArchiveError {
    ArchiveError::Unavailable("the upload of changes was interrupted".to_owned())
}

struct UpkeepStep<'a> {
    upkeep: &'a mut Upkeep,
    shared: &'a Shared,
    flush: Flush<'a>,
}

impl UpkeepStep<'_> {
    fn run(&mut self) -> Result<()> {
        self.finish_handover()?;
        // Order: pruning makes space for a snapshot, but a bucket that forbids it still gets one.
        if self.is_survey_due() {
            self.survey()?;
        }
        if self.is_snapshot_due()? {
            self.take_snapshot()?;
            self.survey()?;
            // The error makes the writer pause, in case the bucket alters every upload.
            if self.upkeep.last_survey.as_ref().is_some_and(|it| it.newest.is_none()) {
                return Err(ArchiveError::Unavailable("a new snapshot was altered".to_owned()));
            }
        }
        if self.is_rehearsal_due()? {
            let (shared, now) = (self.shared, self.shared.now());
            let pause = self.upkeep.rehearsal_retry.map_or(RETRY_PAUSE, |it| it.1 * 2);
            let has_result = shared.run(Task::Rehearsal, || self.rehearse());
            self.upkeep.rehearsal_retry = (!has_result).then_some((now, pause.min(UNPROVEN_PAUSE)));
        }
        Ok(())
    }

    fn session(&self) -> Result<Session> {
        find_session(self.shared)
            .filter(|it| it.id == self.upkeep.session_id)
            .ok_or_else(interrupted)
    }

    /// Returns the time since an uptime.
    fn measure_since(&self, session: &Session, uptime_ms: u64) -> Duration {
        Duration::from_millis(session.uptime_ms(self.shared.now()).saturating_sub(uptime_ms))
    }

    fn finish_handover(&mut self) -> Result<()> {
        let session = self.session()?;
        if self.upkeep.awaits_handover && self.measure_since(&session, 0) >= HANDOVER {
            if !session.head.owner.is_empty() {
                let all = list_timelines(self.shared.storage()?, None)?;
                let uptime_ms = session.uptime_ms(self.shared.now());
                // Either side's uptime can show that the overlap was short. That of the former
                // servers also counts the time for which their head was stale.
                let limit = HANDOVER + self.shared.head_interval();
                let is_prompt =
                    self.upkeep.is_first_session && Duration::from_millis(uptime_ms) <= limit;
                let overlap_max = if is_prompt { Duration::MAX } else { limit };
                self.shared.update_head(&session.id, |head| {
                    record_handover(head, &all, uptime_ms, overlap_max);
                });
            }
            self.upkeep.awaits_handover = false;
        }
        Ok(())
    }

    fn is_survey_due(&self) -> bool {
        let (Some(last), settings) = (&self.upkeep.last_survey, &self.shared.settings) else {
            return true;
        };
        let (idle, elapsed) = (
            settings.snapshot_interval.min(settings.retention),
            self.shared.now().saturating_sub(last.time),
        );
        let has_changed = self.shared.buffer.end().index != last.index;
        let growth = self.shared.state.lock().written.stored - last.written.stored;
        let has_grown = settings.bytes_max.is_some_and(|max| growth > max / 16);
        let interval = match self.upkeep.pruning_pause {
            Some(pause) => pause,
            None if has_grown => Duration::ZERO,
            None if has_changed => SURVEY_INTERVAL.min(idle / 4),
            None => idle,
        };
        elapsed >= interval.min(idle)
    }

    /// Lists the archive with the head that this writer has in memory, which a full volume may
    /// lack.
    fn list(&self, archive: &Archive) -> Result<(Session, Vec<Timeline>, usize)> {
        let session = self.session()?;
        let (head, merged_index) = (Some(session.head.clone()), session.head.merged_index);
        let own = Folder::list(&archive.storage, &session.folder, head, merged_index)?;
        let all = list_timelines(&archive.storage, Some(&own))?;
        // A copy of the store may have pruned the snapshot that this folder continues.
        let find_leftover = || {
            let has_own = |it: &Timeline| it.leftovers.iter().any(|it| it.name == session.folder);
            all.iter().position(has_own).filter(|_| self.shared.source.confirm_current().is_ok())
        };
        let at = all.iter().position(|it| it.has_folder(&session.folder));
        let at = at.or_else(find_leftover).ok_or_else(|| {
            ArchiveError::Unavailable("another writer is ahead of this member".to_owned())
        })?;
        Ok((session, all, at))
    }

    fn survey(&mut self) -> Result<()> {
        let (shared, archive) = (self.shared, self.shared.open_archive()?);
        // The uploader reports its own errors.
        drop((self.flush)());
        let (time, index, written) =
            (shared.now(), shared.buffer.end().index, shared.state.lock().written);
        let (session, all, at) = self.list(&archive)?;
        let (own, uptime_ms) = (&all[at], session.uptime_ms(time));
        if is_ahead(own, &session, &shared.buffer) || !own.has_folder(&session.folder) {
            // The store may leave that history with its next entry. It must neither rely on the
            // snapshots of that history nor prune it.
            let mut listed = own.list_folders().flat_map(|it| &it.snapshots);
            let newest = listed.find(|it| it.path == session.head.snapshot_path);
            let newest = newest.filter(|it| it.check_size().is_ok()).map(|it| (it.clone(), 0));
            let since = &mut shared.state.lock().unrestorable_since;
            *since = newest.is_none().then(|| since.unwrap_or(time));
            self.upkeep.last_survey = Some(LastSurvey { time, index, written, newest });
            return Ok(());
        }
        let survey =
            Survey { archive: &archive, all: &all, own, folder: &session.folder, uptime_ms };
        let (damaged_files, restorable_from) = self.find_damage(&survey)?;
        self.prune(&survey, &session);
        self.write_guard(&all);
        let pruner = &self.upkeep.pruner;
        let newest = own.snapshots.iter().rfind(|it| pruner.is_usable(it));
        let later = |index: u64| own.changes.files().iter().filter(move |it| it.end.index > index);
        // Release 0.3.0 archives no limits and quotas, and prunes its files without regard to
        // these.
        let newest = newest.filter(|it| {
            let index = it.position.index;
            it.uptime_ms.is_some()
                && restorable_from.is_some_and(|from| from <= index)
                && !later(index).any(|it| it.is_format_1())
        });
        let newest =
            newest.map(|it| (it.clone(), later(it.position.index).map(|it| it.bytes).sum()));
        let damaged_files = damaged_files.max(pruner.altered.len()) as u32;
        shared.update_head(&session.id, |head| head.damaged_files = damaged_files);
        let mut state = shared.state.lock();
        match restorable_from {
            Some(_) => state.unrestorable_since = None,
            None => _ = state.unrestorable_since.get_or_insert(time),
        }
        state.has_lost_keys |= !shared.settings.public_keys.is_empty()
            && own.expects_keys()
            && own.last_folder().name == session.folder
            && !own.last_folder().has_keys;
        state.archive_bytes = pruner.bytes;
        state.oldest_ms = pruner.oldest.as_ref().map(|it| it.position.time_ms);
        drop(state);
        self.upkeep.last_survey = Some(LastSurvey { time, index, written, newest });
        Ok(())
    }

    /// Returns the number of damaged files, and the index from which the end can be restored.
    fn find_damage(&mut self, survey: &Survey<'_>) -> Result<(usize, Option<u64>)> {
        let (mut damage, mut restorable_from) = (Vec::new(), None);
        for timeline in survey.all.iter().filter(|it| it.head.owner == survey.own.head.owner) {
            let found = survey.archive.inspect_to(timeline, InspectionDepth::Names)?;
            if timeline.name == survey.own.name {
                let last = found.ranges.last().filter(|it| it.last.index >= timeline.end.index);
                restorable_from = last.map(|it| it.first.index);
            }
            damage.extend(found.damage);
        }
        self.upkeep.pruner.check_altered(survey)?;
        if let Some(error) =
            damage.last().filter(|_| survey.own.head.damaged_files as usize != damage.len())
        {
            tracing::error!(archive = %self.shared.settings.url, %error, "the archive is damaged");
        }
        Ok((damage.len(), restorable_from))
    }

    /// Makes release 0.3.0 reject the archive once no member runs it. It would otherwise restore
    /// its own files as the latest state. The next survey repeats a failed attempt.
    fn write_guard(&mut self, all: &[Timeline]) {
        let has_format_1 =
            all.iter().flat_map(|it| it.list_folders()).any(|it| it.name.is_format_1());
        if has_format_1 && !self.upkeep.has_written_guard && self.shared.source.is_upgraded() {
            let (path, head) = (format!("{GUARD}/{HEAD}"), encode_record(&TimelineHead::default()));
            let written = self.shared.storage().and_then(|storage| storage.put(&path, head));
            self.upkeep.has_written_guard = written.is_ok();
        }
    }

    fn prune(&mut self, survey: &Survey<'_>, session: &Session) {
        let (settings, pruner) = (&self.shared.settings, &mut self.upkeep.pruner);
        // Another limit clears the warning.
        let limit_mib = settings.bytes_max.and_then(|it| it.div_ceil(1 << 20).try_into().ok());
        let limit_mib = limit_mib.unwrap_or(u32::MAX);
        let was_shortened = session.head.shortened_under_mib == limit_mib;
        pruner.is_shortened = was_shortened;
        let has_pruned = self.shared.run(Task::Pruning, || pruner.prune(survey, settings));
        if pruner.is_shortened && !was_shortened {
            let text = "the size limit or another program has removed points within the retention";
            tracing::warn!(archive = %settings.url, "{text}");
        }
        self.shared.update_head(&session.id, |head| {
            head.shortened_under_mib = if pruner.is_shortened { limit_mib } else { 0 };
            head.pruned_index = head.pruned_index.max(pruner.pruned_index);
        });
        let pause = self.upkeep.pruning_pause.map_or(RETRY_PAUSE, |it| it.saturating_mul(2));
        self.upkeep.pruning_pause = (!has_pruned).then_some(pause);
    }

    fn is_snapshot_due(&self) -> Result<bool> {
        let (session, settings) = (self.session()?, &self.shared.settings);
        let last = self.upkeep.last_survey.as_ref().filter(|_| !self.upkeep.must_replace_snapshot);
        let Some(LastSurvey { newest: Some((newest, changes_bytes)), written: before, .. }) = last
        else {
            return Ok(true);
        };
        let (written, bytes) = (self.shared.state.lock().written, newest.bytes.unwrap_or(0));
        let stored = changes_bytes + (written.stored - before.stored);
        let plain = written.plain - self.upkeep.plain_bytes_before;
        let is_long = stored > bytes && plain.max(stored) > CHANGES_BYTES_MIN;
        let is_large = settings.bytes_max.is_some_and(|max| stored > max.max(bytes) / 4);
        let age = self.measure_since(&session, newest.uptime_ms.unwrap_or(0));
        let is_old = age >= settings.snapshot_interval.min(settings.retention);
        let has_changed = session.head.end.is_some_and(|end| end.index > newest.position.index);
        let has_other_keys = session.head.snapshot_keys != settings.public_keys.checksum();
        Ok(has_other_keys || has_changed && (is_long || is_large || is_old))
    }

    fn take_snapshot(&mut self) -> Result<()> {
        let (shared, plain_bytes) = (self.shared, self.shared.state.lock().written.plain);
        // The next attempt prunes first, in case the volume is full.
        self.upkeep.last_survey = None;
        // Order: a member that still leads after it has stored its head knows that the next leader
        // will see that head. So a timeline that a successor has missed gets no snapshot.
        if !shared.settings.is_local && self.session()?.head.snapshot.is_none() {
            (self.flush)()?;
            shared.source.catch_up()?;
        }
        shared.source.snapshot(&|position, write| {
            let (now, time_ms) = (shared.now(), shared.buffer.clock().now_ms());
            let (session, storage) = (self.upload_until(position)?, shared.storage()?);
            let (position, uptime_ms) = (Position { time_ms, ..position }, session.uptime_ms(now));
            let mut file = SnapshotFile::new(&session.folder.path, position, Some(uptime_ms));
            file.checksum = Some(storage.upload(&file.path, |output| {
                let checksum =
                    SnapshotChecksum::measure(output, |it| shared.data_keys.seal(it, write))?;
                // The next leader may have pruned the changes after this snapshot by now.
                self.session().map(|_| checksum)
            })?);
            storage.put(&file.checksum_path().expect("it has a checksum"), Vec::new())?;
            shared.update_head(&session.id, |head| {
                (head.snapshot, head.snapshot_path) = (Some(position), file.path.clone());
                head.snapshot_keys = shared.settings.public_keys.checksum();
            });
            tracing::info!(archive = %shared.settings.url, path = file.path, "archived a snapshot");
            Ok(())
        })?;
        self.upkeep.plain_bytes_before = plain_bytes;
        (self.upkeep.has_own_snapshot, self.upkeep.must_replace_snapshot) = (true, false);
        Ok(())
    }

    /// Uploads the changes up to a state that was just captured, and returns the session.
    fn upload_until(&self, position: Position) -> Result<Session> {
        // A state is visible shortly before its entry is in the buffer.
        if self.shared.buffer.end().index < position.index {
            self.shared.source.catch_up()?;
        }
        (self.flush)()?;
        let is_uploaded = |it: &Session| it.head.end.is_some_and(|end| end.index >= position.index);
        Some(self.session()?).filter(is_uploaded).ok_or_else(interrupted)
    }

    fn is_rehearsal_due(&self) -> Result<bool> {
        let (session, Some(interval)) = (self.session()?, self.shared.settings.rehearsal_interval)
        else {
            return Ok(false);
        };
        if let Some((at, pause)) = self.upkeep.rehearsal_retry {
            return Ok(self.shared.now().saturating_sub(at) >= pause.min(interval));
        }
        let is_unproven = session.head.rehearsal_failed || session.head.rehearsed_ms == 0;
        let pause = if is_unproven { interval.min(UNPROVEN_PAUSE) } else { interval };
        Ok(self.measure_since(&session, session.head.rehearsed_uptime_ms) >= pause)
    }

    /// Records whether the archive restores the live state.
    ///
    /// *Errors*: the bucket, the member or its disk failed, so that the rehearsal has no result.
    fn rehearse(&mut self) -> Result<()> {
        let (shared, archive) = (self.shared, self.shared.open_archive()?);
        // This process cannot decrypt the files of earlier writers.
        if !shared.data_keys.is_empty() && !self.upkeep.has_own_snapshot {
            self.take_snapshot()?;
        }
        let result = shared.source.rehearse(&|position| {
            self.upload_until(position)?;
            let ((_, all, at), target) =
                (self.list(&archive)?, Target::Exact(position.index, position.revision));
            let state = archive.fetch(&all[at], target, &|_, _| ())?;
            state.notes.first().cloned().map_or(Ok(state), |note| Err(ArchiveError::Invalid(note)))
        });
        let (session, url) = (self.session()?, &shared.settings.url);
        match &result {
            Ok(()) => tracing::info!(archive = %url, "a rehearsal has restored the live state"),
            Err(ArchiveError::Unavailable(_) | ArchiveError::Io(_)) => return result,
            Err(error) => tracing::error!(archive = %url, %error, "a rehearsal has failed"),
        }
        self.upkeep.must_replace_snapshot = result.is_err();
        let (time_ms, uptime_ms) =
            (shared.buffer.clock().now_ms(), session.uptime_ms(shared.now()));
        shared.update_head(&session.id, |head| {
            (head.rehearsed_ms, head.rehearsed_uptime_ms) = (time_ms, uptime_ms);
            head.rehearsal_failed = result.is_err();
        });
        Ok(())
    }
}
