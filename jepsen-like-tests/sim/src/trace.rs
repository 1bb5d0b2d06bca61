//! The ordered trace of a run's events: a hash over all lines and, on request, the lines
//! themselves.
//!
//! Invariant: no line contains data that may differ between two runs of the same seed, so any
//! difference reveals nondeterminism.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The ordered log of a simulation run's events, used to check that a seed always produces the same
/// run. Clones share the same log.
#[derive(Clone)]
pub struct Trace {
    inner: Arc<Mutex<TraceState>>,
    keep: bool,
}

struct TraceState {
    started_at: Option<Instant>,
    hash: u64,
    count: u64,
    line: String,
    kept: Vec<String>,
}

impl Trace {
    /// Creates an empty trace. If `keep` is set, the lines are stored and can be read later.
    pub(crate) fn new(keep: bool) -> Self {
        let inner = TraceState {
            started_at: None,
            hash: 0,
            count: 0,
            line: String::new(),
            kept: Vec::new(),
        };
        Self { inner: Arc::new(Mutex::new(inner)), keep }
    }

    /// Appends a line, prefixed with the virtual time.
    pub(crate) fn note(&self, message: fmt::Arguments<'_>) {
        let mut inner = self.inner.lock();
        let now = Instant::now();
        let at = now - *inner.started_at.get_or_insert(now);
        let mut line = std::mem::take(&mut inner.line);
        line.clear();
        let written = write!(line, "{:>9.3} {message}", at.as_secs_f64());
        written.expect("writing to a String cannot fail");
        inner.hash = fnv(inner.hash, line.as_bytes());
        inner.count += 1;
        if self.keep {
            inner.kept.push(line.clone());
        }
        inner.line = line;
    }

    /// Returns the hash of all lines so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.inner.lock().hash
    }

    /// Returns the number of lines.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.inner.lock().count
    }

    /// Returns the lines, or an empty list if the trace does not keep them.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.inner.lock().kept.clone()
    }
}

/// Computes the FNV-1a hash of `bytes`, seeded with the hash `from`.
pub(crate) fn fnv(from: u64, bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325 ^ from;
    bytes.iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
