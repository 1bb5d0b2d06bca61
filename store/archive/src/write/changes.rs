//! Uploads the buffer to a timeline.
//!
//! Invariants: a writer continues a timeline only if its end is in the member's own history. A file
//! is named after the end of its predecessor and is created only if it does not exist, so of two
//! writers only one extends the timeline.

use std::time::{Duration, Instant};

use proto::archive::{Position, TimelineHead};

use super::{ClusterKeys, Session, Writer};
use crate::error::{ArchiveError, Result};
use crate::format::{self, CHANGES, HEAD, KEYS};
use crate::read::chain::MERGED_FILES_MAX;
use crate::read::timeline::{Timeline, ignore_damage};
use crate::time::now_ms;

/// How long a change waits for others to share its file.
const UPLOAD_DELAY: Duration = Duration::from_millis(800);
/// The uncompressed size at which a file is complete.
const FILE_BYTES: usize = 4 << 20;
/// The interval at which the writer updates the head, and at which followers read it.
const HEAD_INTERVAL: Duration = Duration::from_secs(10);
/// How often in a row a follower may find the heads unchanged.
const STALE_READS_MAX: u32 = 2;
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) fn run(writer: &Writer) {
    let mut uploader = Uploader {
        writer,
        run: FileRun::default(),
        saved_head: None,
        saved_keys: None,
        followed: FollowedHeads::default(),
    };
    writer.repeat(0, RETRY_PAUSE_MAX, || uploader.step());
    if let Err(error) = uploader.upload_due().and_then(|()| uploader.save_head()) {
        tracing::warn!(archive = %writer.settings.url, %error, "cannot archive the last changes");
    }
}

struct Uploader<'a> {
    writer: &'a Writer,
    run: FileRun,
    saved_head: Option<(Instant, TimelineHead)>,
    saved_keys: Option<ClusterKeys>,
    followed: FollowedHeads,
}

/// The heads that this member last read as a follower.
#[derive(Default)]
struct FollowedHeads {
    heads: Vec<TimelineHead>,
    read: Option<Instant>,
    stale_reads: u32,
    has_other_keys: bool,
}

/// The latest small files, which will be merged.
#[derive(Default)]
struct FileRun {
    starts: Vec<Position>,
    changes: Vec<u8>,
}

