//! The seats of one priority level, and the tickets of the requests that hold or await them.
//!
//! Invariant: dropping a ticket gives back its seats or its place, whenever that happens.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::RequestClass;
use super::metrics::RejectReason;
use super::queues::{FairQueues, QueuePlace};
use super::shares::LevelSettings;
use crate::access::action::Action;

/// See the module's page.
#[derive(Debug)]
pub(super) struct PriorityLevel {
    pub(super) name: String,
    state: Mutex<LevelState>,
}

/// Numbers are seats.
#[derive(Debug, Default)]
struct LevelState {
    settings: LevelSettings,
    /// With what is borrowed, and without what is lent.
    limit: u64,
    taken: u64,
    /// The most that were wanted at one time, lately.
    demand: u64,
    queues: FairQueues,
}

impl LevelState {
    /// Whether a request of so many seats may start. One alone always may, however wide.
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

    /// The settings and the current limit.
    pub(super) fn limits(&self) -> (LevelSettings, u64) {
        let state = self.state.lock();
        (state.settings, state.limit)
    }

    /// The settings and the demand, which then fades by a tenth.
    pub(super) fn take_demand(&self) -> (LevelSettings, u64) {
        let mut state = self.state.lock();
        let demand = state.demand;
        state.demand = (demand * 9 / 10).max(state.taken + state.queues.waiting_seats);
        (state.settings, demand)
    }
}

/// A request that runs, or waits to.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    class: &'a RequestClass,
    seats: u64,
    /// Its place, and since when it waits or runs; `None` if it never waited.
    queued: Option<(QueuePlace, Instant)>,
    /// What it is counted as if it ends now; none once it runs.
    rejection: Option<RejectReason>,
}

impl RequestClass {
    /// Takes seats for a request, and waits for them for so long. None if the request is refused.
    pub(crate) async fn admit(
        &self,
        action: &Action<'_>,
        seats: u64,
        patience: Duration,
    ) -> Option<Ticket<'_>> {
        let (seats, joined) = {
            let mut state = self.level.state.lock();
            let seats = seats.min(state.settings.width_max).max(1);
            state.demand = state.demand.max(state.taken + state.queues.waiting_seats + seats);
            if state.queues.waiting_seats == 0 && state.fits()(seats) {
                state.taken += seats;
                self.counters.started(seats, Duration::ZERO);
                return Some(Ticket { class: self, seats, queued: None, rejection: None });
            }
            let shape = state.settings.queues.ok_or(RejectReason::ConcurrencyLimit);
            let joined = shape.and_then(|shape| {
                state.queues.join(shape, self.flow(action), seats).ok_or(RejectReason::QueueFull)
            });
            state.dispatch();
            (seats, joined)
        };
        let (place, turn) = joined.inspect_err(|reason| self.counters.rejected(*reason)).ok()?;
        self.counters.add_waiting(1);
        let (since, rejection) = (Instant::now(), Some(RejectReason::Cancellation));
        let mut ticket = Ticket { class: self, seats, queued: Some((place, since)), rejection };
        if tokio::time::timeout(patience, turn).await.is_err() {
            ticket.rejection.replace(RejectReason::Timeout);
            return None;
        }
        self.counters.add_waiting(-1);
        self.counters.started(seats, since.elapsed());
        (ticket.queued, ticket.rejection) = (Some((place, Instant::now())), None);
        Some(ticket)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let counters = &self.class.counters;
        match self.rejection {
            None => counters.ended(self.seats),
            Some(reason) => {
                counters.add_waiting(-1);
                counters.rejected(reason);
            }
        }
        let mut state = self.class.level.state.lock();
        let had_seats = self.queued.is_none_or(|(place, since)| {
            let ran = if self.rejection.is_none() { since.elapsed() } else { Duration::ZERO };
            state.queues.leave(place, self.seats, ran)
        });
        if had_seats {
            state.taken -= self.seats;
        }
        state.dispatch();
    }
}
