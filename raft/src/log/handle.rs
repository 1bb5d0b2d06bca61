//! The log as the rest of the room sees it: appends that wait for one sync together, and reads.
//!
//! Invariants: what was appended is readable at once; callbacks are called in the order of the
//! appends, after the sync that covers them; votes and entries go through one queue, so that none
//! overtakes another. The first disk error is final: every later call gets it, and nothing is
//! synced again.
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
use super::format::{LogOwner, NUMBER_MAX, segment_name};
use super::recover::{TornTail, read_entry, recover};
use super::state::{EntryLocation, LogPosition, LogState, RecordLocation};
use super::wake::Wake;
use super::writer::{LogWriter, PendingRecord};

/// Called once, when what it belongs to is durable or never will be.
pub type SyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Sizes of a log.
#[derive(Debug, Clone, Copy)]
pub struct LogLimits {
    /// Length of a segment file in bytes.
    pub segment_bytes: u64,
    /// Entries kept in memory, in bytes; older ones are read from the files.
    pub cached_bytes_max: usize,
    /// The unsynced bytes at which a leader stops accepting commands. Followers can commit without
    /// this disk, so nothing else limits them.
    pub unsynced_bytes_max: usize,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { segment_bytes: 16 << 20, cached_bytes_max: 16 << 20, unsynced_bytes_max: 64 << 20 }
    }
}

/// A log that is open. Clones share it.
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
    /// Open segments by number, for reads; forgotten when the segment is given up.
    readers: Mutex<HashMap<u64, Arc<dyn LogFile>>>,
    backlog: LogBacklog,
}

struct Front<E> {
    state: LogState<E>,
    queue: Vec<PendingRecord<E>>,
    /// When the oldest record in `queue` was queued.
    queued_since: Option<Instant>,
    /// The same for the records that the driver has taken and not yet synced.
    writing_since: Option<Instant>,
    /// Whether the commit position still has to be recorded.
    owes_commit: bool,
    done: Vec<SyncCallback>,
    failed: Option<String>,
    closing: bool,
}

/// The writing half, owned by the thread or task that drives the log.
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
    ) -> Result<(Self, Driver<E>, Option<TornTail>), LogError> {
        let recovered = recover(&*files, Some(owner), limits.cached_bytes_max, &mut |_, _, _| ())?;
        let writer = LogWriter::open(Arc::clone(&files), owner, limits.segment_bytes, &recovered)?;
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
        };
        let shared = Arc::new(SharedLog {
            files,
            front: Mutex::new(front),
            wake: Wake::default(),
            readers: Mutex::new(HashMap::new()),
            backlog: LogBacklog::default(),
        });
        let driver = Driver { shared: Arc::clone(&shared), writer, in_flight: Vec::new() };
        Ok((Self { shared }, driver, recovered.torn))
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
                let what = format!("entry {} where {wanted} is next", entry.index());
                return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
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

    /// Notes what is committed; written with whatever comes next or when idle, with no sync of its
    /// own.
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

    /// Gives up the entries up to and with `upto`; their segments are used again.
    pub fn purge(&self, upto: LogPosition) -> io::Result<()> {
        self.queue(PendingRecord::Purge(upto), None, |state| state.purge(upto))
    }

    /// Drops what contradicts a state that is applied up to and with `applied`; true if it did.
    ///
    /// A state may be flushed further than the log is synced: an entry is applied once *others*
    /// hold it durably. After a crash the log can then end in entries of an older leader that the
    /// state has overruled. One of another term at the applied index proves that it and all after
    /// it were never committed, and it is not known where before it they begin: all of them go.
    pub fn drop_overruled(&self, applied: LogPosition) -> io::Result<bool> {
        let term = self.shared.front().state.term_at(applied.index);
        if term.is_none_or(|term| term == applied.term) {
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

    /// The saved vote.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.front().state.vote.clone()
    }

    /// What was last noted as committed.
    #[must_use]
    pub fn committed(&self) -> Option<LogPosition> {
        self.shared.front().state.committed
    }

    /// The index of the first entry that is kept.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.shared.front().state.first_index()
    }

    /// The purged and the last log id.
    #[must_use]
    pub fn ends(&self) -> (Option<LogPosition>, Option<LogPosition>) {
        let front = self.shared.front();
        (front.state.purged, front.state.last())
    }

    /// Entries from `from` to before `to`: as many as there are, and as fit into `bytes_max`, but
    /// at least one.
    ///
    /// *Errors*: `InvalidData` when a record on disk is not sound.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<E>> {
        self.gather((from, to), bytes_max, |place, index| match self.read_placed(place, index) {
            Ok(entry) => Ok(Some(entry)),
            Err(error) if self.is_at(index, place) => Err(error),
            // Purged or overruled while it was read: the file may hold another one by now.
            Err(_) => Ok(None),
        })
    }

    /// Reads as [`Self::read`] does, but only from memory. *Shape*: `None` when one of the entries
    /// must be read from a file.
    #[must_use]
    pub fn read_cached(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<E>> {
        self.gather((from, to), bytes_max, |_, _| Err(())).ok()
    }

    /// The entries of a range, up to the first that is missing; `from_disk` reads what memory has
    /// given up.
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
                Some(EntryLocation::OnDisk(place)) => from_disk(place, index)?,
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

    fn is_at(&self, index: u64, place: RecordLocation) -> bool {
        let found = self.shared.front().state.find(index);
        matches!(found, Some(EntryLocation::OnDisk(now)) if now == place)
    }

    fn read_placed(&self, place: RecordLocation, index: u64) -> io::Result<E> {
        let mut readers = self.shared.readers.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match readers.get(&place.segment) {
            Some(file) => Arc::clone(file),
            None => {
                let file: Arc<dyn LogFile> =
                    Arc::from(self.shared.files.open(&segment_name(place.segment))?);
                readers.insert(place.segment, Arc::clone(&file));
                file
            }
        };
        drop(readers);
        read_entry(&*file, place, index)
    }

    /// What waits for the disk.
    pub fn backlog(&self) -> &LogBacklog {
        &self.shared.backlog
    }

    /// Returns when the oldest record that is not synced was queued.
    pub(crate) fn unsynced_since(&self) -> Option<Instant> {
        let front = self.shared.front();
        front.writing_since.or(front.queued_since)
    }

    /// Ends the log: what is queued is written and synced, then the driver returns.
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

    /// A record of the commit position, unless it is already recorded.
    fn take_commit(&mut self) -> Option<PendingRecord<E>> {
        let committed = self.state.committed.filter(|_| std::mem::take(&mut self.owes_commit));
        committed.map(PendingRecord::Committed)
    }
}

