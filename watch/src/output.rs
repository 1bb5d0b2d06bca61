//! The answers of one client stream, pulled by the client's own task.
//!
//! Invariants: what is pulled is handed out before anything else is pulled, so that the order of
//! the queue and of history reads is the order of the answers. Queue and history take turns, so
//! that neither starves the other. A client that does not pull costs its bounded queue and nothing
//! else.
//!
//! It must not know gRPC: the server fills ids and term into the headers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use proto::spliced::{EncodedEvents, EncodedEventsBuilder, WatchResponse};
use store::{ReadError, Revision};

use crate::batch::EventBatch;
use crate::fragment::fragments;
use crate::history::History;
use crate::hub::SharedHub;
use crate::response;
use crate::stream::{OutputStep, Stream};

/// What an answer may hold besides its events: header, id and flags. *Units*: bytes.
const ENVELOPE_BYTES_MAX: usize = 64;

/// Gives the answers of a stream. Dropping it closes the stream.
pub struct WatchOutput {
    pub(crate) shared: Arc<SharedHub>,
    pub(crate) stream: Arc<Stream>,
    pub(crate) ready: VecDeque<WatchResponse>,
    history_first: bool,
    failure: Option<ReadError>,
}

impl WatchOutput {
    pub(crate) fn new(shared: Arc<SharedHub>, stream: Arc<Stream>) -> Self {
        Self { shared, stream, ready: VecDeque::new(), history_first: false, failure: None }
    }

    /// The next answer of those that came together with the last one.
    pub fn next_ready(&mut self) -> Option<WatchResponse> {
        self.ready.pop_front()
    }

    /// The next answer; waits for one. `None` when history could not be read: see
    /// [`WatchOutput::failure`].
    ///
    /// *Blocking*: reads history in this task, at most one bounded read between two yields.
    /// *Cancellation*: dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<WatchResponse> {
        loop {
            if let Some(answer) = self.ready.pop_front() {
                return Some(answer);
            }
            if self.failure.is_some() {
                return None;
            }
            let step = {
                let response_bytes_max = self.shared.limits.response_bytes_max;
                self.stream.state.lock().step(self.history_first, response_bytes_max)
            };
            self.history_first = !matches!(step, OutputStep::CatchUp);
            match step {
                OutputStep::Answer(answer) => return Some(answer),
                OutputStep::Deliver(targets, batches) => self.deliver(&targets, &batches),
                OutputStep::CatchUp => {
                    self.catch_up().unwrap_or_else(|error| self.failure = Some(error));
                    if self.ready.is_empty() {
                        yield_once().await;
                    }
                }
                OutputStep::Nothing => self.stream.wake.notified().await,
            }
        }
    }

    /// Why [`WatchOutput::next`] ended: this member's storage failed, another one may serve.
    pub fn failure(&self) -> Option<&ReadError> {
        self.failure.as_ref()
    }

    fn deliver(&mut self, targets: &[(i64, bool)], batches: &[Arc<EventBatch>]) {
        let Some(revision) = batches.last().map(|batch| batch.last) else { return };
        match joined(batches, &*self.shared.history) {
            Ok(events) => {
                for (id, fragment) in targets {
                    self.emit(*id, *fragment, revision, &events);
                }
                let events: usize = batches.iter().map(|batch| batch.events).sum();
                self.shared.counters.events_total.add(events * targets.len());
            }
            Err(error) => self.failure = Some(error),
        }
    }

    /// Makes the answer, or its fragments, that give these events to a watcher.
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

/// The events of all batches, encoded one after the other.
fn joined(batches: &[Arc<EventBatch>], history: &dyn History) -> Result<EncodedEvents, ReadError> {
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

/// Lets other tasks run, whatever the runtime is.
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
