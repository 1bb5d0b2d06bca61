//! Builds responses with previous values, which are read from history only when a client is ready
//! for them.
//!
//! Invariants:
//! - A response consists of whole [runs](Run), which count the real size of their values.
//! - A [turn](Delivery::read_turn) reads a bounded number of values and bytes. The waiting
//!   deliveries take turns, so a large one delays another by one turn at a time. Streams that keep
//!   up go first.
//! - No queue holds a previous value. A run lives while a stream sends it, or while it is in a
//!   cache of a fixed size.
//!
//! Must not know: queues, or the thread that runs the steps.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::spliced::{EncodedEvents, EncodedEventsBuilder};
use store::{Event, ReadError, Revision};
use tokio::sync::{Notify, oneshot};

use crate::batch::{EventBatch, EventPieces, Run, concatenate, kind};
use crate::history::History;
use crate::limits::{
    BATCH_OVERHEAD_BYTES, PREVIOUS_CACHE_BYTES_MAX, PREVIOUS_TURN_EVENTS_MAX,
    PREVIOUS_TURNS_PER_STEP,
};
use crate::watcher::Recipient;

/// A delivery whose next response is complete, or the storage error that ended it.
pub(crate) type DeliveryOutcome = Result<Delivery, ReadError>;

/// Reads the previous values for all streams of a hub.
pub(crate) struct PreviousValues {
    history: Arc<dyn History>,
    response_bytes_max: usize,
    waiting: Mutex<TurnQueues>,
    submitted: Notify,
    cache: Mutex<RunCache>,
}

type WaitingDelivery = (Delivery, oneshot::Sender<DeliveryOutcome>);

/// The deliveries that wait for a turn, in order.
#[derive(Default)]
struct TurnQueues {
    /// Live deliveries with few events.
    small: VecDeque<WaitingDelivery>,
    bulk: VecDeque<WaitingDelivery>,
}

impl TurnQueues {
    fn is_empty(&self) -> bool {
        self.small.is_empty() && self.bulk.is_empty()
    }

    /// Removes the delivery for a turn of a step. The last turn keeps bulk reads from starving.
    fn take(&mut self, turn: usize) -> Option<WaitingDelivery> {
        if turn + 1 == PREVIOUS_TURNS_PER_STEP && !self.bulk.is_empty() {
            return self.bulk.pop_front();
        }
        self.small.pop_front().or_else(|| self.bulk.pop_front())
    }
}

/// Keeps the newest runs alive for the other streams that have queued their batches.
#[derive(Default)]
struct RunCache {
    runs: VecDeque<RunBytes>,
    bytes: usize,
}

/// Batches with previous values that some watchers of a stream receive, in one or more responses.
pub(crate) struct Delivery {
    pub(crate) recipients: Vec<Recipient>,
    /// The revision in the headers. `None` stands for the last revision of each response.
    header: Option<Revision>,
    /// The batches that have not been read completely.
    batches: VecDeque<Arc<EventBatch>>,
    /// The first event of the first batch that is in no response yet.
    position: usize,
    /// The run at that position, once this delivery has begun to read it.
    run: Option<Arc<Run>>,
    response: EventPieces,
    /// The revision of the response's last event.
    last: Revision,
}

/// The events of one response.
pub(crate) struct CompleteResponse {
    pub(crate) header: Revision,
    pub(crate) encoded: EncodedEvents,
    pub(crate) events: usize,
}

impl PreviousValues {
    pub(crate) fn new(history: Arc<dyn History>, response_bytes_max: usize) -> Self {
        let (waiting, submitted, cache) = Default::default();
        Self { history, response_bytes_max, waiting, submitted, cache }
    }

    /// Queues a delivery until its next response is complete. Dropping the receiver cancels it.
    pub(crate) fn submit(&self, delivery: Delivery) -> oneshot::Receiver<DeliveryOutcome> {
        let (reply, outcome) = oneshot::channel();
        if delivery.is_small_and_live() {
            self.waiting.lock().small.push_back((delivery, reply));
        } else {
            self.waiting.lock().bulk.push_back((delivery, reply));
        }
        self.submitted.notify_one();
        outcome
    }

    /// Waits until a delivery is queued.
    pub(crate) async fn wait(&self) {
        while self.waiting.lock().is_empty() {
            self.submitted.notified().await;
        }
    }

    /// Gives some turns to the queued deliveries. Returns false if there were none.
    pub(crate) fn step(&self) -> bool {
        for turn in 0..PREVIOUS_TURNS_PER_STEP {
            let Some((mut delivery, reply)) = self.waiting.lock().take(turn) else {
                return turn > 0;
            };
            if reply.is_closed() {
                continue;
            }
            match delivery.read_turn(self) {
                Ok(false) => self.waiting.lock().bulk.push_back((delivery, reply)),
                // The stream may have been closed.
                result => drop(reply.send(result.map(|_| delivery))),
            }
        }
        true
    }

