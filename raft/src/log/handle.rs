//! The Raft log's interface for the rest of this crate: reads, and appends that share one sync
//! (group commit).
//!
//! Invariants: an appended entry is readable immediately; callbacks run in append order, after the
//! sync that covers them; votes and entries go through one queue, so they are never reordered. The
//! first disk error is final: every later call returns it, and nothing is synced again.
//!
//! Must not know: the consensus library.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::time::Instant;

use super::backlog::LogBacklog;
use super::entry::LogEntry;
use super::error::LogError;
use super::files::{LogFile, LogFiles};
use super::format::{LogOwner, NUMBER_MAX, new_salt, segment_name};
use super::recover::{TornTail, read_entry, recover, verify_up_to};
use super::state::{EntryLocation, LogPosition, LogState, RecordLocation};
use super::wake::Wake;
use super::writer::{EntryLocations, LogWriter, PendingRecord};

/// A callback that runs once, when its write has become durable or has failed for good.
pub type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The size limits of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogLimits {
    /// Length of a segment file in bytes.
    pub segment_bytes: u64,
    /// The maximum bytes of entries cached in memory. Older entries are read from the files.
    pub cached_bytes_max: usize,
    /// The number of unsynced bytes at which a leader stops accepting commands. Followers can
    /// commit without the leader's disk, so nothing else limits this backlog.
    pub unsynced_bytes_max: usize,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { segment_bytes: 16 << 20, cached_bytes_max: 16 << 20, unsynced_bytes_max: 64 << 20 }
    }
}

/// The facts about a member that its log needs when it is opened.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogStart {
    /// A random number that clients cannot know. A log without a salt derives one from it.
    pub seed: u64,
    /// The last entry that the member's state has durably applied.
    pub applied: Option<LogPosition>,
}

/// An open Raft log. Clones share the log.
pub struct Log<E> {
    shared: Arc<SharedLog<E>>,
}

impl<E> Clone for Log<E> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

struct SharedLog<E> {
    files: Arc<dyn LogFiles>,
    front: Mutex<Front<E>>,
    wake: Wake,
    /// The segment files open for reading, by number. An entry is removed when its segment is
    /// purged.
    readers: Mutex<HashMap<u64, Arc<dyn LogFile>>>,
    backlog: LogBacklog,
}

struct Front<E> {
    state: LogState<E>,
    queue: Vec<PendingRecord<E>>,
    /// When the oldest record in `queue` was queued.
    queued_since: Option<Instant>,
    /// When the oldest record that the driver has taken but not yet synced was queued.
    writing_since: Option<Instant>,
    /// Whether the commit position still has to be recorded.
    owes_commit: bool,
    done: Vec<SyncCallback>,
    failed: Option<String>,
    closing: bool,
    /// See [`Log::set_saving_space`].
    saves_space: bool,
}

/// The writing half of the log, owned by the thread or task that drives it.
pub struct Driver<E> {
    shared: Arc<SharedLog<E>>,
    writer: LogWriter,
    /// The callbacks of the records being written.
    in_flight: Vec<SyncCallback>,
}

