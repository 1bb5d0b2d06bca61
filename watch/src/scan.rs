//! Reads history once for all streams that are behind.
//!
//! A stream submits a [`Scan`]: a range of revisions and the keys that it watches. Each
//! [`Scanner::step`] makes one bounded read and advances every scan whose position lies within that
//! read. Scans that reach the same position stay together from then on.
//!
//! Invariants:
//! - A scan's result has every revision from its start to [`ScanResult::covered`] that changes one
//!   of its keys, complete and in order.
//! - A scan holds at most as many revisions as one read returns, and no scan is starved.
//! - No lock is held while history is read.
//!
//!
//! Must not know: watchers, queues, or the thread that runs the steps.

use std::sync::Arc;

use parking_lot::Mutex;
use store::{EventLimits, ReadError, Revision, RevisionEvents};
use tokio::sync::{Notify, oneshot};

use crate::history::History;
use crate::interest::{Interest, Span};
use crate::limits::SCAN_READS_MAX;

/// The result of a scan, or the storage error that ended it.
pub(crate) type ScanOutcome = Result<ScanResult, Arc<ReadError>>;

/// The revisions that a scan has found.
pub(crate) struct ScanResult {
    /// The revisions that change a watched key, with all their events.
    pub(crate) revisions: Vec<RevisionEvents>,
    /// The last revision that was searched. It is below the requested end if the scan reached a
    /// limit or a compaction.
    pub(crate) covered: Revision,
}

/// The unfinished scans of a hub.
#[derive(Default)]
pub(crate) struct Scanner {
    state: Mutex<ScannerState>,
    submitted: Notify,
}

#[derive(Default)]
struct ScannerState {
    /// The scan that has waited longest for a read comes first.
    scans: Vec<Scan>,
    steps: u64,
}

/// One stream's search through history.
struct Scan {
    interests: Vec<Arc<Interest>>,
    /// The first revision that was not searched yet.
    next: Revision,
    to: Revision,
    found: Vec<RevisionEvents>,
    found_bytes: usize,
    reads: usize,
    reply: oneshot::Sender<ScanOutcome>,
}

impl Scanner {
    /// Starts a search of `from..=to`. Dropping the receiver cancels it.
    pub(crate) fn submit(
        &self,
        interests: Vec<Arc<Interest>>,
        from: Revision,
        to: Revision,
    ) -> oneshot::Receiver<ScanOutcome> {
        assert!(from <= to, "a scan from {from} to {to} is empty");
        let (reply, outcome) = oneshot::channel();
        let found = Vec::new();
        let scan = Scan { interests, next: from, to, found, found_bytes: 0, reads: 0, reply };
        self.state.lock().scans.push(scan);
        self.submitted.notify_one();
        outcome
    }

    /// Waits until there is an unfinished scan.
    pub(crate) async fn wait(&self) {
        while self.state.lock().scans.is_empty() {
            self.submitted.notified().await;
        }
    }

    /// Makes one read for the waiting scans. Returns false if there were none.
    pub(crate) fn step(&self, history: &dyn History, limits: EventLimits) -> bool {
        let (mut scans, step) = {
            let mut state = self.state.lock();
            state.steps += 1;
            (std::mem::take(&mut state.scans), state.steps)
        };
        scans.retain(|scan| !scan.reply.is_closed());
        let Some(from) = choose_start(&scans, step, limits) else { return false };
        let to = scans.iter().map(|scan| scan.to).fold(from, Revision::max);
        let mut advanced = Vec::new();
        match history.events(from, to, limits) {
            Ok(revisions) => {
                let chunk = Chunk::new(&revisions, to);
                let inside = |scan: &mut Scan| (from..=chunk.last).contains(&scan.next);
                for scan in scans.extract_if(.., inside) {
                    advanced.extend(scan.advance(&chunk, limits));
                }
            }
            // Finish the scans that are below the compacted revision. Each stream then determines
            // which of its watchers to cancel.
            Err(ReadError::Compacted { compact_revision }) => {
                scans.extract_if(.., |scan| scan.next < compact_revision).for_each(Scan::finish);
            }
            Err(error) => {
                let error = Arc::new(error);
                for scan in scans.extract_if(.., |scan| scan.next == from) {
                    drop(scan.reply.send(Err(Arc::clone(&error))));
                }
            }
        }
        let mut state = self.state.lock();
        scans.append(&mut state.scans);
        scans.append(&mut advanced);
        state.scans = scans;
        true
    }
}

