//! Implements openraft's log storage traits on top of Engram's log.
//!
//! Invariants: every read has a byte limit; a vote is durable before `save_vote` returns; entries
//! are readable as soon as `append` returns, and its callback runs once they are durable.
//!
//! Must not know: segments.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::Stream;
use futures::stream::{self, BoxStream, StreamExt as _};
use openraft::errors::LeaderChanged;
use openraft::storage::{
    IOFlushed, LeaderBoundedStreamError, LeaderBoundedStreamResult, RaftLogStorage,
};
use openraft::{LogState, OptionalSend, RaftLogReader};
use prost::Message as _;

use super::backlog::LogBacklog;
use super::codec::{decode_vote, encode_vote};
use super::drive::{SyncLatency, SyncTime, on_runtime, on_thread};
use super::entry::LogEntry;
use super::error::LogError;
use super::files::LogFiles;
use super::format::LogOwner;
use super::handle::{Log, LogLimits, LogStart};
use super::state::LogPosition;
use crate::runtime::blocking::BlockingRunner;
use crate::runtime::tasks;
use crate::types::{
    Entry, Payload, RaftLogId, TypeConfig, Vote, entry_from_message, entry_to_message, from_store,
    log_id,
};

/// The maximum number of entry bytes per read, and thus per message to a peer. etcd's limit is also
/// 1 MiB.
const READ_BYTES_MAX: usize = 1 << 20;

/// Selects where the log's write loop (its driver) runs.
#[derive(Debug, Clone)]
pub enum Drive {
    /// The driver runs on a dedicated thread.
    Thread,
    /// The driver runs as a task on the caller's runtime. Used in simulation.
    Caller {
        /// How long a sync takes, on that runtime's clock.
        sync_takes: SyncTime,
    },
}

/// Owns the driver of an open log. The log is closed by [`RunningLog::close`], or when this value
/// is dropped.
pub struct RunningLog {
    log: Log<Entry>,
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
    task: Mutex<Option<tokio::task::JoinHandle<()>>>,
    latency: Arc<SyncLatency>,
}

/// Converts the position of a log's last entry to the store's form, in which 0 means "none".
pub(super) fn last_log_id(last: Option<LogPosition>) -> store::LogId {
    last.map(|last| crate::types::to_store(&raft_log_id(last))).unwrap_or_default()
}

impl RunningLog {
    /// Returns the number of entries that have been purged.
    pub(crate) fn first_index(&self) -> u64 {
        self.log.first_index()
    }

    /// See [`Log::verify_segment`].
    pub(crate) fn verify_segment(&self, before: u64) -> io::Result<Option<u64>> {
        self.log.verify_segment(before)
    }

    /// See [`Log::set_saving_space`].
    pub(crate) fn set_saving_space(&self, saves_space: bool) {
        self.log.set_saving_space(saves_space);
    }

    /// See [`Log::first_recent_index`].
    pub(crate) fn first_recent_index(&self, bytes_min: u64) -> u64 {
        self.log.first_recent_index(bytes_min)
    }

    pub(crate) fn last_log_id(&self) -> store::LogId {
        last_log_id(self.log.ends().1)
    }

    /// Writes and syncs the queued records, then closes the log. If the driver runs on a thread,
    /// blocks until it has finished.
    pub fn close(&self) {
        self.log.close();
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // A panic of the log's thread has been printed; there is nothing left to wait for.
            drop(thread.join());
        }
    }

    /// Waits for the driver task to exit after [`RunningLog::close`], so that a restarted member
    /// does not find its predecessor still writing.
    pub async fn wait_until_stopped(&self) {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            // A panic of the task has been printed; there is nothing left to wait for.
            drop(task.await);
        }
    }

    /// Returns the backlog of records that are waiting to be written to disk.
    #[must_use]
    pub fn backlog(&self) -> &LogBacklog {
        self.log.backlog()
    }

    /// Returns when the oldest record that is not synced was queued.
    pub(crate) fn unsynced_since(&self) -> Option<tokio::time::Instant> {
        self.log.unsynced_since()
    }

    /// Returns the latency statistics of the syncs so far.
    #[must_use]
    pub fn latency(&self) -> &SyncLatency {
        &self.latency
    }
}

impl Drop for RunningLog {
    fn drop(&mut self) {
        self.log.close();
    }
}

/// Opens a member's log and starts its driver.
///
/// *Errors*: [`LogError`] if the log is corrupt or belongs to another member, or if disk I/O fails.
pub fn open(
    files: Arc<dyn LogFiles>,
    owner: LogOwner,
    limits: LogLimits,
    start: LogStart,
    drive: Drive,
) -> Result<(RaftLog, RunningLog), LogError> {
    let (log, driver, _torn) = Log::open(files, owner, limits, start)?;
    // The disk has not been measured yet, and may have no space for a spare segment.
    log.set_saving_space(true);
    let latency = Arc::new(SyncLatency::default());
    let blocking = match drive {
        Drive::Thread => BlockingRunner::Threads,
        Drive::Caller { .. } => BlockingRunner::Inline,
    };
    let (thread, task) = match drive {
        Drive::Thread => (Some(on_thread(driver, Arc::clone(&latency))?), None),
        Drive::Caller { sync_takes } => (None, Some(tasks::spawn(on_runtime(driver, sync_takes)))),
    };
    let (thread, task) = (Mutex::new(thread), Mutex::new(task));
    let running = RunningLog { log: log.clone(), thread, task, latency };
    Ok((RaftLog { log, blocking }, running))
}

