//! The state that the clients of a round share: the clock, the counters, and the signals to send a
//! burst of requests and to stop.
//!
//! Must not know: which requests the clients send, and which fault is active.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::sync::watch;
use tonic::Status;

use super::outcome::ErrorOutcome;

/// The state shared by the load clients of a round.
pub(crate) struct RoundLoad {
    seed: u64,
    round: u64,
    /// The prefix of all keys of this load.
    prefix: String,
    started: Instant,
    /// How long a client waits between two operations.
    between: Duration,
    stopped: watch::Sender<bool>,
    /// Announces each burst, and whether it has many large values.
    burst: watch::Sender<bool>,
    in_flight: AtomicU64,
    in_flight_max: AtomicU64,
    acknowledged: AtomicU64,
    /// A counter that each fault increments. Operations record the epoch in which they were sent.
    epoch: AtomicU64,
    acknowledged_of_epoch: Mutex<(u64, u64)>,
    errors: Mutex<Vec<RequestError>>,
}

/// A request that ended with an error.
#[derive(Debug)]
pub(crate) struct RequestError {
    pub(crate) at_ns: u64,
    /// Whether the request was a write that may have taken effect.
    pub(crate) is_outcome_unknown: bool,
    pub(crate) message: String,
}

impl RoundLoad {
    pub(crate) fn new(seed: u64, round: u64) -> Self {
        Self::with_prefix("", seed, round, Instant::now())
    }

    /// Creates a load whose keys all start with `prefix` and whose timestamps count from `started`.
    pub(crate) fn with_prefix(prefix: &str, seed: u64, round: u64, started: Instant) -> Self {
        Self {
            seed,
            round,
            prefix: format!("{prefix}r{round}/"),
            started,
            between: Duration::ZERO,
            stopped: watch::Sender::new(false),
            burst: watch::Sender::new(false),
            in_flight: AtomicU64::new(0),
            in_flight_max: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            acknowledged_of_epoch: Mutex::new((0, 0)),
            errors: Mutex::default(),
        }
    }

    /// Returns this load with clients that pause for `between` after each operation.
    pub(crate) fn with_pauses(self, between: Duration) -> Self {
        Self { between, ..self }
    }

    /// Returns how long a client waits between two operations.
    pub(crate) fn pause(&self) -> Duration {
        self.between
    }

    /// Returns the seeded random number generator of one client.
    pub(crate) fn random(&self, stream: usize) -> ChaCha8Rng {
        ChaCha8Rng::seed_from_u64(self.seed ^ (self.round << 16) ^ ((stream as u64) << 48))
    }

    /// Records the error of a request that has just ended.
    pub(crate) fn record_error(&self, status: &Status, is_write: bool) {
        let error = RequestError {
            at_ns: self.now_ns(),
            is_outcome_unknown: is_write && ErrorOutcome::of(status) == ErrorOutcome::Unknown,
            message: format!("{:?}: {}", status.code(), status.message()),
        };
        self.errors.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(error);
    }

    /// Removes and returns the recorded errors.
    pub(crate) fn take_errors(&self) -> Vec<RequestError> {
        std::mem::take(&mut self.errors.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }

    pub(crate) fn stop(&self) {
        self.stopped.send_replace(true);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    pub(crate) async fn wait_until_stopped(&self) {
        // The wait cannot fail, because this load owns the sender.
        drop(self.stopped.subscribe().wait_for(|is_stopped| *is_stopped).await);
    }

    /// Makes all pausing clients of the crowd send their next requests at once.
    pub(crate) fn send_burst(&self, is_large: bool) {
        self.burst.send_replace(is_large);
    }

    /// Waits for the next burst, and returns whether it has many large values.
    pub(super) async fn wait_for_burst(&self) -> bool {
        let mut burst = self.burst.subscribe();
        burst.changed().await.is_ok() && *burst.borrow()
    }

    /// Awaits a request, which counts as in flight meanwhile. *Cancellation*: it keeps counting.
    pub(super) async fn count_in_flight<T>(&self, request: impl Future<Output = T>) -> T {
        let in_flight = self.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        self.in_flight_max.fetch_max(in_flight, Ordering::Relaxed);
        let reply = request.await;
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        reply
    }

    /// Returns the greatest number of requests for single keys that were in flight at once.
    pub(crate) fn in_flight_max(&self) -> u64 {
        self.in_flight_max.load(Ordering::Relaxed)
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Returns the prefix of this load's keys.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the number of writes acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Starts a new epoch and returns its number. Writes sent afterwards are counted for that
    /// epoch.
    pub(crate) fn next_epoch(&self) -> u64 {
        let epoch = self.epoch.fetch_add(1, Ordering::AcqRel) + 1;
        *self.of_epoch() = (epoch, 0);
        epoch
    }

    /// Returns the number of acknowledged writes that were sent in `epoch`.
    pub(crate) fn acknowledged_in(&self, epoch: u64) -> u64 {
        let (current, count) = *self.of_epoch();
        if current == epoch { count } else { 0 }
    }

    pub(super) fn acknowledge(&self, sent_in: u64) {
        self.acknowledged.fetch_add(1, Ordering::AcqRel);
        let mut of_epoch = self.of_epoch();
        if of_epoch.0 == sent_in {
            of_epoch.1 += 1;
        }
    }

    fn of_epoch(&self) -> std::sync::MutexGuard<'_, (u64, u64)> {
        self.acknowledged_of_epoch.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns the nanoseconds elapsed since the load's start time.
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}
