//! The responses of one client stream, pulled by the client's own task.
//!
//! Invariants: all pulled responses are returned before more are pulled, so responses keep the
//! order of the queue and of history reads. The queue and history take turns, so neither starves
//! the other. A client that does not read uses only its bounded queue.
//!
//! This module must not know gRPC: the server fills in the IDs and the term in the headers.

mod catch_up;
mod deliver;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use proto::spliced::WatchResponse;
use store::{ReadError, Revision, StorageError};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::previous::{Delivery, DeliveryOutcome};
use crate::registry::SharedHub;
use crate::response;
use crate::scan::ScanOutcome;
use crate::stream::{OutputStep, Stream, Turn};
use catch_up::OpenRound;

/// The response side of a watch stream. Dropping it closes the stream.
pub struct WatchOutput {
    pub(crate) shared: Arc<SharedHub>,
    pub(crate) stream: Arc<Stream>,
    pub(crate) ready: VecDeque<WatchResponse>,
    /// The deliveries whose previous values are still to be read, in order.
    deliveries: VecDeque<Delivery>,
    /// The delivery whose previous values are being read. It precedes `deliveries`.
    submitted: Option<oneshot::Receiver<DeliveryOutcome>>,
    pub(crate) round: Option<OpenRound>,
    /// The target revision of the last round, if its scan reached that revision and its watchers
    /// are still behind.
    pub(crate) scanned_to: Option<Revision>,
    turn: Turn,
    failure: Option<Arc<ReadError>>,
}

impl WatchOutput {
    pub(crate) fn new(shared: Arc<SharedHub>, stream: Arc<Stream>) -> Self {
        Self {
            shared,
            stream,
            ready: VecDeque::new(),
            deliveries: VecDeque::new(),
            submitted: None,
            round: None,
            scanned_to: None,
            turn: Turn::QueueFirst,
            failure: None,
        }
    }

    /// Returns the next response that is already prepared, without waiting.
    pub fn next_ready(&mut self) -> Option<WatchResponse> {
        self.ready.pop_front()
    }

    /// Cancels a watcher on behalf of the server, if its `created` response has been returned. A
    /// later watcher that reuses the ID is left alone. The response follows those that are already
    /// prepared, and precedes every progress notification. No event of the watcher follows it.
    pub fn cancel(&mut self, watch_id: i64) {
        let mut registry = self.shared.registry.lock();
        let mut state = self.stream.state.lock();
        if state.watchers.get(&watch_id).is_some_and(|watcher| watcher.announced) {
            registry.remove(&self.stream, &mut state, watch_id);
            self.ready.push_back(response::canceled(watch_id, registry.published));
        }
    }

    /// Waits for the next response. Returns `None` if history could not be read; see
    /// [`WatchOutput::failure`].
    ///
    /// *Blocking*: never, because the [`crate::Hub`]'s steps do all reading.
    /// *Cancellation*: dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<WatchResponse> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Some(response);
            }
            if self.failure.is_some() {
                return None;
            }
            if self.submitted.is_some() {
                self.receive_delivery().await;
                continue;
            }
            if !self.deliveries.is_empty() {
                self.submit_delivery();
                continue;
            }
            match self.round.as_mut().map(|round| round.scan.try_recv()) {
                Some(Ok(outcome)) => self.finish_scan(Some(outcome)),
                Some(Err(TryRecvError::Closed)) => self.finish_scan(None),
                Some(Err(TryRecvError::Empty)) | None => match self.next_step() {
                    OutputStep::Respond(response) => return Some(response),
                    OutputStep::Deliver(targets, batches) => self.deliver_live(targets, batches),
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
        match outcome {
            Some(Ok(scanned)) => self.close_round(&scanned),
            Some(Err(error)) => self.failure = Some(error),
            None => self.failure = Some(incomplete_read()),
        }
    }

    /// Returns the storage error that ended [`WatchOutput::next`]. Another member may still be able
    /// to serve the watch.
    pub fn failure(&self) -> Option<&ReadError> {
        self.failure.as_deref()
    }
}

impl Drop for WatchOutput {
    fn drop(&mut self) {
        self.shared.close(&self.stream);
    }
}

/// Returns the error for a read whose step has panicked.
fn incomplete_read() -> Arc<ReadError> {
    Arc::new(StorageError::Engine("a read did not complete".into()).into())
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
