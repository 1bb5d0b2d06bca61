//! The state of an incoming snapshot. It outlives its connection, so after a disconnect the next
//! attempt sends only the missing parts.
//!
//! Invariants
//! - There is at most one incoming snapshot, and only the newest attempt writes to it. An earlier
//!   attempt whose connection broke unnoticed is displaced.
//! - A file is resumed only if it is announced again with the same name, length and checksum; all
//!   other partial files are removed.
//! - A late chunk from an abandoned attempt is not written.
//! - An abandoned transfer is removed after a timeout, once the member has caught up through the
//!   log, or when the member has no space for the snapshot that it is offered.
//!
//! Must not know: connections, openraft's core, the contents of the files.

use std::sync::atomic::{AtomicU64, Ordering};

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use raft_proto::peer;
use store::engine::{CheckpointFile, CheckpointSink, Engines};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::errors::PeerError;
use crate::leadership::MetricsWatch;
use crate::limits;
use crate::peer::convert;
use crate::types::RaftLogId;

/// Holds the partly received snapshot across transfer attempts, and lets one attempt at a time
/// write to it.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    turn: tokio::sync::Mutex<()>,
    /// The number of transfer attempts that have requested the right to receive.
    claims: watch::Sender<u64>,
    incoming: Mutex<Option<PartialSnapshot>>,
    attempts: AtomicU64,
    /// The Raft metrics, which provide this member's commit position. `None` in tests.
    metrics: Option<MetricsWatch>,
}

/// The part of a snapshot that has been received so far.
pub(crate) struct PartialSnapshot {
    sink: Box<dyn CheckpointSink>,
    files: Vec<PartialFile>,
    /// The log index of the incoming snapshot, or 0 for an empty state.
    index: u64,
    attempt: u64,
    touched: Instant,
}

/// A snapshot file and the number of its bytes received so far.
struct PartialFile {
    file: CheckpointFile,
    received_bytes: u64,
}

/// The exclusive right to receive a snapshot, released on drop.
pub(crate) struct Turn<'a> {
    _turn: tokio::sync::MutexGuard<'a, ()>,
    claims: watch::Receiver<u64>,
    own: u64,
}

