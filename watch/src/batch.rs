//! A batch of one group's events from one or more revisions, encoded once for all of the group's
//! watchers.
//!
//! Invariants: a batch never splits a revision, and is sent as one response. A batch without
//! previous values is encoded when it is created. A batch with previous values is encoded by its
//! first reader, in that reader's task, because those values are read from history. The encoded
//! bytes are cached for other readers only if they fit into the batch's accounted size; otherwise a
//! small event with a large previous value could exceed every limit. Events are cloned out of their
//! revision, so a batch keeps only its own events in memory.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use proto::mvccpb::event::EventType;
use proto::spliced::{EncodedEvents, EncodedEventsBuilder};
use store::{Event, EventKind, ReadError, Revision, RevisionEvents};

use crate::history::History;
use crate::limits::{
    BATCH_OVERHEAD_BYTES, DELETES_WITH_PREVIOUS_MAX, PREVIOUS_OF_DELETE_BYTES,
    PREVIOUS_OF_PUT_BYTES,
};

/// A group's events that are delivered together.
#[derive(Debug)]
pub(crate) struct EventBatch {
    /// The revision of the first event.
    pub(crate) first: Revision,
    /// The revision of the last event.
    pub(crate) last: Revision,
    /// The number of events in the batch.
    pub(crate) events: usize,
    /// The size that the batch counts for in queue limits. *Units*: bytes.
    pub(crate) weight_bytes: usize,
    /// The number of queues that hold the batch.
    holders: AtomicUsize,
    body: Body,
}

#[derive(Debug)]
enum Body {
    Encoded(EncodedEvents),
    WithPrevious { events: Vec<(Revision, Event)>, encoded: OnceLock<EncodedEvents> },
}

impl EventBatch {
    /// Records that a queue holds this batch. Returns the bytes that this adds to the hub's memory:
    /// the events count only for the first queue.
    pub(crate) fn hold(&self) -> usize {
        let is_first = self.holders.fetch_add(1, Ordering::AcqRel) == 0;
        if is_first { self.weight_bytes } else { BATCH_OVERHEAD_BYTES }
    }

    /// Reverses [`EventBatch::hold`]. Returns the bytes that this frees.
    pub(crate) fn release(&self) -> usize {
        let is_last = self.holders.fetch_sub(1, Ordering::AcqRel) == 1;
        if is_last { self.weight_bytes } else { BATCH_OVERHEAD_BYTES }
    }

    /// Returns whether the batch is already encoded, so that its size is known. Previous values are
    /// read later and may be large.
    pub(crate) fn is_encoded(&self) -> bool {
        matches!(self.body, Body::Encoded(_))
    }

    /// Returns the encoded events, reading previous values from history if needed.
    ///
    /// *Errors*: the member's storage failed. Compacted previous values are omitted.
    pub(crate) fn encoded(&self, history: &dyn History) -> Result<EncodedEvents, ReadError> {
        let (events, cell) = match &self.body {
            Body::Encoded(encoded) => return Ok(encoded.clone()),
            Body::WithPrevious { events, encoded } => (events, encoded),
        };
        if let Some(encoded) = cell.get() {
            return Ok(encoded.clone());
        }
        let mut builder = EncodedEventsBuilder::with_capacity(self.weight_bytes);
        for (revision, event) in events {
            let previous = read_previous_value(history, *revision, event)?;
            builder.push(kind(event.kind), &event.kv, previous.as_deref());
        }
        let encoded = builder.finish();
        if encoded.len() <= self.weight_bytes {
            // If another reader has filled the cache first, it stored the same bytes.
            let _ = cell.set(encoded.clone());
        }
        Ok(encoded)
    }
}