impl<E: LogEntry> Log<E> {
    /// Recovers and opens the log; also returns the torn tail, if one was cut off.
    ///
    /// Nothing is written to disk until the driver is run.
    pub fn open(
        files: Arc<dyn LogFiles>,
        owner: LogOwner,
        limits: LogLimits,
        start: LogStart,
    ) -> Result<(Self, Driver<E>, Option<TornTail>), LogError> {
        let recovered = recover(&*files, Some(owner), limits.cached_bytes_max, &mut |_, _, _| ())?;
        recovered.check_first_index(&*files, start.applied)?;
        let missing = recovered.missing_entries();
        let salt = new_salt(start.seed);
        let writer =
            LogWriter::open(Arc::clone(&files), owner, limits.segment_bytes, salt, &recovered)?;
        if let Some(TornTail { file, offset }) = &recovered.torn {
            tracing::warn!(
                %file, offset, directory = %files.describe(),
                "the raft log's last write was torn and is dropped; it was never acknowledged"
            );
        }
        let front = Front {
            state: recovered.state,
            queue: Vec::new(),
            queued_since: None,
            writing_since: None,
            owes_commit: false,
            done: Vec::new(),
            failed: None,
            closing: false,
            saves_space: false,
        };
        let shared = Arc::new(SharedLog {
            files,
            front: Mutex::new(front),
            wake: Wake::default(),
            readers: Mutex::new(HashMap::new()),
            backlog: LogBacklog::default(),
        });
        let driver = Driver { shared: Arc::clone(&shared), writer, in_flight: Vec::new() };
        let log = Self { shared };
        if let (Some(missing), Some(applied)) = (missing, start.applied) {
            tracing::warn!(
                first = missing.start,
                last = missing.end - 1,
                "the raft log lacks entries that the state has applied; purging it up to the state"
            );
            // Order: look for a conflict first, because the purge removes the entry that shows it.
            if !log.drop_conflicting(applied)? {
                log.purge(applied)?;
            }
        }
        Ok((log, driver, recovered.torn))
    }

    /// Appends entries; they are readable when this returns and durable when `done` is called.
    ///
    /// *Errors*: an index that does not follow the last or is too large; a failed log.
    pub fn append(
        &self,
        entries: impl IntoIterator<Item = E>,
        done: SyncCallback,
    ) -> io::Result<()> {
        let mut front = self.shared.front();
        front.check()?;
        for entry in entries {
            let wanted = front.state.next_index().unwrap_or(entry.index());
            if entry.index() != wanted || wanted > NUMBER_MAX {
                let message = format!("got entry {}, expected entry {wanted}", entry.index());
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            self.shared.backlog.add(entry.bytes());
            front.state.push(entry.clone());
            front.enqueue(PendingRecord::Entry(entry));
        }
        front.done.push(done);
        drop(front);
        self.shared.wake.notify();
        Ok(())
    }

    /// Saves the vote; durable when `done` is called.
    pub fn save_vote(&self, vote: Bytes, done: SyncCallback) -> io::Result<()> {
        self.queue(PendingRecord::Vote(vote.clone()), Some(done), |state| state.vote = Some(vote))
    }

    /// Records the commit position. It is written with the next write or when the log is idle,
    /// without a sync of its own.
    pub fn save_committed(&self, at: LogPosition) -> io::Result<()> {
        let mut front = self.shared.front();
        front.check()?;
        front.state.committed = Some(at);
        front.owes_commit = true;
        Ok(())
    }

    /// Drops the entries after `last`; `None` drops all.
    pub fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        let keep = last.map_or(0, |last| last + 1);
        self.queue(PendingRecord::Truncate(keep), None, |state| state.truncate_after(last))
    }

    /// Purges the entries up to and including `upto`. Their segments are reused.
    pub fn purge(&self, upto: LogPosition) -> io::Result<()> {
        self.queue(PendingRecord::Purge(upto), None, |state| state.purge(upto))
    }

    /// Drops the log if it conflicts with a state that is applied up to and including `applied`.
    /// Returns whether it did.
    ///
    /// The state may be flushed further than the log is synced, because an entry is applied once
    /// *other* members hold it durably, and a snapshot is installed before the log is purged. After
    /// a crash, the log can then end in entries of another leader that the state has superseded. An
    /// entry with a different term at the applied index, or with a later term before that index,
    /// proves that this entry and all later ones were never committed. The start of the conflict is
    /// unknown, so all entries are dropped.
    pub fn drop_conflicting(&self, applied: LogPosition) -> io::Result<bool> {
        let front = self.shared.front();
        let (term, last) = (front.state.term_at(applied.index), front.state.last());
        drop(front);
        let differs = term.is_some_and(|term| term != applied.term);
        let ends_in_later_term =
            last.is_some_and(|last| last.index < applied.index && last.term > applied.term);
        if !differs && !ends_in_later_term {
            return Ok(false);
        }
        self.truncate_after(None)?;
        self.purge(applied)?;
        Ok(true)
    }