impl Turn<'_> {
    /// Resolves when a newer transfer attempt requests the right to receive.
    pub(crate) async fn superseded(&self) {
        let mut claims = self.claims.clone();
        if claims.wait_for(|newest| *newest > self.own).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl SnapshotReceiver {
    /// Creates a receiver that reads the member's commit position from `metrics`.
    pub(crate) fn new(metrics: MetricsWatch) -> Self {
        Self { metrics: Some(metrics), ..Self::default() }
    }

    /// Rejects a snapshot that contradicts this member's history: it has a later term, but is not
    /// beyond the local commit index. Such a snapshot would stop the Raft core. A snapshot that is
    /// merely older is not an error, and the core ignores it.
    pub(crate) fn check_last(&self, last: Option<RaftLogId>) -> Result<(), PeerError> {
        let committed =
            self.metrics.as_ref().and_then(|metrics| metrics.borrow_watched().local_committed);
        match (last, committed) {
            (Some(last), Some(committed)) if contradict(last, committed) => Err(
                convert::malformed("a snapshot that contradicts this member's committed entries"),
            ),
            _ => Ok(()),
        }
    }

    /// Takes over the right to receive from the current transfer attempt.
    ///
    /// *Errors*: the current attempt does not yield in time, because it is installing its snapshot.
    pub(crate) async fn acquire_turn(&self) -> Result<Turn<'_>, PeerError> {
        let mut own = 0;
        self.claims.send_modify(|newest| {
            *newest += 1;
            own = *newest;
        });
        let turn = tokio::time::timeout(limits::SNAPSHOT_TURN_MAX, self.turn.lock()).await;
        let busy = |_| PeerError::Rejected("another snapshot is being installed".to_owned());
        Ok(Turn { _turn: turn.map_err(busy)?, claims: self.claims.subscribe(), own })
    }

    /// Returns the number of bytes already received for each of `files`.
    pub(crate) fn received_bytes_per_file(&self, files: &[CheckpointFile]) -> Vec<u64> {
        let incoming = self.incoming.lock();
        let there = |file| incoming.as_ref().map_or(0, |incoming| incoming.received_bytes(file));
        files.iter().map(there).collect()
    }

    /// Starts an attempt to receive `files` and returns the attempt's number.
    ///
    /// *Errors*: a local file operation failed; the partial snapshot is then discarded.
    pub(crate) fn begin(
        &self,
        files: Vec<CheckpointFile>,
        index: u64,
        engines: &dyn Engines,
    ) -> Result<u64, PeerError> {
        let mut incoming = self.incoming.lock();
        let (sink, files) = match incoming.take() {
            Some(before) => before.resume_with(files)?,
            None => (engines.receive().map_err(storage_error)?, partial_files(files, |_| 0)),
        };
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed) + 1;
        *incoming = Some(PartialSnapshot { sink, files, index, attempt, touched: Instant::now() });
        Ok(attempt)
    }

    /// Writes a chunk received by the given attempt.
    ///
    /// *Errors*: any error ends the attempt. Data received earlier is kept, unless the local write
    /// failed.
    pub(crate) fn write(&self, attempt: u64, piece: &peer::SnapshotData) -> Result<(), PeerError> {
        if crc32c::crc32c(&piece.data) != piece.crc32c {
            return Err(PeerError::Rejected(
                "a snapshot chunk does not match its checksum".to_owned(),
            ));
        }
        let mut incoming = self.incoming.lock();
        let current = incoming.as_mut().filter(|incoming| incoming.attempt == attempt);
        let current = current.ok_or_else(abandoned_error)?;
        let file_index = current.file_index_of(piece)?;
        let written = current.write(file_index, piece);
        if written.is_err() {
            // Free the space of a transfer that cannot finish on a full disk.
            *incoming = None;
        }
        written.map_err(storage_error)
    }

    /// Removes and returns the complete snapshot for installation.
    ///
    /// *Errors*: the snapshot is incomplete; the data received so far is kept.
    pub(crate) fn finish(
        &self,
        attempt: u64,
    ) -> Result<(Box<dyn CheckpointSink>, Vec<CheckpointFile>), PeerError> {
        let mut incoming = self.incoming.lock();
        let is_whole = |arriving: &PartialFile| arriving.received_bytes == arriving.file.bytes;
        match incoming.take_if(|incoming| incoming.attempt == attempt) {
            Some(whole) if whole.files.iter().all(is_whole) => {
                Ok((whole.sink, whole.files.into_iter().map(|arriving| arriving.file).collect()))
            }
            Some(partial) => {
                *incoming = Some(partial);
                Err(convert::malformed("a snapshot with the wrong length"))
            }
            None => Err(abandoned_error()),
        }
    }

    /// Removes and returns the partial snapshot, which the caller should drop on a blocking thread.
    /// The caller must hold the [`Turn`].
    pub(crate) fn take(&self) -> Option<PartialSnapshot> {
        self.incoming.lock().take()
    }

    /// Removes and returns an abandoned partial snapshot, which the caller should drop on a
    /// blocking thread.
    pub(crate) fn take_stale(&self, applied_index: u64) -> Option<PartialSnapshot> {
        let _idle_guard = self.turn.try_lock().ok()?;
        self.incoming.lock().take_if(|incoming| {
            incoming.index <= applied_index
                || incoming.touched.elapsed() >= limits::PARTIAL_SNAPSHOT_KEPT
        })
    }
}

impl PartialSnapshot {
    fn received_bytes(&self, file: &CheckpointFile) -> u64 {
        let found = self.files.iter().find(|arriving| arriving.file == *file);
        found.map_or(0, |arriving| arriving.received_bytes)
    }

    /// Keeps the data already received for `files` and removes all other files.
    fn resume_with(
        mut self,
        files: Vec<CheckpointFile>,
    ) -> Result<(Box<dyn CheckpointSink>, Vec<PartialFile>), PeerError> {
        for arriving in self.files.iter().filter(|arriving| !files.contains(&arriving.file)) {
            self.sink.discard(&arriving.file.name).map_err(storage_error)?;
        }
        let files = partial_files(files, |file| self.received_bytes(file));
        Ok((self.sink, files))
    }

    /// Returns the index of the file that a chunk continues, after checking the chunk's offset and
    /// length.
    fn file_index_of(&self, piece: &peer::SnapshotData) -> Result<usize, PeerError> {
        let file_index = piece.file as usize;
        let arriving = self.files.get(file_index);
        let arriving =
            arriving.ok_or_else(|| convert::malformed("a snapshot chunk of an unknown file"))?;
        let remaining_bytes = arriving.file.bytes - arriving.received_bytes;
        if piece.offset_bytes != arriving.received_bytes
            || piece.data.len() as u64 > remaining_bytes
        {
            return Err(convert::malformed("a snapshot chunk with a wrong offset or size"));
        }
        Ok(file_index)
    }

    fn write(
        &mut self,
        file_index: usize,
        piece: &peer::SnapshotData,
    ) -> Result<(), store::StorageError> {
        let arriving = &mut self.files[file_index];
        self.sink.write(&arriving.file.name, arriving.received_bytes, &piece.data)?;
        arriving.received_bytes += piece.data.len() as u64;
        self.touched = Instant::now();
        Ok(())
    }
}