    /// Continues the run that begins at `position`, until it is complete or the turn ends.
    fn read_run(
        &self,
        batch: &EventBatch,
        position: usize,
        run: &Arc<Run>,
        turn: &mut ReadTurn,
    ) -> Result<(), ReadError> {
        // Another reader holds the lock for one turn, and saves this reader the same work.
        let mut partial = run.partial.lock();
        if run.complete.get().is_some() {
            return Ok(());
        }
        let events = &batch.unencoded_events()[position..];
        let is_complete = |count: usize, bytes: usize| {
            let is_full = count > 0 && bytes >= self.response_bytes_max;
            count == events.len() || is_full && events[count].0 != events[count - 1].0
        };
        let mut read = Vec::new();
        let mut read_bytes = 0;
        while !is_complete(partial.events + read.len(), partial.bytes + read_bytes) && turn.lasts()
        {
            let (revision, event) = &events[partial.events + read.len()];
            let previous = self.read(*revision, event)?;
            let bytes = EncodedEvents::one_len(kind(event.kind), &event.kv, previous.as_deref());
            turn.count(bytes);
            read_bytes += bytes;
            read.push((event, previous));
        }
        let mut builder = EncodedEventsBuilder::with_capacity(read_bytes);
        for (event, previous) in &read {
            builder.push(kind(event.kind), &event.kv, previous.as_deref());
        }
        partial.push(builder.finish(), read.len());
        if is_complete(partial.events, partial.bytes) {
            let EventPieces { pieces, events, bytes } = std::mem::take(&mut *partial);
            run.complete.get_or_init(|| (concatenate(pieces.iter()), events));
            if batch.is_queued() && bytes < PREVIOUS_CACHE_BYTES_MAX {
                self.cache.lock().insert(RunBytes(Arc::clone(run)));
            }
        }
        Ok(())
    }

    fn read(&self, revision: Revision, event: &Event) -> Result<Option<Bytes>, ReadError> {
        if event.created {
            return Ok(None);
        }
        match self.history.value_at(&event.key, Revision(revision.0 - 1)) {
            // Compat: etcd omits the previous value if it has been compacted.
            Err(ReadError::Compacted { .. }) => Ok(None),
            result => result,
        }
    }
}

impl Delivery {
    pub(crate) fn new(
        recipients: Vec<Recipient>,
        batches: Vec<Arc<EventBatch>>,
        header: Option<Revision>,
    ) -> Self {
        let (position, run, response, last) = Default::default();
        Self { recipients, header, batches: batches.into(), position, run, response, last }
    }

    fn is_small_and_live(&self) -> bool {
        let events: usize = self.batches.iter().map(|batch| batch.events).sum();
        self.header.is_none() && events <= PREVIOUS_TURN_EVENTS_MAX
    }

    /// Returns whether events remain to be read.
    pub(crate) fn has_unread_events(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Reads some previous values. Returns whether the next response is complete.
    ///
    /// *Errors*: the member's storage failed.
    pub(crate) fn read_turn(&mut self, values: &PreviousValues) -> Result<bool, ReadError> {
        let bytes_max = values.response_bytes_max;
        let mut turn = ReadTurn { events: PREVIOUS_TURN_EVENTS_MAX, bytes: bytes_max.max(1) };
        while let Some(batch) = self.batches.front() {
            let fits =
                |bytes| self.response.events == 0 || self.response.bytes + bytes <= bytes_max;
            if !fits(1) {
                break;
            }
            let run = self.run.get_or_insert_with(|| batch.run_at(self.position));
            values.read_run(batch, self.position, run, &mut turn)?;
            let Some((encoded, events)) = run.complete.get() else { return Ok(false) };
            if !fits(encoded.len()) {
                break;
            }
            let bytes = Bytes::from_owner(RunBytes(Arc::clone(run)));
            self.response.push(EncodedEvents { bytes }, *events);
            self.position += events;
            self.last = batch.unencoded_events()[self.position - 1].0;
            self.run = None;
            if self.position == batch.events {
                self.batches.pop_front();
                self.position = 0;
            }
        }
        Ok(true)
    }

    /// Removes the response that [`Delivery::read_turn`] has completed.
    pub(crate) fn take_response(&mut self) -> CompleteResponse {
        let EventPieces { pieces, events, .. } = std::mem::take(&mut self.response);
        let encoded = concatenate(pieces.iter());
        CompleteResponse { header: self.header.unwrap_or(self.last), encoded, events }
    }
}

impl RunCache {
    fn insert(&mut self, run: RunBytes) {
        let weight = |run: &RunBytes| run.as_ref().len() + BATCH_OVERHEAD_BYTES;
        self.bytes += weight(&run);
        self.runs.push_back(run);
        while self.bytes > PREVIOUS_CACHE_BYTES_MAX
            && let Some(oldest) = self.runs.pop_front()
        {
            self.bytes -= weight(&oldest);
        }
    }
}

/// The encoded events of a complete run. Other streams find the run for as long as these bytes
/// live.
struct RunBytes(Arc<Run>);

impl AsRef<[u8]> for RunBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0.complete.get().expect("the run is complete").0.bytes
    }
}

/// The events and bytes that a turn may still read.
struct ReadTurn {
    events: usize,
    bytes: usize,
}

impl ReadTurn {
    fn lasts(&self) -> bool {
        self.events > 0 && self.bytes > 0
    }

    fn count(&mut self, event_bytes: usize) {
        self.events -= 1;
        self.bytes = self.bytes.saturating_sub(event_bytes);
    }
}
