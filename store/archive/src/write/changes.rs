//! Uploads the buffer to a folder of this writer.
//!
//! Invariants: no other writer adds to the folder, and the name of a file determines its changes. A
//! request that fails, is repeated or arrives late therefore does no harm. A batch is deleted only
//! after its merged file has been read back.

use std::sync::Arc;
use std::time::Duration;

use proto::archive::TimelineHead;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::ClusterKeys;
use super::follow::Follower;
use super::resume::{Resumption, start_after};
use super::shared::{Session, Shared};
use super::upkeep::interrupted;
use crate::error::{ArchiveError, Result};
use crate::format::{self, BATCHES, CHANGES, Entries, FolderName, HEAD, KEYS};

/// The uncompressed size at which a file is complete.
const FILE_BYTES: usize = 4 << 20;
/// The number of batches that are merged into one file.
const MERGED_BATCHES: usize = 300;
/// The number of complete files at which a folder is closed, so that one request lists it.
const FOLDER_FILES: usize = 500;
/// How long a member that no longer leads, or that stops, tries to upload its last changes.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between the heads of a local archive while new files show its progress. No other
/// member reads that head, and writing it wears the disk as much as a file of changes.
const BUSY_HEAD_INTERVAL: Duration = Duration::from_secs(120);

pub(super) struct Uploader {
    shared: Arc<Shared>,
    random: StdRng,
    role: Role,
    folder: OpenFolder,
    /// The session that has ended because the buffer lost its next changes.
    previous: Option<Session>,
}

enum Role {
    Following(Follower),
    Writing,
    /// The member still uploads the entries up to an index, because it may have been the last one
    /// with a quorum.
    Finishing {
        index: u64,
        since: Duration,
    },
}

/// The state of the session's current folder.
#[derive(Default)]
struct OpenFolder {
    /// The time and the content of the last upload of the head.
    saved_head: Option<(Duration, TimelineHead)>,
    /// The time of the last upload of changes.
    uploaded_at: Option<Duration>,
    keys: Option<ClusterKeys>,
    files: usize,
    /// The batches since the last merge, including those whose upload may have failed.
    batch_paths: Vec<String>,
    batches: Option<Entries>,
    has_failed_merge: bool,
}

impl Uploader {
    pub(super) fn new(shared: Arc<Shared>, seed: u64) -> Self {
        let (random, role) = (StdRng::seed_from_u64(seed), Role::Following(Follower::default()));
        Self { shared, random, role, folder: OpenFolder::default(), previous: None }
    }