/// Chooses where the next read starts. Three rules take turns:
/// - the scan that has waited longest, so that none starves;
/// - a nearly finished scan, because it holds up the live events of its stream;
/// - the scan that is farthest behind, so that it joins the others.
fn choose_start(scans: &[Scan], step: u64, limits: EventLimits) -> Option<Revision> {
    let is_short = |scan: &&Scan| scan.to.0.abs_diff(scan.next.0) < limits.revisions_max as u64;
    let preferred = match step % 3 {
        0 => scans.first(),
        1 => scans.iter().find(is_short),
        _ => None,
    };
    preferred.or_else(|| scans.iter().min_by_key(|scan| scan.next)).map(|scan| scan.next)
}

impl Scan {
    /// Searches a chunk that contains `next`. Returns the scan unless it has finished.
    fn advance(mut self, chunk: &Chunk<'_>, limits: EventLimits) -> Option<Self> {
        let wanted = self.next..=self.to;
        for position in chunk.positions(&self.interests) {
            let revision = &chunk.revisions[position];
            if !wanted.contains(&revision.revision) {
                continue;
            }
            self.found.push(revision.clone());
            self.found_bytes += chunk.sizes[position];
            if self.found.len() >= limits.revisions_max || self.found_bytes >= limits.bytes_max {
                self.next = Revision(revision.revision.0 + 1);
                self.finish();
                return None;
            }
        }
        self.next = Revision(chunk.last.min(self.to).0 + 1);
        self.reads += 1;
        if self.next > self.to || self.reads >= SCAN_READS_MAX {
            self.finish();
            return None;
        }
        Some(self)
    }

    fn finish(self) {
        let result = ScanResult { revisions: self.found, covered: Revision(self.next.0 - 1) };
        // The stream may have been closed.
        drop(self.reply.send(Ok(result)));
    }
}

/// The revisions of one read, indexed by key, so that a scan for unchanged keys costs only a binary
/// search.
struct Chunk<'a> {
    revisions: &'a [RevisionEvents],
    /// The last revision that the read covers.
    last: Revision,
    /// The size of each revision, in bytes.
    sizes: Vec<usize>,
    /// The key of each event, with the index of the event's revision in this chunk, sorted by key.
    keys: Vec<(&'a [u8], usize)>,
}

impl<'a> Chunk<'a> {
    fn new(revisions: &'a [RevisionEvents], to: Revision) -> Self {
        let (mut sizes, mut keys) = (Vec::new(), Vec::new());
        for (position, revision) in revisions.iter().enumerate() {
            sizes.push(revision.events.iter().map(|event| event.kv.len()).sum());
            keys.extend(revision.events.iter().map(|event| (&event.key[..], position)));
        }
        keys.sort_unstable();
        Self { revisions, last: revisions.last().map_or(to, |last| last.revision), sizes, keys }
    }

    /// Returns the positions of the revisions that change a key of these interests, in order.
    fn positions(&self, interests: &[Arc<Interest>]) -> Vec<usize> {
        let mut matches = Vec::new();
        for interest in interests {
            for (_, position) in self.keys_in(&interest.span) {
                matches.resize(self.revisions.len(), false);
                matches[*position] = true;
            }
        }
        (0..matches.len()).filter(|position| matches[*position]).collect()
    }

    fn keys_in(&self, span: &Span) -> &[(&'a [u8], usize)] {
        let (Span::Key(start) | Span::Range(start, _)) = span;
        let rest = &self.keys[self.keys.partition_point(|(key, _)| *key < &start[..])..];
        &rest[..rest.partition_point(|(key, _)| span.contains(key))]
    }
}