impl Uploader<'_> {
    fn step(&mut self) -> Result<()> {
        if !self.writer.must_write() {
            return self.follow();
        }
        if self.writer.session().is_none() {
            self.followed = FollowedHeads::default();
            let since = Instant::now() - self.writer.buffer.backlog().0;
            self.writer.state.lock().unrestorable_since.get_or_insert(since);
            self.begin_session()?;
        }
        self.upload_due()?;
        self.save_head()
    }

    fn follow(&mut self) -> Result<()> {
        // A leader that steps down in order to stop may be the last member with a quorum.
        let flushed = self.upload_due().and_then(|()| self.save_head());
        let mut state = self.writer.state.lock();
        (state.session, state.unrestorable_since) = (None, None);
        drop(state);
        if self.followed.read.is_none_or(|at| at.elapsed() >= HEAD_INTERVAL) {
            self.read_heads()?;
        }
        if self.followed.stale_reads > STALE_READS_MAX {
            let text = "the leader's uploads do not arrive here: check its log, and that \
                --backup-url names the same bucket or shared folder on all members";
            return Err(ArchiveError::Unavailable(text.to_owned()));
        }
        if self.followed.has_other_keys {
            let text = "the leader has another --backup-public-key than this member";
            return Err(ArchiveError::Invalid(text.to_owned()));
        }
        flushed
    }

    /// Drops the entries that the leader has archived, and notices if it archives nothing here.
    fn read_heads(&mut self) -> Result<()> {
        let (bucket, mut heads) = (self.writer.bucket()?, Vec::new());
        let (own_keys, mut has_other_keys) = (self.writer.settings.public_keys.checksum(), false);
        for name in Timeline::list_names(bucket)?.iter().rev() {
            let Some(head) = ignore_damage(Timeline::read_head(bucket, name))? else { continue };
            let is_own = head.end.is_some_and(|end| self.writer.buffer.release(end));
            has_other_keys = is_own && head.snapshot.is_some() && head.snapshot_keys != own_keys;
            heads.push(head);
            if is_own {
                break;
            }
        }
        let stale_reads = self.followed.stale_reads + 1;
        // No member writes while there is no leader.
        let is_stale = heads == self.followed.heads
            && (stale_reads <= STALE_READS_MAX || self.writer.source.catch_up().is_ok());
        let stale_reads = if is_stale { stale_reads } else { 0 };
        self.followed =
            FollowedHeads { heads, read: Some(Instant::now()), stale_reads, has_other_keys };
        Ok(())
    }

    fn begin_session(&mut self) -> Result<()> {
        let Writer { buffer, source, settings, .. } = self.writer;
        let all = Timeline::list_all(self.writer.bucket()?)?;
        // Order: a timeline of this cluster that was listed before is not ahead of the buffer now.
        source.catch_up()?;
        let (cluster_id, end) = (source.cluster_id()?, buffer.end());
        let mut by_index = Vec::from_iter(&all);
        by_index.sort_by_key(|timeline| timeline.end.index);
        // If the last file is damaged, its name is taken and its end is unknown.
        let continued = by_index.iter().copied().rfind(|it| {
            it.changes.last().is_none_or(|last| last.position.index < it.end.index)
                && buffer.release(it.end)
        });
        let own = continued.or(by_index.into_iter().rfind(|it| it.leads_to(cluster_id, end)));
        let has_snapshot = |it: &&Timeline| it.start().is_some();
        self.check_encryption(own.filter(has_snapshot).or(all.iter().rfind(has_snapshot)))?;
        let (timeline, mut head) = match continued {
            Some(timeline) => (timeline.name.clone(), timeline.current_head()),
            None => {
                let timeline = format::new_timeline_name();
                tracing::info!(archive = %settings.url, timeline, "beginning a new timeline");
                let (began_ms, first_revision, end) = (now_ms(), end.revision, Some(end));
                (timeline, TimelineHead { end, began_ms, first_revision, ..Default::default() })
            }
        };
        (head.cluster_id, head.origin_ms) =
            (cluster_id, own.map_or(head.began_ms, Timeline::origin_ms));
        let (began, mut state) = (Instant::now(), self.writer.state.lock());
        state.unrestorable_since.take_if(|_| head.snapshot.is_some());
        buffer.release(head.end.unwrap_or_default());
        state.session = Some(Session { began, timeline, head });
        (self.run, self.saved_head, self.saved_keys) = Default::default();
        drop(state);
        self.save_head()
    }

    /// Keeps a member without a public key from following an encrypted timeline with plain files.
    fn check_encryption(&self, previous: Option<&Timeline>) -> Result<()> {
        let (settings, bucket) = (&self.writer.settings, self.writer.bucket()?);
        if let Some(previous) = previous
            && !settings.is_local
            && settings.public_keys.is_empty()
            && previous.is_encrypted(bucket)?
        {
            let text =
                "the archive is encrypted: give --backup-public-key, or another --backup-url";
            return Err(ArchiveError::Invalid(text.to_owned()));
        }
        Ok(())
    }

    fn is_finishing(&self) -> bool {
        self.writer.is_stopping() || !self.writer.must_write()
    }

    fn upload_due(&mut self) -> Result<()> {
        let (buffer, last_index) = (&self.writer.buffer, self.writer.buffer.end().index);
        while let Some(session) = self.writer.session() {
            let ((age, bytes), start) = (buffer.backlog(), session.head.end.unwrap_or_default());
            let is_large = bytes >= FILE_BYTES.min(buffer.bytes_max() / 4);
            let may_wait = bytes > 0 && age < UPLOAD_DELAY && !is_large && !self.is_finishing();
            if start.index >= last_index || may_wait {
                break;
            }
            if !self.upload_after(&session, start)? {
                self.writer.state.lock().session = None;
            }
        }
        Ok(())
    }

    /// Uploads one file. Returns false if the session cannot continue.
    fn upload_after(&mut self, session: &Session, start: Position) -> Result<bool> {
        let Writer { buffer, data_keys, settings, .. } = self.writer;
        let Some((end, changes)) = buffer.read_after(start, FILE_BYTES) else {
            let (url, revision) = (&settings.url, start.revision);
            tracing::warn!(archive = %url, revision, "the changes after this revision are no longer buffered");
            return Ok(false);
        };
        // Order: a key is in the archive before the values that it encrypts.
        self.save_keys(session)?;
        if self.run.starts.len() == MERGED_FILES_MAX
            || self.run.changes.len() + changes.len() > FILE_BYTES
        {
            self.merge_run(session, start)?;
        }
        let file = format::encode_changes([start, end], &changes, data_keys)?;
        let (path, stored) = (format::file_path(&session.timeline, CHANGES, start), file.len());
        if !self.writer.bucket()?.create(&path, file)? {
            return Ok(false);
        }
        self.writer.update_head(session, |head| head.end = Some(end));
        buffer.release(end);
        self.run.starts.push(start);
        self.run.changes.extend(&changes);
        let written = &mut self.writer.state.lock().written_bytes;
        *written = (written.0 + changes.len() as u64, written.1 + stored as u64);
        Ok(true)
    }

    /// Replaces the first file of the run with a file that has all its changes.
    fn merge_run(&mut self, session: &Session, end: Position) -> Result<()> {
        let FileRun { starts, changes } = std::mem::take(&mut self.run);
        // Merging a few large files would only double the traffic.
        let Some((first, others)) = starts.split_first().filter(|it| it.1.len() > 3) else {
            return Ok(());
        };
        let path = |start: &Position| format::file_path(&session.timeline, CHANGES, *start);
        let file = format::encode_changes([*first, end], &changes, &self.writer.data_keys)?;
        self.writer.bucket()?.put(&path(first), file)?;
        self.writer.state.lock().obsolete.extend(others.iter().map(path));
        Ok(())
    }

    fn save_keys(&mut self, session: &Session) -> Result<()> {
        let keys = self.writer.source.cluster_keys()?;
        let Some(keys) = keys.filter(|it| self.saved_keys.as_ref() != Some(it)) else {
            return Ok(());
        };
        let public_keys = &self.writer.settings.public_keys;
        if !public_keys.is_empty() {
            let sealed = public_keys.seal_bytes(&keys.content)?;
            self.writer.bucket()?.put(&format!("{}/{KEYS}", session.timeline), sealed)?;
        }
        self.writer.update_head(session, |head| head.owner.clone_from(&keys.owner));
        self.saved_keys = Some(keys);
        Ok(())
    }

    fn save_head(&mut self) -> Result<()> {
        let Some(session) = self.writer.session() else { return Ok(()) };
        let events = |head: &TimelineHead| (head.snapshot, head.rehearsed_ms, head.damaged_files);
        match &self.saved_head {
            // Each event writes the keys again, in case their file was lost.
            Some((_, saved)) if events(saved) != events(&session.head) => self.saved_keys = None,
            Some((at, _)) if at.elapsed() < HEAD_INTERVAL && !self.is_finishing() => return Ok(()),
            _ => {}
        }
        self.save_keys(&session)?;
        let (time_ms, end) = (now_ms(), session.head.end.unwrap_or_default());
        let is_idle = || self.writer.buffer.end().index == end.index;
        if is_idle() && !self.is_finishing() && self.writer.source.catch_up().is_ok() && is_idle() {
            self.writer.update_head(&session, |head| head.confirmed_ms = time_ms);
        }
        let (bucket, path) = (self.writer.bucket()?, format!("{}/{HEAD}", session.timeline));
        let next = format::file_path(&session.timeline, CHANGES, end);
        // An idle writer has no other occasion to notice that another writer has continued.
        if ignore_damage(bucket.get(&next))?.is_some() {
            self.writer.state.lock().session = None;
        }
        let Some(Session { head, .. }) = self.writer.session() else { return Ok(()) };
        bucket.put(&path, format::encode_record(&head))?;
        if self.saved_head.is_none() && bucket.create(&path, format::encode_record(&head))? {
            let text = "the server ignores If-None-Match, so two clusters could write one timeline";
            return Err(ArchiveError::Invalid(text.to_owned()));
        }
        self.saved_head = Some((Instant::now(), head));
        Ok(())
    }
}
