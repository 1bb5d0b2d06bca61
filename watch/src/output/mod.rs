//! The responses of one client stream, pulled by the client's own task.
//!
//! Invariants: all pulled responses are returned before more are pulled, so responses keep the
//! order of the queue and of history reads. The queue and history take turns, so neither starves
//! the other. A client that does not read uses only its bounded queue.
//!
//! This module must not know gRPC: the server fills in the IDs and the term in the headers.

mod catch_up;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use proto::spliced::{EncodedEvents, EncodedEventsBuilder, WatchResponse};
use store::{ReadError, Revision, StorageError};
use tokio::sync::oneshot::error::TryRecvError;

use crate::batch::EventBatch;
use crate::fragment::fragments;
use crate::history::History;
use crate::registry::SharedHub;
use crate::response;
use crate::scan::ScanOutcome;
use crate::stream::{OutputStep, Stream, Turn};
use catch_up::OpenRound;

/// The maximum size of a response without its events: the header, ID and flags. *Units*: bytes.
const ENVELOPE_BYTES_MAX: usize = 64;

/// The response side of a watch stream. Dropping it closes the stream.
pub struct WatchOutput {
    pub(crate) shared: Arc<SharedHub>,
    pub(crate) stream: Arc<Stream>,
    pub(crate) ready: VecDeque<WatchResponse>,
    pub(crate) round: Option<OpenRound>,
    /// The target revision of the last round, if its scan reached that revision and its watchers
    /// are still behind.
    pub(crate) scanned_to: Option<Revision>,
    turn: Turn,
    failure: Option<Arc<ReadError>>,
}

impl WatchOutput {
    pub(crate) fn new(shared: Arc<SharedHub>, stream: Arc<Stream>) -> Self {
        let (ready, turn) = (VecDeque::new(), Turn::QueueFirst);
        Self { shared, stream, ready, round: None, scanned_to: None, turn, failure: None }
    }

    /// Returns the next response that is already prepared, without waiting.
    pub fn next_ready(&mut self) -> Option<WatchResponse> {
        self.ready.pop_front()
    }

    /// Waits for the next response. Returns `None` if history could not be read; see
    /// [`WatchOutput::failure`].
    ///
    /// *Blocking*: only previous values are read in this task; [`crate::Hub::scan_step`] reads the
    /// events. *Cancellation*: dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<WatchResponse> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Some(response);
            }
            if self.failure.is_some() {
                return None;
            }
            match self.round.as_mut().map(|round| round.scan.try_recv()) {
                Some(Ok(outcome)) => self.finish_scan(Some(outcome)),
                Some(Err(TryRecvError::Closed)) => self.finish_scan(None),
                Some(Err(TryRecvError::Empty)) | None => match self.next_step() {
                    OutputStep::Respond(response) => return Some(response),
                    OutputStep::Deliver(targets, batches) => self.deliver(&targets, &batches),
                    OutputStep::CatchUp => {
                        self.open_round();
                        if self.ready.is_empty() && self.round.is_none() {
                            yield_once().await;
                        }
                    }
                    OutputStep::Nothing => self.wait().await,
                },
            }
        }
    }

    fn next_step(&mut self) -> OutputStep {
        let turn = match &self.round {
            Some(round) if round.blocks_queue() => return OutputStep::Nothing,
            Some(_) => Turn::QueueOnly,
            None => self.turn,
        };
        let step = self.stream.state.lock().step(turn, self.shared.limits.response_bytes_max);
        self.turn = match step {
            OutputStep::CatchUp => Turn::QueueFirst,
            _ => Turn::HistoryFirst,
        };
        step
    }

    /// Waits until the queue has changed or the open round's scan has finished.
    async fn wait(&mut self) {
        let Some(round) = &mut self.round else { return self.stream.wake.notified().await };
        let outcome = tokio::select! {
            biased;
            outcome = &mut round.scan => outcome.ok(),
            () = self.stream.wake.notified() => return,
        };
        self.finish_scan(outcome);
    }

    /// Closes the open round. The outcome is missing if the step that held the scan panicked.
    fn finish_scan(&mut self, outcome: Option<ScanOutcome>) {
        self.failure = match outcome {
            Some(Ok(scanned)) => self.close_round(&scanned).err().map(Arc::new),
            Some(Err(error)) => Some(error),
            None => Some(Arc::new(StorageError::Engine("a read did not complete".into()).into())),
        };
    }

    /// Returns the storage error that ended [`WatchOutput::next`]. Another member may still be able
    /// to serve the watch.
    pub fn failure(&self) -> Option<&ReadError> {
        self.failure.as_deref()
    }

    fn deliver(&mut self, targets: &[(i64, bool)], batches: &[Arc<EventBatch>]) {
        let Some(revision) = batches.last().map(|batch| batch.last) else { return };
        match concatenate_batches(batches, &*self.shared.history) {
            Ok(events) => {
                for (id, fragment) in targets {
                    self.emit(*id, *fragment, revision, &events);
                }
                let events: usize = batches.iter().map(|batch| batch.events).sum();
                self.shared.counters.events_total.add(events * targets.len());
            }
            Err(error) => self.failure = Some(Arc::new(error)),
        }
    }

    /// Prepares the response, or its fragments, that delivers these events to a watcher.
    pub(crate) fn emit(
        &mut self,
        id: i64,
        fragment: bool,
        revision: Revision,
        events: &EncodedEvents,
    ) {
        if !fragment {
            self.ready.push_back(response::events(id, revision, false, events.clone()));
            return;
        }
        let bytes_max = self.shared.limits.fragment_bytes_max.saturating_sub(ENVELOPE_BYTES_MAX);
        let pieces = fragments(events, bytes_max);
        let last = pieces.len() - 1;
        for (place, piece) in pieces.into_iter().enumerate() {
            self.ready.push_back(response::events(id, revision, place < last, piece));
        }
    }
}

impl Drop for WatchOutput {
    fn drop(&mut self) {
        self.shared.close(&self.stream);
    }
}

/// Concatenates the encoded events of all batches.
fn concatenate_batches(
    batches: &[Arc<EventBatch>],
    history: &dyn History,
) -> Result<EncodedEvents, ReadError> {
    if let [single] = batches {
        return single.encoded(history);
    }
    let bytes = batches.iter().map(|batch| batch.weight_bytes).sum();
    let mut builder = EncodedEventsBuilder::with_capacity(bytes);
    for batch in batches {
        builder.push_encoded(&batch.encoded(history)?);
    }
    Ok(builder.finish())
}

/// Yields to other tasks once, independently of the async runtime.
async fn yield_once() {
    let mut yielded = false;
    poll_fn(|context| match yielded {
        true => Poll::Ready(()),
        false => {
            yielded = true;
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await;
}
