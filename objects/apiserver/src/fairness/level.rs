//! The seats of one priority level, and the tickets of the requests that hold or wait for seats.
//!
//! Invariant: dropping a ticket at any time releases its seats or its position in the queue.

use std::sync::Arc;
use std::time::Duration;

use api_base::access::action::Action;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::RequestClass;
use super::metrics::RejectReason;
use super::queues::{FairQueues, QueuePosition};
use super::shares::LevelSettings;

/// A priority level: a concurrency limit, measured in seats, with queues for waiting requests.
#[derive(Debug)]
pub(super) struct PriorityLevel {
    pub(super) name: String,
    state: Mutex<LevelState>,
}

/// The mutable state of a priority level. `limit`, `taken` and `demand` are measured in seats, the
/// unit of request concurrency.
#[derive(Debug, Default)]
struct LevelState {
    settings: LevelSettings,
    /// The current limit, including borrowed seats and excluding lent seats.
    limit: u64,
    taken: u64,
    /// The recent peak of the number of seats in use or requested.
    demand: u64,
    queues: FairQueues,
}

impl LevelState {
    /// Returns a predicate for whether a request with a given number of seats may start. A request
    /// may always start if nothing else is running, however many seats it needs.
    fn fits(&self) -> impl Fn(u64) -> bool + use<> {
        let is_open = self.settings.is_exempt || self.taken == 0;
        let free = self.limit.saturating_sub(self.taken);
        move |seats| is_open || seats <= free
    }

    fn dispatch(&mut self) {
        while let Some(seats) = self.queues.start_next(self.fits()) {
            self.taken += seats;
        }
    }
}

impl PriorityLevel {
    pub(super) fn new(name: &str) -> Arc<Self> {
        Arc::new(Self { name: name.to_owned(), state: Mutex::default() })
    }

    pub(super) fn configure(&self, settings: LevelSettings) {
        let mut state = self.state.lock();
        if state.settings != settings {
            (state.settings, state.limit) = (settings, settings.nominal);
            state.dispatch();
        }
    }

    pub(super) fn set_limit(&self, seats: u64) {
        let mut state = self.state.lock();
        state.limit = seats;
        state.dispatch();
    }

    /// Returns the settings and the current limit.
    pub(super) fn limits(&self) -> (LevelSettings, u64) {
        let state = self.state.lock();
        (state.settings, state.limit)
    }

    /// Returns the settings and the peak demand, and then decays that demand by a tenth.
    pub(super) fn take_demand(&self) -> (LevelSettings, u64) {
        let mut state = self.state.lock();
        let demand = state.demand;
        state.demand = (demand * 9 / 10).max(state.taken + state.queues.waiting_seats);
        (state.settings, demand)
    }
}

/// A request that is running or waiting to run.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    class: &'a RequestClass,
    seats: u64,
    /// The request's queue position, and the time at which it started waiting or running. `None` if
    /// the request never waited.
    queued: Option<(QueuePosition, Instant)>,
    /// The rejection reason to record if the request ends while waiting. `None` once the request is
    /// running.
    rejection: Option<RejectReason>,
}

impl RequestClass {
    /// Acquires seats for a request, waiting at most for the given timeout. Returns `None` if the
    /// request is rejected.
    pub(crate) async fn admit(
        &self,
        action: &Action<'_>,
        seats: u64,
        timeout: Duration,
    ) -> Option<Ticket<'_>> {
        let (seats, joined) = {
            let mut state = self.level.state.lock();
            let seats = seats.min(state.settings.width_max).max(1);
            state.demand = state.demand.max(state.taken + state.queues.waiting_seats + seats);
            if state.queues.waiting_seats == 0 && state.fits()(seats) {
                state.taken += seats;
                self.counters.record_started(seats, Duration::ZERO);
                return Some(Ticket { class: self, seats, queued: None, rejection: None });
            }
            let shape = state.settings.queues.ok_or(RejectReason::ConcurrencyLimit);
            let joined = shape.and_then(|shape| {
                state.queues.join(shape, self.flow(action), seats).ok_or(RejectReason::QueueFull)
            });
            state.dispatch();
            (seats, joined)
        };
        let (position, turn) =
            joined.inspect_err(|reason| self.counters.record_rejected(*reason)).ok()?;
        self.counters.add_waiting(1);
        let (since, rejection) = (Instant::now(), Some(RejectReason::Cancellation));
        let mut ticket = Ticket { class: self, seats, queued: Some((position, since)), rejection };
        if tokio::time::timeout(timeout, turn).await.is_err() {
            ticket.rejection.replace(RejectReason::Timeout);
            return None;
        }
        self.counters.add_waiting(-1);
        self.counters.record_started(seats, since.elapsed());
        (ticket.queued, ticket.rejection) = (Some((position, Instant::now())), None);
        Some(ticket)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let counters = &self.class.counters;
        match self.rejection {
            None => counters.record_finished(self.seats),
            Some(reason) => {
                counters.add_waiting(-1);
                counters.record_rejected(reason);
            }
        }
        let mut state = self.class.level.state.lock();
        let had_seats = self.queued.is_none_or(|(position, since)| {
            let ran = if self.rejection.is_none() { since.elapsed() } else { Duration::ZERO };
            state.queues.leave(position, self.seats, ran)
        });
        if had_seats {
            state.taken -= self.seats;
        }
        state.dispatch();
    }
}