/// The handle through which openraft reads and writes the log.
#[derive(Clone)]
pub struct RaftLog {
    log: Log<Entry>,
    blocking: BlockingRunner,
}

impl LogEntry for Entry {
    fn term(&self) -> u64 {
        self.log_id.leader_id.term
    }

    fn index(&self) -> u64 {
        self.log_id.index
    }

    fn encoded_len(&self) -> usize {
        entry_to_message(self).encoded_len()
    }

    fn encode(&self, to: &mut Vec<u8>) {
        entry_to_message(self).encode(to).expect("encoding into a Vec cannot fail");
    }

    fn bytes(&self) -> usize {
        const FIXED: usize = 128;
        match &self.payload {
            Payload::Normal(batch) => FIXED + batch.plain_bytes(),
            Payload::Blank | Payload::Membership(_) => FIXED,
        }
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        raft_proto::log::Entry::decode(bytes).ok().and_then(entry_from_message)
    }
}

fn position(id: &RaftLogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

fn raft_log_id(position: LogPosition) -> RaftLogId {
    log_id(position.term, position.index)
}

/// Converts a range to a half-open pair of indexes: start inclusive, end exclusive.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

/// Flattens a stream of entry batches into a stream of entries. A failed batch yields a single
/// error.
fn flatten_batches<E: Send + 'static>(
    pieces: impl Stream<Item = Result<Vec<Entry>, E>> + Send + 'static,
) -> BoxStream<'static, Result<Entry, E>> {
    let entries = pieces.flat_map(|piece| match piece {
        Ok(entries) => stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
        Err(error) => stream::iter(vec![Err(error)]),
    });
    entries.boxed()
}

impl RaftLog {
    /// Calls [`Log::drop_conflicting`] for a state machine that has applied entries up to
    /// `applied`, whose index counts from 1.
    pub(crate) fn drop_overruled(&self, applied: store::LogId) -> io::Result<bool> {
        self.log.drop_conflicting(position(&from_store(applied)))
    }

    /// Appends an entry and returns once it is durable. Used only before the Raft core starts.
    pub(crate) async fn append_durably(&self, entry: Entry) -> io::Result<()> {
        let (durable, wait) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| {
            // The send fails only if startup was cancelled.
            let _ = durable.send(result);
        });
        self.log.append([entry], done)?;
        wait.await.map_err(|_| io::Error::other("the raft log is closed"))?
    }

    /// Calls [`Log::read`], off the async runtime if the entries must be read from a file.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.log.read_cached(from, to, bytes_max) {
            return Ok(entries);
        }
        let log = self.log.clone();
        self.blocking.run(move || log.read(from, to, bytes_max)).await?
    }

    fn vote(&self) -> io::Result<Option<Vote>> {
        let Some(bytes) = self.log.vote() else { return Ok(None) };
        decode_vote(&bytes).map(Some).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the saved vote has an unknown version")
        })
    }

    /// Streams the range in batches of bounded size. Each batch is read on demand.
    fn read_batches(
        &self,
        (from, to): (u64, u64),
    ) -> impl Stream<Item = io::Result<Vec<Entry>>> + Send + use<> {
        stream::try_unfold((self.clone(), from), move |(log, from)| async move {
            let from = from.max(log.log.first_index());
            let entries = log.read(from, to, READ_BYTES_MAX).await?;
            let next = from + entries.len() as u64;
            Ok((!entries.is_empty()).then_some((entries, (log, next))))
        })
    }

    /// Returns an error unless the saved vote is the committed vote of `leader`.
    fn check_leader(
        &self,
        leader: &openraft::alias::LeaderIdOf<TypeConfig>,
    ) -> Result<(), LeaderBoundedStreamError<TypeConfig>> {
        let vote = self.vote()?;
        let leads = |vote: &Vote| vote.leader_id() == leader && vote.is_committed();
        if vote.as_ref().is_some_and(leads) {
            return Ok(());
        }
        Err(LeaderChanged { expected_leader: *leader, current_vote: vote }.into())
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: openraft::alias::LeaderIdOf<TypeConfig>,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<TypeConfig>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        if let Err(error) = self.check_leader(&leader) {
            return stream::iter([Err(error)]).boxed();
        }
        let log = self.clone();
        let checked = self.read_batches(bounds(&range)).map(move |piece| {
            // Order: check the vote after reading, so that entries read under a different leader
            // are never returned.
            let entries = piece?;
            log.check_leader(&leader)?;
            Ok(entries)
        });
        flatten_batches(checked)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        flatten_batches(self.read_batches(bounds(&range)))
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read(from.max(self.log.first_index()), to, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES_MAX).await
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (purged, last) = self.log.ends();
        Ok(LogState {
            last_purged_log_id: purged.map(raft_log_id),
            last_log_id: last.map(raft_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (durable, wait) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| {
            // The send fails only if the core has stopped and no longer waits.
            let _ = durable.send(result);
        });
        self.log.save_vote(encode_vote(vote), done)?;
        wait.await.map_err(|_| io::Error::other("the raft log is closed"))?
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        match committed {
            Some(committed) => self.log.save_committed(position(&committed)),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.log.committed().map(raft_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.log.append(entries, Box::new(move |result| callback.io_completed(result)))
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftLogId>) -> io::Result<()> {
        self.log.truncate_after(last_log_id.map(|last| last.index))
    }

    async fn purge(&mut self, log_id: RaftLogId) -> io::Result<()> {
        self.log.purge(position(&log_id))
    }
}
