//! Shared helpers for the log tests: a simple entry type and a manually driven log.
//!
//! Must not know: openraft.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engram_raft::log::{
    Driver, Log, LogEntry, LogError, LogLimits, LogOwner, LogStart, MemoryLogFiles,
};

pub(crate) const OWNER: LogOwner = LogOwner { cluster_id: 7, member_id: 9 };

/// Small segments, so that tests cross them; almost no cache, so that reads come from the files.
pub(crate) const SMALL: LogLimits =
    LogLimits { segment_bytes: 8 * 1024, cached_bytes_max: 200, unsynced_bytes_max: 1 << 20 };

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plain {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) payload: Vec<u8>,
}

impl LogEntry for Plain {
    fn term(&self) -> u64 {
        self.term
    }

    fn index(&self) -> u64 {
        self.index
    }

    fn encoded_len(&self) -> usize {
        16 + self.payload.len()
    }

    fn encode(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.term.to_le_bytes());
        to.extend_from_slice(&self.index.to_le_bytes());
        to.extend_from_slice(&self.payload);
    }

    fn bytes(&self) -> usize {
        self.payload.len() + 16
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        let term = u64::from_le_bytes(bytes.get(..8)?.try_into().ok()?);
        let index = u64::from_le_bytes(bytes.get(8..16)?.try_into().ok()?);
        Some(Self { term, index, payload: bytes[16..].to_vec() })
    }
}

pub(crate) fn entry(term: u64, index: u64, length: usize) -> Plain {
    let payload = (0..length).map(|at| (at as u64 * 31 + index * 7 + term) as u8).collect();
    Plain { term, index, payload }
}

/// A log whose driver advances only when the test steps it.
pub(crate) struct ManualLog {
    pub(crate) log: Log<Plain>,
    pub(crate) driver: Driver<Plain>,
    pub(crate) torn: bool,
}

impl ManualLog {
    pub(crate) fn open(files: &MemoryLogFiles) -> Result<Self, LogError> {
        Self::open_as(files, OWNER)
    }

    pub(crate) fn open_as(files: &MemoryLogFiles, owner: LogOwner) -> Result<Self, LogError> {
        Self::open_with(files, owner, LogStart::default())
    }

    pub(crate) fn open_with(
        files: &MemoryLogFiles,
        owner: LogOwner,
        start: LogStart,
    ) -> Result<Self, LogError> {
        let (log, driver, torn) = Log::open(Arc::new(files.clone()), owner, SMALL, start)?;
        Ok(Self { log, driver, torn: torn.is_some() })
    }

    /// Appends entries without syncing. Returns a flag that is set once the entries are durable.
    pub(crate) fn append(&self, entries: Vec<Plain>) -> Arc<AtomicBool> {
        let durable = Arc::new(AtomicBool::new(false));
        let raised = Arc::clone(&durable);
        let done = Box::new(move |result: std::io::Result<()>| {
            raised.store(result.is_ok(), Ordering::Release);
        });
        self.log.append(entries, done).expect("contiguous entries");
        durable
    }

    pub(crate) fn sync(&mut self) {
        self.driver.step_untimed();
    }

    pub(crate) fn all(&self) -> Vec<Plain> {
        self.log.read(self.log.first_index(), u64::MAX, usize::MAX).expect("valid entries")
    }
}