    fn queue(
        &self,
        record: PendingRecord<E>,
        done: Option<SyncCallback>,
        change: impl FnOnce(&mut LogState<E>),
    ) -> io::Result<()> {
        let mut front = self.shared.front();
        front.check()?;
        change(&mut front.state);
        front.enqueue(record);
        front.done.extend(done);
        drop(front);
        self.shared.wake.notify();
        Ok(())
    }

    /// Returns the saved vote.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.front().state.vote.clone()
    }

    /// Returns the last recorded commit position.
    #[must_use]
    pub fn committed(&self) -> Option<LogPosition> {
        self.shared.front().state.committed
    }

    /// Returns the index of the first entry that is kept.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.shared.front().state.first_index()
    }

    /// Returns the last purged log ID and the last log ID.
    #[must_use]
    pub fn ends(&self) -> (Option<LogPosition>, Option<LogPosition>) {
        let front = self.shared.front();
        (front.state.purged, front.state.last())
    }

    /// Reads the available entries in `from..to`, limited to `bytes_max` in total but always
    /// including the first.
    ///
    /// *Errors*: `InvalidData` if a record on disk is corrupt.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<E>> {
        self.gather((from, to), bytes_max, |location, index| {
            match self.read_placed(location, index) {
                Ok(entry) => Ok(Some(entry)),
                Err(error) if self.is_at(index, location) => Err(error),
                // The entry was purged or truncated during the read, so the file may hold a
                // different entry.
                Err(_) => Ok(None),
            }
        })
    }

    /// Reads entries like [`Self::read`], but only from memory. *Shape*: `None` if any of the
    /// entries must be read from a file.
    #[must_use]
    pub fn read_cached(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<E>> {
        self.gather((from, to), bytes_max, |_, _| Err(())).ok()
    }

    /// Collects the entries of a range, up to the first missing entry. `from_disk` reads entries
    /// that were evicted from the cache.
    fn gather<F>(
        &self,
        (from, to): (u64, u64),
        bytes_max: usize,
        from_disk: impl Fn(RecordLocation, u64) -> Result<Option<E>, F>,
    ) -> Result<Vec<E>, F> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in from..to {
            let found = self.shared.front().state.find(index);
            let entry = match found {
                None => None,
                Some(EntryLocation::Cached(entry)) => Some(entry),
                Some(EntryLocation::OnDisk(location)) => from_disk(location, index)?,
            };
            let Some(entry) = entry else { break };
            bytes += entry.bytes();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Verifies the file of the last segment before number `before` that holds entries. Returns its
    /// number, or `None` if there is no such segment.
    pub fn verify_segment(&self, before: u64) -> io::Result<Option<u64>> {
        let last = self.shared.front().state.locations().rfind(|it| it.segment < before);
        let Some(last) = last else { return Ok(None) };
        match verify_up_to(&*self.shared.files, last) {
            // After a purge, the file may be gone or reused.
            Err(error) if self.shared.front().state.locations().any(|it| it == last) => Err(error),
            _ => Ok(Some(last.segment)),
        }
    }

    fn is_at(&self, index: u64, location: RecordLocation) -> bool {
        let found = self.shared.front().state.find(index);
        matches!(found, Some(EntryLocation::OnDisk(now)) if now == location)
    }

    fn read_placed(&self, location: RecordLocation, index: u64) -> io::Result<E> {
        let mut readers = self.shared.readers.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match readers.get(&location.segment) {
            Some(file) => Arc::clone(file),
            None => {
                let file: Arc<dyn LogFile> =
                    Arc::from(self.shared.files.open(&segment_name(location.segment))?);
                readers.insert(location.segment, Arc::clone(&file));
                file
            }
        };
        drop(readers);
        read_entry(&*file, location, index)
    }

    /// While `saves_space` is set, the log preallocates no segment, and keeps a spare only as its
    /// second file. It takes no further space if each segment is purged before the next is full.
    pub(crate) fn set_saving_space(&self, saves_space: bool) {
        if std::mem::replace(&mut self.shared.front().saves_space, saves_space) != saves_space {
            self.shared.wake.notify();
        }
    }

    /// Returns the index of the first entry of the newest segments that together hold `bytes_min`,
    /// which must be less than a segment.
    pub(crate) fn first_recent_index(&self, bytes_min: u64) -> u64 {
        self.shared.front().state.first_recent_index(bytes_min)
    }

    /// Returns the counter of bytes that are waiting to be synced.
    pub fn backlog(&self) -> &LogBacklog {
        &self.shared.backlog
    }

    /// Returns when the oldest record that is not synced was queued.
    pub(crate) fn unsynced_since(&self) -> Option<Instant> {
        let front = self.shared.front();
        front.writing_since.or(front.queued_since)
    }

    /// Closes the log. The driver writes and syncs the queued records, then returns.
    pub fn close(&self) {
        self.shared.front().closing = true;
        self.shared.wake.notify();
    }
}

impl<E> SharedLog<E> {
    fn front(&self) -> MutexGuard<'_, Front<E>> {
        self.front.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E> Front<E> {
    fn enqueue(&mut self, record: PendingRecord<E>) {
        self.queued_since.get_or_insert_with(Instant::now);
        self.queue.push(record);
    }

    fn check(&self) -> io::Result<()> {
        match &self.failed {
            Some(error) => Err(io::Error::other(error.clone())),
            None if self.closing => Err(io::Error::other("the raft log is closed")),
            None => Ok(()),
        }
    }

    /// Returns a record of the commit position, unless that position is already recorded. Returns
    /// `None` while records are queued, because the position may depend on them.
    fn take_commit(&mut self) -> Option<PendingRecord<E>> {
        if !self.queue.is_empty() {
            return None;
        }
        let committed = self.state.committed.filter(|_| std::mem::take(&mut self.owes_commit));
        committed.map(PendingRecord::Committed)
    }
}

impl<E: LogEntry> Driver<E> {
    /// Returns the signal that wakes the driver.
    pub(crate) fn wake(&self) -> &Wake {
        &self.shared.wake
    }

    /// Returns whether any records are waiting to be written.
    pub(crate) fn has_work(&self) -> bool {
        !self.shared.front().queue.is_empty()
    }

    /// Returns whether the log has failed, or is closed with all records written.
    pub(crate) fn is_finished(&self) -> bool {
        let front = self.shared.front();
        (front.closing && front.queue.is_empty()) || front.failed.is_some()
    }

    /// Takes all queued records and their callbacks.
    pub(super) fn take_queue(&mut self) -> Vec<PendingRecord<E>> {
        let mut front = self.shared.front();
        self.in_flight = std::mem::take(&mut front.done);
        front.writing_since = front.queued_since.take();
        let mut queue = std::mem::take(&mut front.queue);
        queue.extend(front.take_commit());
        queue
    }

    pub(super) fn write(&mut self, queue: &[PendingRecord<E>]) -> io::Result<EntryLocations> {
        self.writer.write(queue)
    }

    /// Syncs the written records, and lets readers find their entries in the files.
    pub(super) fn sync(
        &mut self,
        queue: &[PendingRecord<E>],
        placed: EntryLocations,
        sync_timer: impl FnOnce(&mut dyn FnMut()),
    ) -> io::Result<()> {
        if queue.iter().any(PendingRecord::needs_sync) || !self.in_flight.is_empty() {
            let mut outcome = Ok(());
            sync_timer(&mut || outcome = self.writer.sync());
            outcome?;
            self.shared.backlog.synced(queue.iter().map(PendingRecord::entry_bytes).sum());
        }
        let mut front = self.shared.front();
        for (position, location) in placed {
            front.state.set_location(position, location);
        }
        front.writing_since = None;
        front.state.trim();
        Ok(())
    }

    /// Releases the segments that the synced purges have freed.
    pub(super) fn recycle(&mut self) -> io::Result<()> {
        let first_kept = self.writer.recycle()?;
        let mut readers = self.shared.readers.lock().unwrap_or_else(PoisonError::into_inner);
        readers.retain(|segment, _| *segment >= first_kept);
        Ok(())
    }

    /// Runs the callbacks of the taken records.
    pub(super) fn acknowledge(&mut self, outcome: io::Result<()>) {
        match outcome {
            Ok(()) => self.in_flight.drain(..).for_each(|done| done(Ok(()))),
            Err(error) => self.fail(&error),
        }
    }

    fn fail(&mut self, error: &io::Error) {
        let text = format!("the raft log's disk failed: {error}");
        tracing::error!(error = %text, "this member stops; check its disk");
        self.fail_all(&text);
    }

    /// Runs one write step without timing the sync, for driving a log manually.
    pub fn step_untimed(&mut self) {
        self.step(|sync| sync());
    }

    /// If no write is queued, records the last sync and commit in the log and creates the next
    /// segment's file. For callers that drive the log manually.
    pub fn run_idle_work(&mut self) {
        if !self.has_work() {
            self.idle();
        }
    }

    /// Records the last sync and commit in the log, and creates the next segment's file. Called
    /// when no write is queued.
    pub(crate) fn idle(&mut self) {
        let outcome = self.mark().and_then(|()| self.adjust_spares(LogWriter::prepare_spare));
        self.check(outcome);
    }

    /// Records the last sync and commit like [`Self::idle`], but leaves creating the next segment's
    /// file to a background thread.
    pub(crate) fn idle_without_spare(&mut self) {
        let outcome = self.mark();
        self.check(outcome);
    }

    fn mark(&mut self) -> io::Result<()> {
        let commit = self.shared.front().take_commit();
        match commit {
            // Every group records the last sync, so writing the commit record is enough.
            Some(commit) => self.writer.write(&[commit]).map(drop),
            None => self.writer.mark(),
        }
    }

    /// Ensures that a background thread creates the next segment's file before it is needed.
    pub(crate) fn prepare_spare_in_background(&mut self) {
        let outcome = self.adjust_spares(LogWriter::prepare_spare_in_background);
        self.check(outcome);
    }

    fn adjust_spares(&mut self, prepare: fn(&mut LogWriter) -> io::Result<()>) -> io::Result<()> {
        let saves_space = self.shared.front().saves_space;
        if saves_space { self.writer.remove_extra_spares() } else { prepare(&mut self.writer) }
    }

    fn check(&mut self, outcome: io::Result<()>) {
        if let Err(error) = outcome {
            self.fail(&error);
        }
    }

    /// Returns whether [`Self::idle`] has a sync or a commit to record.
    pub(crate) fn owes_mark(&self) -> bool {
        self.writer.needs_sync_mark() || self.shared.front().owes_commit
    }

    /// Shuts the log down cleanly: records the last sync and commit, and syncs that record too.
    pub(crate) fn finish(&mut self) {
        if self.shared.front().failed.is_some() {
            return;
        }
        let outcome = self.mark().and_then(|()| self.writer.sync());
        self.check(outcome);
    }
}

impl<E> Driver<E> {
    /// Fails the log: current and later callers get the error.
    fn fail_all(&mut self, text: &str) {
        let mut front = self.shared.front();
        if !front.closing {
            front.failed.get_or_insert_with(|| text.to_owned());
        }
        front.queue.clear();
        let waiting = std::mem::take(&mut front.done);
        drop(front);
        self.shared.backlog.clear();
        for done in self.in_flight.drain(..).chain(waiting) {
            done(Err(io::Error::other(text.to_owned())));
        }
    }
}

impl<E> Drop for Driver<E> {
    fn drop(&mut self) {
        // Also runs after a panic, so that no caller waits for ever for a sync.
        self.fail_all("the raft log's writer has stopped");
    }
}