fn contradict(last: RaftLogId, committed: RaftLogId) -> bool {
    last.leader_id.term > committed.leader_id.term && last.index <= committed.index
}

fn partial_files(
    files: Vec<CheckpointFile>,
    received_bytes: impl Fn(&CheckpointFile) -> u64,
) -> Vec<PartialFile> {
    let arriving = |file| PartialFile { received_bytes: received_bytes(&file), file };
    files.into_iter().map(arriving).collect()
}

pub(crate) fn abandoned_error() -> PeerError {
    PeerError::Rejected("this snapshot transfer was abandoned".to_owned())
}

fn storage_error(error: store::StorageError) -> PeerError {
    PeerError::Rejected(format!("cannot receive a snapshot: {error}"))
}

#[cfg(test)]
mod tests {
    use store::engine::MemoryEngines;

    use super::*;

    fn file(name: &str, content: &[u8]) -> CheckpointFile {
        let crc32c = crc32c::crc32c(content);
        CheckpointFile { name: name.to_owned(), bytes: content.len() as u64, crc32c }
    }

    fn piece(file: u32, offset_bytes: u64, data: &'static [u8]) -> peer::SnapshotData {
        let crc32c = crc32c::crc32c(data);
        peer::SnapshotData { file, offset_bytes, data: data.into(), crc32c }
    }

    fn start_receiving(files: &[CheckpointFile]) -> (SnapshotReceiver, u64) {
        let receiving = SnapshotReceiver::default();
        let attempt = receiving.begin(files.to_vec(), 7, &MemoryEngines::new());
        (receiving, attempt.expect("begins"))
    }

    #[tokio::test]
    async fn received_data_is_kept_only_for_identical_files() {
        let files = [file("a", b"whole"), file("b", b"halfway")];
        let (receiving, attempt) = start_receiving(&files);
        receiving.write(attempt, &piece(0, 0, b"whole")).expect("written");
        receiving.write(attempt, &piece(1, 0, b"half")).expect("written");
        assert_eq!(receiving.received_bytes_per_file(&files), [5, 4]);
        assert_eq!(
            receiving.received_bytes_per_file(&[file("b", b"another"), files[0].clone()]),
            [0, 5]
        );
        // Start a different snapshot that shares one file with the first.
        let others = [file("b", b"another"), files[0].clone()];
        receiving.begin(others.to_vec(), 8, &MemoryEngines::new()).expect("begins");
        assert_eq!(receiving.received_bytes_per_file(&files), [5, 0]);
    }

    #[tokio::test]
    async fn misplaced_or_corrupt_snapshot_chunk_is_rejected() {
        let (receiving, attempt) = start_receiving(&[file("a", b"whole")]);
        assert!(receiving.write(attempt, &piece(0, 1, b"hole")).is_err());
        assert!(receiving.write(attempt, &piece(1, 0, b"whole")).is_err());
        assert!(receiving.write(attempt, &piece(0, 0, b"wholesale")).is_err());
        let altered = peer::SnapshotData { crc32c: 1, ..piece(0, 0, b"whole") };
        assert!(receiving.write(attempt, &altered).is_err());
        receiving.write(attempt, &piece(0, 0, b"who")).expect("written");
        assert!(receiving.write(attempt, &piece(0, 0, b"who")).is_err());
        assert!(receiving.finish(attempt).is_err());
        receiving.write(attempt, &piece(0, 3, b"le")).expect("written");
        assert!(receiving.finish(attempt).is_ok());
    }

    #[tokio::test]
    async fn late_chunk_of_an_abandoned_attempt_is_not_written() {
        let files = [file("a", b"whole")];
        let (receiving, earlier) = start_receiving(&files);
        receiving.begin(files.to_vec(), 7, &MemoryEngines::new()).expect("begins");
        assert!(receiving.write(earlier, &piece(0, 0, b"whole")).is_err());
        assert!(receiving.finish(earlier).is_err());
        assert_eq!(receiving.received_bytes_per_file(&files), [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_partial_snapshot_is_removed() {
        let (receiving, _) = start_receiving(&[file("a", b"whole")]);
        assert!(receiving.take_stale(6).is_none());
        assert!(receiving.take_stale(7).is_some(), "the member caught up through the log");
        let (receiving, _) = start_receiving(&[file("a", b"whole")]);
        tokio::time::advance(limits::PARTIAL_SNAPSHOT_KEPT).await;
        let turn = receiving.acquire_turn().await.expect("no transfer is running");
        assert!(receiving.take_stale(6).is_none(), "the transfer is being resumed");
        drop(turn);
        assert!(receiving.take_stale(6).is_some());
    }
}