impl<E: LogEntry> Driver<E> {
    /// What wakes the driver.
    pub(crate) fn wake(&self) -> &Wake {
        &self.shared.wake
    }

    /// Whether something waits to be written.
    pub(crate) fn has_work(&self) -> bool {
        !self.shared.front().queue.is_empty()
    }

    /// Whether the log was closed and everything is written.
    pub(crate) fn is_over(&self) -> bool {
        let front = self.shared.front();
        (front.closing && front.queue.is_empty()) || front.failed.is_some()
    }

    /// Writes and syncs everything that waits, then calls back; true if there was a sync.
    ///
    /// *Errors*: none; a disk error is handed to every caller, now and later.
    pub(crate) fn step(&mut self, sync_timer: impl FnOnce(&mut dyn FnMut())) -> bool {
        let queue = {
            let mut front = self.shared.front();
            self.in_flight = std::mem::take(&mut front.done);
            front.writing_since = front.queued_since.take();
            let mut queue = std::mem::take(&mut front.queue);
            queue.extend(front.take_commit());
            queue
        };
        let synced = queue.iter().any(PendingRecord::needs_sync) || !self.in_flight.is_empty();
        match self.write_and_sync(&queue, synced, sync_timer) {
            Ok(()) => self.in_flight.drain(..).for_each(|done| done(Ok(()))),
            Err(error) => self.fail(&error),
        }
        synced
    }

    fn write_and_sync(
        &mut self,
        queue: &[PendingRecord<E>],
        sync: bool,
        sync_timer: impl FnOnce(&mut dyn FnMut()),
    ) -> io::Result<()> {
        let placed = self.writer.write(queue)?;
        if sync {
            let mut outcome = Ok(());
            sync_timer(&mut || outcome = self.writer.sync());
            outcome?;
            self.shared.backlog.synced(queue.iter().map(PendingRecord::entry_bytes).sum());
        }
        let purged = queue.iter().any(|record| matches!(record, PendingRecord::Purge(_)));
        let mut front = self.shared.front();
        for (position, place) in placed {
            front.state.placed(position, place);
        }
        front.writing_since = None;
        front.state.trim();
        let first_live = front.state.first_segment();
        drop(front);
        if purged {
            self.forget_readers(first_live);
            self.writer.recycle(first_live)?;
        }
        Ok(())
    }

    fn forget_readers(&self, first_live: Option<u64>) {
        let mut readers = self.shared.readers.lock().unwrap_or_else(PoisonError::into_inner);
        readers.retain(|segment, _| first_live.is_some_and(|first| *segment >= first));
    }

    fn fail(&mut self, error: &io::Error) {
        let text = format!("the raft log's disk failed: {error}");
        tracing::error!(error = %text, "this member stops; check its disk");
        self.give_up(&text);
    }

    /// One step without a clock, for driving a log manually.
    pub fn step_untimed(&mut self) {
        self.step(|sync| sync());
    }

    /// The driver's idle work, for callers that drive a log manually.
    pub fn tell_when_idle(&mut self) {
        if !self.has_work() {
            self.idle();
        }
    }

    /// While idle: records the last sync and commit, and creates the next segment's file.
    pub(crate) fn idle(&mut self) {
        let outcome = self.mark().and_then(|()| self.writer.prepare_spare());
        self.check(outcome);
    }

    /// As [`Self::idle`], with the next segment's file made by a thread of its own.
    pub(crate) fn idle_aside(&mut self) {
        let outcome = self.mark();
        self.check(outcome);
    }

    fn mark(&mut self) -> io::Result<()> {
        let commit = self.shared.front().take_commit();
        match commit {
            // Every group records the last sync.
            Some(commit) => self.writer.write(&[commit]).map(drop),
            None => self.writer.mark(),
        }
    }

    /// Sees to it that the next segment's file is made before it is needed, by a thread of its own.
    pub(crate) fn keep_spare_aside(&mut self) {
        let outcome = self.writer.prepare_spare_aside();
        self.check(outcome);
    }

    fn check(&mut self, outcome: io::Result<()>) {
        if let Err(error) = outcome {
            self.fail(&error);
        }
    }

    /// Whether [`Self::idle`] has a sync or a commit to record.
    pub(crate) fn owes_mark(&self) -> bool {
        self.writer.owes_mark() || self.shared.front().owes_commit
    }

    /// The clean end: the last sync and commit are recorded, and that is synced too.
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
    fn give_up(&mut self, text: &str) {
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
        self.give_up("nothing drives the raft log any more");
    }
}