    /// Returns whether the member has no more changes to upload.
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.role, Role::Following(_))
    }

    pub(super) fn step(&mut self) -> Result<()> {
        let (shared, now) = (Arc::clone(&self.shared), self.shared.now());
        if shared.is_writer() && !shared.is_stopping() {
            self.role = Role::Writing;
        } else if matches!(self.role, Role::Writing) {
            self.role = Role::Finishing { index: shared.buffer.end().index, since: now };
        }
        match &mut self.role {
            Role::Following(_) if shared.is_stopping() => Ok(()),
            Role::Following(follower) => follower.step(&shared),
            Role::Writing => self.upload(None).and_then(|()| self.save_head(false)),
            &mut Role::Finishing { index, since } => {
                let result = self.upload(Some(index)).and_then(|()| self.save_head(true));
                if result.is_ok() {
                    self.merge_batches();
                }
                if result.is_ok() || now.saturating_sub(since) > FINISH_TIMEOUT {
                    (self.role, self.previous) = (Role::Following(Follower::default()), None);
                    shared.end_session();
                    shared.state.lock().unrestorable_since = None;
                }
                result
            }
        }
    }

    /// Uploads the whole buffer at once. Fails if the member is not the writer.
    pub(super) fn flush(&mut self) -> Result<()> {
        match self.role {
            Role::Writing => self.upload(Some(self.shared.buffer.end().index)),
            _ => Err(interrupted()),
        }
    }

    /// Uploads the entries up to an index, or else those that have waited long enough.
    fn upload(&mut self, until: Option<u64>) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let (buffer, last_index) = (&shared.buffer, until.unwrap_or(shared.buffer.end().index));
        while let Some(session) = self.open_session()? {
            let ((age, bytes), start) = (buffer.backlog(), session.head.end.unwrap_or_default());
            if buffer.start().index > start.index || buffer.end().index < start.index {
                self.abandon_session(start.revision);
                continue;
            }
            if self.folder.saved_head.is_none() {
                self.save_head(true)?;
            }
            // The rest of the interval is left for the upload itself.
            let is_due = age >= shared.settings.upload_interval * 4 / 5
                || bytes >= FILE_BYTES.min(buffer.bytes_max() / 4);
            if start.index >= last_index || !(is_due || until.is_some()) {
                break;
            }
            match buffer.read_after(start, FILE_BYTES) {
                Some(entries) => self.upload_entries(entries)?,
                None => self.abandon_session(start.revision),
            }
        }
        Ok(())
    }

    fn open_session(&mut self) -> Result<Option<Session>> {
        let shared = &*self.shared;
        if let Some(session) = shared.session() {
            return Ok(Some(session));
        }
        let since = shared.now().saturating_sub(shared.buffer.backlog().0);
        shared.state.lock().unrestorable_since.get_or_insert(since);
        let (previous, random) = (self.previous.as_ref(), self.random.random());
        let is_finishing = !matches!(self.role, Role::Writing);
        let session = Resumption { shared, previous, is_finishing, random }.begin_session()?;
        let mut state = shared.state.lock();
        let has_snapshot = session.as_ref().is_some_and(|it| it.head.snapshot.is_some());
        state.unrestorable_since.take_if(|_| has_snapshot);
        state.session.clone_from(&session);
        (self.folder, self.previous) = Default::default();
        Ok(session)
    }

    fn abandon_session(&mut self, revision: i64) {
        let url = &self.shared.settings.url;
        tracing::warn!(archive = %url, revision, "the changes after this revision are no longer buffered");
        self.merge_batches();
        self.previous = self.shared.end_session();
    }

    fn upload_entries(&mut self, entries: Entries) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        // Merging a large batch would only double the traffic.
        let is_complete = entries.bytes() >= FILE_BYTES / 4;
        if is_complete {
            self.merge_batches();
        }
        // Order: a key is in the archive before the values that it encrypts.
        let Some(session) = self.prepare_folder()? else { return Ok(()) };
        let folder = session.folder.join(if is_complete { CHANGES } else { BATCHES });
        let (path, file) = entries.encode(&folder, &shared.data_keys)?;
        if !is_complete && self.folder.batch_paths.len() < 2 * MERGED_BATCHES {
            self.folder.batch_paths.push(path.clone());
        }
        let (end, stored) = (entries.end(), file.len() as u64);
        shared.storage()?.put(&path, file)?;
        shared.update_head(&session.id, |head| (head.end, head.confirmed_ms) = (Some(end), 0));
        shared.buffer.release(end);
        self.folder.uploaded_at = Some(shared.now());
        let mut state = shared.state.lock();
        state.written.plain += entries.changes.len() as u64;
        state.written.stored += stored;
        drop(state);
        if is_complete {
            self.folder.files += 1;
            return Ok(());
        }
        let start = entries.start;
        let batches = self.folder.batches.get_or_insert(Entries { start, ..Entries::default() });
        batches.ends.extend(entries.ends);
        batches.changes.extend(entries.changes);
        if batches.bytes() >= FILE_BYTES || self.folder.batch_paths.len() >= MERGED_BATCHES {
            self.merge_batches();
        }
        Ok(())
    }

    /// Replaces the batches with one file. If that fails, they stay, and the folder is closed.
    fn merge_batches(&mut self) {
        let shared = &*self.shared;
        let (Some(session), Some(batches)) = (shared.session(), self.folder.batches.take()) else {
            return;
        };
        let paths = std::mem::take(&mut self.folder.batch_paths);
        let merged = write_verified(shared, &session.folder, &batches);
        self.folder.files += 1;
        self.folder.has_failed_merge |= merged.is_err();
        let deleted = merged.and_then(|()| {
            shared.update_head(&session.id, |head| head.merged_index = batches.end().index);
            shared.storage()?.delete(paths)
        });
        if let Err(error) = deleted {
            let url = &shared.settings.url;
            tracing::info!(archive = %url, %error, "small files stay in the archive");
        }
    }

    /// Returns the session with a folder that has a head and the current keys, and is not closed.
    fn prepare_folder(&mut self) -> Result<Option<Session>> {
        let shared = Arc::clone(&self.shared);
        let keys = shared.source.cluster_keys()?;
        let OpenFolder { keys: saved_keys, files, has_failed_merge, .. } = &self.folder;
        let has_other_keys = saved_keys.is_some() && *saved_keys != keys;
        let has_lost_keys = std::mem::take(&mut shared.state.lock().has_lost_keys)
            && self.folder.saved_head.is_some();
        if has_other_keys || has_lost_keys || *has_failed_merge || *files >= FOLDER_FILES {
            self.open_next_folder();
        }
        let Some(session) = shared.session() else { return Ok(None) };
        if self.folder.saved_head.is_none() {
            // The keys are noted first, because a failed request can still write them.
            self.folder.keys.clone_from(&keys);
            if let Some(ClusterKeys { owner, content }) = keys {
                let public_keys = &shared.settings.public_keys;
                shared.update_head(&session.id, |head| head.owner = owner);
                if !public_keys.is_empty() {
                    let path = session.folder.join(KEYS);
                    shared.storage()?.put(&path, public_keys.seal_bytes(&content)?)?;
                }
            }
            self.put_head()?;
        }
        Ok(shared.session())
    }

    fn open_next_folder(&mut self) {
        self.merge_batches();
        let is_written = self.folder.saved_head.is_some();
        let (now, mut state) = (self.shared.now(), self.shared.state.lock());
        if let Some(session) = &mut state.session {
            let (old, uptime_ms) = (session.folder.clone(), session.uptime_ms(now));
            session.folder = FolderName::new(old.timeline(), old.number + 1, self.random.random());
            if is_written {
                session.head =
                    start_after(&old, TimelineHead { uptime_ms, ..session.head.clone() });
                session.counted = now;
            }
        }
        self.folder = OpenFolder::default();
    }

    /// Saves the head if that is forced, if its interval has passed, or if it has news.
    fn save_head(&mut self, is_forced: bool) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let Some(Session { id, head, .. }) = shared.session() else { return Ok(()) };
        let events =
            |it: &TimelineHead| (it.snapshot, it.rehearsed_ms, it.damaged_files, it.pruned_index);
        // A node renews its Lease slightly less often than the head is due.
        let is_busy = |at| shared.now().saturating_sub(at) < shared.head_interval() * 3 / 2;
        let interval =
            match shared.settings.is_local && self.folder.uploaded_at.is_some_and(is_busy) {
                true => BUSY_HEAD_INTERVAL,
                false => shared.head_interval(),
            };
        let is_recent = self.folder.saved_head.as_ref().is_some_and(|(at, saved)| {
            shared.now().saturating_sub(*at) < interval
                && events(saved) == events(&head)
                && saved.predecessors == head.predecessors
        });
        if is_recent && !is_forced {
            return Ok(());
        }
        let time_ms = shared.buffer.clock().now_ms();
        let is_idle = || head.end.is_some_and(|end| end.index == shared.buffer.end().index);
        if !is_forced && is_idle() && shared.source.confirm_current().is_ok() && is_idle() {
            shared.update_head(&id, |head| head.confirmed_ms = time_ms);
        }
        let is_new = self.folder.saved_head.is_none();
        self.prepare_folder()?;
        if is_new { Ok(()) } else { self.put_head() }
    }

    fn put_head(&mut self) -> Result<()> {
        let (now, Some(session)) = (self.shared.now(), self.shared.session()) else {
            return Ok(());
        };
        let head = TimelineHead { uptime_ms: session.uptime_ms(now), ..session.head };
        self.shared.storage()?.put(&session.folder.join(HEAD), format::encode_record(&head))?;
        self.folder.saved_head = Some((now, head));
        Ok(())
    }
}

/// Writes a complete file of changes, and compares it with the bucket's copy.
fn write_verified(shared: &Shared, folder: &FolderName, entries: &Entries) -> Result<()> {
    let (path, file) = entries.encode(&folder.join(CHANGES), &shared.data_keys)?;
    let storage = shared.storage()?;
    storage.put(&path, file.clone())?;
    if storage.get(&path)? != file {
        storage.delete(vec![path.clone()])?;
        return Err(ArchiveError::damaged(&path, "was altered by the bucket"));
    }
    Ok(())
}
