//! A batch of one group's events from one or more revisions, encoded once for all of the group's
//! watchers.
//!
//! Invariants: a batch never splits a revision. A batch without previous values is encoded when it
//! is created, and is sent as one response. A batch with previous values is encoded by its readers
//! (see [`crate::previous`]), and never owns those values, so its weight is its real size. Events
//! are cloned out of their revision, so a batch keeps only its own events in memory.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use proto::mvccpb::event::EventType;
use proto::spliced::{EncodedEvents, EncodedEventsBuilder};
use store::{Event, EventKind, Revision, RevisionEvents};

use crate::limits::BATCH_OVERHEAD_BYTES;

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
    WithPrevious { events: Vec<(Revision, Event)>, shared: Mutex<Vec<(usize, Weak<Run>)>> },
}

/// Consecutive events of a batch with their previous values, up to the revision that fills a
/// response. All streams that need a run at the same time share its reads and its memory.
#[derive(Debug, Default)]
pub(crate) struct Run {
    /// The events that have been read, until the run is complete.
    pub(crate) partial: Mutex<EventPieces>,
    /// The encoded events of the complete run, and their number.
    pub(crate) complete: OnceLock<(EncodedEvents, usize)>,
}

/// Encoded events that are still to be concatenated.
#[derive(Debug, Default)]
pub(crate) struct EventPieces {
    pub(crate) pieces: Vec<EncodedEvents>,
    pub(crate) bytes: usize,
    pub(crate) events: usize,
}

impl EventPieces {
    pub(crate) fn push(&mut self, piece: EncodedEvents, events: usize) {
        self.bytes += piece.len();
        self.events += events;
        self.pieces.push(piece);
    }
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

    /// Returns whether any queue holds the batch.
    pub(crate) fn is_queued(&self) -> bool {
        self.holders.load(Ordering::Acquire) > 0
    }

    /// Returns the encoded events, unless they need previous values.
    pub(crate) fn encoded(&self) -> Option<&EncodedEvents> {
        match &self.body {
            Body::Encoded(encoded) => Some(encoded),
            Body::WithPrevious { .. } => None,
        }
    }

    /// Returns the events that need previous values.
    pub(crate) fn unencoded_events(&self) -> &[(Revision, Event)] {
        match &self.body {
            Body::Encoded(_) => &[],
            Body::WithPrevious { events, .. } => events,
        }
    }

    /// Returns the run that begins with this event. It is empty unless another reader keeps it
    /// alive.
    pub(crate) fn run_at(&self, position: usize) -> Arc<Run> {
        let Body::WithPrevious { shared, .. } = &self.body else { return Arc::default() };
        let mut shared = shared.lock();
        if let Some(run) = shared.iter().filter(|it| it.0 == position).find_map(|it| it.1.upgrade())
        {
            return run;
        }
        let run = Arc::default();
        shared.retain(|(_, run)| run.strong_count() > 0);
        shared.push((position, Arc::downgrade(&run)));
        run
    }
}

/// Concatenates encoded events. A single piece is not copied.
pub(crate) fn concatenate<'a>(
    pieces: impl Iterator<Item = &'a EncodedEvents> + Clone,
) -> EncodedEvents {
    let mut first_two = pieces.clone();
    if let (Some(single), None) = (first_two.next(), first_two.next()) {
        return single.clone();
    }
    let bytes = pieces.clone().map(EncodedEvents::len).sum();
    let mut builder = EncodedEventsBuilder::with_capacity(bytes);
    pieces.for_each(|piece| builder.push_encoded(piece));
    builder.finish()
}

pub(crate) fn kind(kind: EventKind) -> EventType {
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
        let mut bytes = 0;
        for (place, pick) in picks.iter().enumerate() {
            if bytes >= self.response_bytes_max && picks[place - 1].0 != pick.0 {
                return place;
            }
            bytes += weight(self.event(*pick), prev_kv);
        }
        picks.len()
    }

    fn batch(&mut self, picks: &[EventPosition], prev_kv: bool) -> EventBatch {
        let (first, last) = (picks[0].0, picks[picks.len() - 1].0);
        let bytes: usize = picks.iter().map(|pick| weight(self.event(*pick), prev_kv)).sum();
        let body = match prev_kv {
            true => Body::WithPrevious {
                events: picks.iter().map(|pick| self.event_with_revision(*pick)).collect(),
                shared: Mutex::default(),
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

/// Returns the memory that an event takes in a batch. *Units*: bytes.
fn weight(event: &Event, prev_kv: bool) -> usize {
    match prev_kv {
        true => event.kv.len() + size_of::<(Revision, Event)>(),
        false => EncodedEvents::one_len(kind(event.kind), &event.kv, None),
    }
}
