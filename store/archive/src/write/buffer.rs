//! The applied changes that may not be in the archive yet.
//!
//! Invariants: the entries follow `base` without a gap. Adding an entry never waits for a bucket: a
//! full buffer drops its oldest entries instead.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::archive::Position;

/// The memory that an entry needs besides its changes.
const ENTRY_BYTES: usize = 128;

/// The queue between the apply task and an archive's writer.
pub struct ChangeBuffer {
    bytes_max: usize,
    state: Mutex<BufferState>,
}

#[derive(Default)]
struct BufferState {
    base: Position,
    entries: VecDeque<BufferedEntry>,
    bytes: usize,
    /// When the oldest entry was added that was dropped since the last release.
    dropped_since: Option<Instant>,
}

struct BufferedEntry {
    end: Position,
    changes: Bytes,
    added: Instant,
}

impl ChangeBuffer {
    /// Creates a buffer with a limit on its memory.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, state: Mutex::default() }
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
        state.entries.push_back(BufferedEntry { end, changes, added: Instant::now() });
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

    /// Returns about `bytes_max` of the changes after a position, with the position of their end.
    /// Returns `None` if the buffer does not continue from there.
    pub(super) fn read_after(
        &self,
        start: Position,
        bytes_max: usize,
    ) -> Option<(Position, Vec<u8>)> {
        let state = self.state.lock();
        let (mut end, mut parts, mut bytes) = (start, Vec::new(), 0);
        for entry in state.entries.range(state.count_up_to(start)?..) {
            (end, bytes) = (entry.end, bytes + entry.changes.len() + ENTRY_BYTES);
            parts.push(entry.changes.clone());
            if bytes >= bytes_max {
                break;
            }
        }
        drop(state);
        Some((end, parts.concat()))
    }

    /// Returns the age of the oldest entry that was not released, and the size of the entries.
    pub(super) fn backlog(&self) -> (Duration, usize) {
        let state = self.state.lock();
        let oldest = state.dropped_since.or(state.entries.front().map(|entry| entry.added));
        (oldest.map_or(Duration::ZERO, |added| added.elapsed()), state.bytes)
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }
}

impl BufferState {
    fn pop(&mut self) -> Option<Instant> {
        let entry = self.entries.pop_front()?;
        (self.base, self.bytes) = (entry.end, self.bytes - entry.changes.len() - ENTRY_BYTES);
        Some(entry.added)
    }

    fn count_up_to(&self, position: Position) -> Option<usize> {
        let count = usize::try_from(position.index.checked_sub(self.base.index)?).ok()?;
        let own = if count == 0 { self.base } else { self.entries.get(count - 1)?.end };
        (own.digest == position.digest).then_some(count)
    }
}