fn read_previous_value(
    history: &dyn History,
    revision: Revision,
    event: &Event,
) -> Result<Option<bytes::Bytes>, ReadError> {
    if event.created {
        return Ok(None);
    }
    match history.value_at(&event.key, Revision(revision.0 - 1)) {
        Ok(value) => Ok(value),
        // Compat: etcd omits the previous value if it has been compacted.
        Err(ReadError::Compacted { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn kind(kind: EventKind) -> EventType {
    match kind {
        EventKind::Put => EventType::Put,
        EventKind::Delete => EventType::Delete,
    }
}

/// The position of an event: the index of its revision, and its index within that revision.
pub(crate) type EventPosition = (u32, u32);

/// Builds batches from one list of revisions for any number of groups.
pub(crate) struct Encoder<'a> {
    revisions: &'a [RevisionEvents],
    response_bytes_max: usize,
    /// A cache of encoded events, shared by all groups. It is allocated when the first event is
    /// encoded.
    encoded: Vec<Vec<Option<EncodedEvents>>>,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder for these revisions. A batch ends with the revision that reaches
    /// `response_bytes_max`.
    pub(crate) fn new(revisions: &'a [RevisionEvents], response_bytes_max: usize) -> Self {
        Self { revisions, response_bytes_max, encoded: Vec::new() }
    }

    /// Builds the batches for a group from its matching events, which must be in order.
    pub(crate) fn batches(
        &mut self,
        picks: &[EventPosition],
        prev_kv: bool,
    ) -> Vec<Arc<EventBatch>> {
        let mut batches = Vec::new();
        let mut rest = picks;
        while !rest.is_empty() {
            let (now, later) = rest.split_at(self.first_batch_len(rest, prev_kv));
            batches.push(Arc::new(self.batch(now, prev_kv)));
            rest = later;
        }
        batches
    }

    /// Returns how many of the events go into the first batch: whole revisions, until the size
    /// limit is reached.
    fn first_batch_len(&self, picks: &[EventPosition], prev_kv: bool) -> usize {
        let (mut bytes, mut deletes) = (0, 0);
        for (place, pick) in picks.iter().enumerate() {
            let full = bytes >= self.response_bytes_max
                || (prev_kv && deletes >= DELETES_WITH_PREVIOUS_MAX);
            if full && picks[place - 1].0 != pick.0 {
                return place;
            }
            let event = self.event(*pick);
            bytes += weight(event, prev_kv);
            deletes += usize::from(event.kind == EventKind::Delete);
        }
        picks.len()
    }

    fn batch(&mut self, picks: &[EventPosition], prev_kv: bool) -> EventBatch {
        let (first, last) = (picks[0].0, picks[picks.len() - 1].0);
        let bytes: usize = picks.iter().map(|pick| weight(self.event(*pick), prev_kv)).sum();
        let body = match prev_kv {
            true => Body::WithPrevious {
                events: picks.iter().map(|pick| self.event_with_revision(*pick)).collect(),
                encoded: OnceLock::new(),
            },
            false => Body::Encoded(self.join(picks)),
        };
        EventBatch {
            first: self.revisions[first as usize].revision,
            last: self.revisions[last as usize].revision,
            events: picks.len(),
            weight_bytes: bytes + BATCH_OVERHEAD_BYTES,
            holders: AtomicUsize::new(0),
            body,
        }
    }

    fn join(&mut self, picks: &[EventPosition]) -> EncodedEvents {
        if let [single] = picks {
            return self.encode(*single);
        }
        let len = picks.iter().map(|pick| weight(self.event(*pick), false)).sum();
        let mut builder = EncodedEventsBuilder::with_capacity(len);
        for pick in picks {
            let encoded = self.encode(*pick);
            builder.push_encoded(&encoded);
        }
        builder.finish()
    }

    fn encode(&mut self, pick: EventPosition) -> EncodedEvents {
        if self.encoded.is_empty() {
            let none = |revision: &RevisionEvents| vec![None; revision.events.len()];
            self.encoded = self.revisions.iter().map(none).collect();
        }
        let (revision, place) = (pick.0 as usize, pick.1 as usize);
        let event = &self.revisions[revision].events[place];
        self.encoded[revision][place]
            .get_or_insert_with(|| EncodedEvents::one(kind(event.kind), &event.kv, None))
            .clone()
    }

    fn event_with_revision(&self, pick: EventPosition) -> (Revision, Event) {
        (self.revisions[pick.0 as usize].revision, self.event(pick).clone())
    }

    fn event(&self, pick: EventPosition) -> &'a Event {
        &self.revisions[pick.0 as usize].events[pick.1 as usize]
    }
}

/// Returns the accounted size of an event. It is an estimate if the previous value is still to be
/// read. *Units*: bytes.
fn weight(event: &Event, prev_kv: bool) -> usize {
    let encoded = EncodedEvents::one_len(kind(event.kind), &event.kv, None);
    match (prev_kv, event.kind) {
        (false, _) => encoded,
        (true, EventKind::Put) => 2 * encoded + PREVIOUS_OF_PUT_BYTES,
        (true, EventKind::Delete) => encoded + PREVIOUS_OF_DELETE_BYTES,
    }
}
