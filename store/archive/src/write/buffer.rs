//! The applied changes that may not be in the archive yet.
//!
//! Invariants: the entries follow `base` without a gap. Adding an entry never waits for a bucket: a
//! full buffer drops its oldest entries instead.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::archive::Position;

use crate::format::{Entries, is_same_state};

/// The memory that an entry needs besides its changes.
const ENTRY_BYTES: usize = 128;

/// The clocks of an archive's writer, which a simulation replaces.
pub trait ArchiveClock: Send + Sync {
    /// Returns the monotonic time since any fixed moment. All decisions of a writer use this time.
    fn elapsed(&self) -> Duration;

    /// Returns the Unix time in milliseconds, which can be wrong and only labels points.
    fn now_ms(&self) -> i64;
}

struct SystemClock(Instant);

impl ArchiveClock for SystemClock {
    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    fn now_ms(&self) -> i64 {
        crate::time::now_ms()
    }
}

/// The queue between the apply task and an archive's writer.
pub struct ChangeBuffer {
    bytes_max: usize,
    clock: Arc<dyn ArchiveClock>,
    state: Mutex<BufferState>,
}

#[derive(Default)]
struct BufferState {
    base: Position,
    entries: VecDeque<BufferedEntry>,
    bytes: usize,
    /// When the oldest entry was added that was dropped since the last release.
    dropped_since: Option<Duration>,
}

struct BufferedEntry {
    end: Position,
    changes: Bytes,
    added: Duration,
}

impl ChangeBuffer {
    /// Creates a buffer with a limit on its memory.
    pub fn new(bytes_max: usize) -> Self {
        Self::with_clock(bytes_max, Arc::new(SystemClock(Instant::now())))
    }

    /// Creates a buffer that, like its writer, uses another clock than that of the machine.
    pub fn with_clock(bytes_max: usize, clock: Arc<dyn ArchiveClock>) -> Self {
        Self { bytes_max, clock, state: Mutex::default() }
    }

    /// Returns the clock.
    pub fn clock(&self) -> &dyn ArchiveClock {
        &*self.clock
    }

    /// Adds a log entry with its length-delimited changes. If the entry does not follow the
    /// previous one, the buffer starts again after it.
    pub fn push(&self, end: Position, changes: Bytes) {
        let mut state = self.state.lock();
        if end.index != state.base.index + state.entries.len() as u64 + 1 {
            drop(state);
            return self.reset(end);
        }
        state.bytes += changes.len() + ENTRY_BYTES;
        state.entries.push_back(BufferedEntry { end, changes, added: self.clock.elapsed() });
        while state.bytes > self.bytes_max
            && let Some(added) = state.pop()
        {
            state.dropped_since.get_or_insert(added);
        }
    }

    /// Starts again at the position of a state that was opened or installed.
    pub fn reset(&self, base: Position) {
        *self.state.lock() = BufferState { base, ..BufferState::default() };
    }

    /// Returns the position of the newest entry.
    pub fn end(&self) -> Position {
        let state = self.state.lock();
        state.entries.back().map_or(state.base, |entry| entry.end)
    }

    /// Returns the position before the oldest entry.
    pub(super) fn start(&self) -> Position {
        self.state.lock().base
    }

    /// Returns whether the buffer continues from a position.
    pub(super) fn contains(&self, position: Position) -> bool {
        self.state.lock().count_up_to(position).is_some()
    }

    /// Drops the entries up to a position. Returns false, and drops nothing, if the buffer does not
    /// continue from there.
    pub(super) fn release(&self, archived: Position) -> bool {
        let mut state = self.state.lock();
        let Some(count) = state.count_up_to(archived) else { return false };
        for _ in 0..count {
            state.pop();
        }
        let capacity = state.entries.len().max(1024) * 4;
        state.entries.shrink_to(capacity);
        state.dropped_since = None;
        true
    }

    /// Returns about `bytes_max` of the entries after a position, or `None` if the buffer does not
    /// continue from there.
    pub(super) fn read_after(&self, start: Position, bytes_max: usize) -> Option<Entries> {
        let state = self.state.lock();
        let (mut ends, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
        for entry in state.entries.range(state.count_up_to(start)?..) {
            ends.push(entry.end);
            parts.push(entry.changes.clone());
            bytes += entry.changes.len() + ENTRY_BYTES;
            if bytes >= bytes_max {
                break;
            }
        }
        drop(state);
        Some(Entries { start, ends, changes: parts.concat() })
    }

    /// Returns the age of the oldest entry that was not released, and the size of the entries.
    pub(super) fn backlog(&self) -> (Duration, usize) {
        let state = self.state.lock();
        let oldest = state.dropped_since.or(state.entries.front().map(|entry| entry.added));
        (
            oldest.map_or(Duration::ZERO, |added| self.clock.elapsed().saturating_sub(added)),
            state.bytes,
        )
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }
}

impl BufferState {
    fn pop(&mut self) -> Option<Duration> {
        let entry = self.entries.pop_front()?;
        (self.base, self.bytes) = (entry.end, self.bytes - entry.changes.len() - ENTRY_BYTES);
        Some(entry.added)
    }

    fn count_up_to(&self, position: Position) -> Option<usize> {
        let count = usize::try_from(position.index.checked_sub(self.base.index)?).ok()?;
        let own = if count == 0 { self.base } else { self.entries.get(count - 1)?.end };
        is_same_state(own, position).then_some(count)
    }
}
