//! Turns batches of events into the responses of a stream's watchers.
//!
//! Invariants: an unfinished delivery precedes everything else that the stream has to send. At
//! most one response with previous values is read ahead of the client.

use std::sync::Arc;

use proto::spliced::EncodedEvents;
use store::Revision;

use super::{WatchOutput, incomplete_read};
use crate::batch::{EventBatch, concatenate};
use crate::fragment::fragments;
use crate::previous::Delivery;
use crate::response;
use crate::watcher::Recipient;

/// The maximum size of a response without its events: the header, ID and flags. *Units*: bytes.
const ENVELOPE_BYTES_MAX: usize = 64;

impl WatchOutput {
    /// Delivers batches from the queue, which all belong to one group.
    pub(super) fn deliver_live(
        &mut self,
        recipients: Vec<Recipient>,
        batches: Vec<Arc<EventBatch>>,
    ) {
        let Some(last) = batches.last() else { return };
        if last.encoded().is_some() {
            let encoded = concatenate(batches.iter().filter_map(|batch| batch.encoded()));
            let events = batches.iter().map(|batch| batch.events).sum();
            return self.emit(&recipients, last.last, &encoded, events);
        }
        self.deliveries.push_back(Delivery::new(recipients, batches, None));
    }

    /// Delivers a batch from history, with the revision `header` in its responses.
    pub(super) fn deliver_past(
        &mut self,
        recipients: &[Recipient],
        batch: &Arc<EventBatch>,
        header: Revision,
    ) {
        if let Some(encoded) = batch.encoded() {
            return self.emit(recipients, header, encoded, batch.events);
        }
        let batches = vec![Arc::clone(batch)];
        self.deliveries.push_back(Delivery::new(recipients.to_vec(), batches, Some(header)));
    }

    /// Submits the oldest unfinished delivery, unless its watchers have been canceled.
    pub(super) fn submit_delivery(&mut self) {
        let Some(mut delivery) = self.deliveries.pop_front() else { return };
        self.drop_canceled_recipients(&mut delivery);
        if !delivery.recipients.is_empty() {
            self.submitted = Some(self.shared.previous_values.submit(delivery));
        }
    }

    /// Waits for the next response of the submitted delivery. *Cancellation*: loses nothing.
    pub(super) async fn receive_delivery(&mut self) {
        let Some(submitted) = &mut self.submitted else { return };
        let outcome = submitted.await;
        self.submitted = None;
        match outcome {
            Ok(Ok(delivery)) => self.emit_response_of(delivery),
            Ok(Err(error)) => self.failure = Some(Arc::new(error)),
            Err(_) => self.failure = Some(incomplete_read()),
        }
    }

    fn drop_canceled_recipients(&self, delivery: &mut Delivery) {
        let state = self.stream.state.lock();
        delivery.recipients.retain(|one| state.has_watcher(one.id, one.serial));
    }

    fn emit_response_of(&mut self, mut delivery: Delivery) {
        // The server may have canceled a watcher while its previous values were read.
        self.drop_canceled_recipients(&mut delivery);
        let response = delivery.take_response();
        self.emit(&delivery.recipients, response.header, &response.encoded, response.events);
        if delivery.has_unread_events() {
            self.deliveries.push_front(delivery);
        }
    }

    /// Prepares the response, or its fragments, that delivers these events to each watcher.
    fn emit(
        &mut self,
        recipients: &[Recipient],
        header: Revision,
        encoded: &EncodedEvents,
        events: usize,
    ) {
        self.shared.counters.events_total.add(events * recipients.len());
        let bytes_max = self.shared.limits.fragment_bytes_max.saturating_sub(ENVELOPE_BYTES_MAX);
        for &Recipient { id, fragment, .. } in recipients {
            if !fragment {
                self.ready.push_back(response::events(id, header, false, encoded.clone()));
                continue;
            }
            let pieces = fragments(encoded, bytes_max);
            let last = pieces.len() - 1;
            for (place, piece) in pieces.into_iter().enumerate() {
                self.ready.push_back(response::events(id, header, place < last, piece));
            }
        }
    }
}
