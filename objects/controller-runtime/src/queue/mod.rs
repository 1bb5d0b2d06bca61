//! The work queue, which holds the keys to reconcile and gives each key to at most one worker at a
//! time.
//!
//! Invariants: a waiting key is not added twice. A key that is being processed is not given to a
//! second worker; if it is added in the meantime, it is queued again when its worker is done. A
//! delayed key is queued normally once its delay has passed.
//!
//! A paced queue briefly holds back a key that was added again while being processed. A burst of
//! events for one key thus causes only a few reconciliations, and the first is not delayed.
//!
//! Namespaces are served round-robin, and the keys of one namespace are handed out in order.
//!
//! Must not know: what the keys mean, apart from their namespaces.

mod key_rates;
mod metric_names;
mod ready_keys;

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use instrumentation::work_queue::{QueueMetrics, RunningItem, WaitingItem};
use key_rates::KeyRates;
use parking_lot::Mutex;
use ready_keys::ReadyKeys;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::key::ObjectKey;

/// The retry delay after the first failure. It doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_millis(5);
/// The longest delay after a failure.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The maximum delay of a key. Delays come from objects and could overflow the clock. A reconciler
/// that is called early requests the remaining delay.
const DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

/// A key of a [`Queue`].
pub trait QueueKey: Eq + Hash + Ord + Clone {
    /// Returns the namespace whose share of the workers the key uses, or an empty string if it has
    /// none.
    fn namespace(&self) -> &str {
        ""
    }
}

impl QueueKey for ObjectKey {
    fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl QueueKey for String {}
impl QueueKey for &str {}

/// A work queue of keys. It is cheap to clone, and all clones share the same queue.
#[derive(Debug)]
pub struct Queue<T> {
    inner: Arc<SharedQueue<T>>,
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

#[derive(Debug)]
struct SharedQueue<T> {
    state: Mutex<QueueState<T>>,
    changed: Notify,
    /// How long a key that was added again during processing is held back. Zero if the queue is not
    /// paced.
    pace: Duration,
}

#[derive(Debug)]
struct QueueState<T> {
    ready: ReadyKeys<T>,
    /// Keys in `ready`, and keys being worked on that were added again.
    dirty: HashMap<T, Option<WaitingItem>>,
    working: HashMap<T, Option<RunningItem>>,
    /// The metrics of the queue. This field and the guards above are `None` until it has a name.
    metrics: Option<Arc<QueueMetrics>>,
    delayed: BTreeSet<(Instant, T)>,
    /// The entries of `delayed` that [`Queue::revisit`] created.
    revisits: HashMap<T, Instant>,
    /// The entries of `delayed` that [`Queue::add_batched`] created.
    batches: HashMap<T, Instant>,
    /// Keys that the pacing or `rates` holds back. They stay in `dirty`.
    resting: BTreeSet<(Instant, T)>,
    rates: KeyRates<T>,
    failures: HashMap<T, u32>,
}

impl<T: QueueKey> Default for Queue<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: QueueKey> Queue<T> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::paced(Duration::ZERO)
    }

    /// Creates an empty queue in which a key that is added again during processing waits for `pace`
    /// before it is handed out again.
    pub fn paced(pace: Duration) -> Self {
        let state = QueueState {
            ready: ReadyKeys::new(),
            dirty: HashMap::new(),
            working: HashMap::new(),
            metrics: None,
            delayed: BTreeSet::new(),
            revisits: HashMap::new(),
            batches: HashMap::new(),
            resting: BTreeSet::new(),
            rates: KeyRates::new(),
            failures: HashMap::new(),
        };
        Self {
            inner: Arc::new(SharedQueue { state: Mutex::new(state), changed: Notify::new(), pace }),
        }
    }

    /// Limits how many keys of one namespace are processed concurrently. Must be called before
    /// [`Self::next`].
    pub(crate) fn limit_each_namespace(&self, workers: usize) {
        self.inner.state.lock().ready.taken_max = workers;
    }

    /// Starts to report the queue's metrics under a controller's name, unless it has a name.
    pub fn report_as(&self, controller: &'static str) {
        let mut state = self.inner.state.lock();
        if state.metrics.is_none() {
            let metrics = QueueMetrics::named(metric_names::queue_name(controller));
            state.dirty.values_mut().for_each(|item| *item = Some(metrics.record_add()));
            state.metrics = Some(metrics);
        }
    }

    /// Queues the key for reconciliation.
    pub fn add(&self, key: T) {
        if self.inner.state.lock().add(key) {
            self.inner.changed.notify_one();
        }
    }

    /// Queues the key after `delay`. If a key has several pending delays, each of them queues it.
    pub fn add_after(&self, key: T, delay: Duration) {
        if delay.is_zero() {
            return self.add(key);
        }
        self.inner.state.lock().delay(key, Instant::now() + delay.min(DELAY_MAX));
        // Wake a waiting worker, because this time may be earlier than the one that it is sleeping
        // until.
        self.inner.changed.notify_one();
    }

    /// Like [`Self::add_after`], but replaces the key's previous revisit. Otherwise each change to
    /// a periodically checked object would start another series of checks.
    pub fn revisit(&self, key: T, delay: Duration) {
        let (mut state, at) = (self.inner.state.lock(), Instant::now() + delay.min(DELAY_MAX));
        if let Some(earlier) = state.revisits.insert(key.clone(), at) {
            state.delayed.remove(&(earlier, key.clone()));
        }
        state.delay(key, at);
        self.inner.changed.notify_one();
    }

    /// Queues the key after `period`. Further calls within that period do not queue it again.
    pub fn add_batched(&self, key: T, period: Duration) {
        if period.is_zero() {
            return self.add(key);
        }
        let (mut state, at) = (self.inner.state.lock(), Instant::now() + period.min(DELAY_MAX));
        let at = *state.batches.entry(key.clone()).or_insert(at);
        if state.delay(key, at) {
            self.inner.changed.notify_one();
        }
    }

    /// Queues the key again after a failure, with exponential backoff.
    pub fn retry(&self, key: T) {
        let delay = {
            let mut state = self.inner.state.lock();
            let failures = state.failures.entry(key.clone()).or_default();
            let delay = retry_delay(*failures);
            *failures = failures.saturating_add(1);
            delay
        };
        self.add_after(key, delay);
    }

    /// Resets the key's backoff after a successful reconciliation.
    pub fn forget(&self, key: &T) {
        self.inner.state.lock().failures.remove(key);
    }

    /// Returns the number of consecutive failures of the key.
    #[cfg(test)]
    pub(crate) fn failures(&self, key: &T) -> u32 {
        self.inner.state.lock().failures.get(key).copied().unwrap_or_default()
    }

    /// Waits for a key to process. Every returned key must be passed to [`Queue::done`]. This is
    /// cancellation safe: a dropped future takes no key.
    pub async fn next(&self) -> T {
        loop {
            let until = {
                let mut state = self.inner.state.lock();
                state.promote_due_keys(Instant::now());
                if let Some(key) = state.take() {
                    if state.ready.has_next() || state.next_time().is_some() {
                        self.inner.changed.notify_one();
                    }
                    return key;
                }
                state.next_time()
            };
            match until {
                Some(at) => tokio::select! {
                    () = self.inner.changed.notified() => {}
                    () = tokio::time::sleep_until(at) => {}
                },
                None => self.inner.changed.notified().await,
            }
        }
    }

    /// Marks a key returned by [`Queue::next`] as processed.
    pub fn done(&self, key: &T) {
        let mut state = self.inner.state.lock();
        if state.working.remove(key).is_none() {
            return;
        }
        state.ready.release(key);
        let is_dirty = state.dirty.contains_key(key);
        if is_dirty && self.inner.pace.is_zero() {
            state.ready.push(key.clone());
        } else if is_dirty {
            state.resting.insert((Instant::now() + self.inner.pace, key.clone()));
        }
        if is_dirty || state.ready.has_next() {
            self.inner.changed.notify_one();
        }
    }

    /// Returns the number of waiting keys, excluding delayed ones.
    #[cfg(test)]
    pub(crate) fn waiting(&self) -> usize {
        self.inner.state.lock().ready.len()
    }
}

impl<T: QueueKey> QueueState<T> {
    /// Adds the key. Returns whether it became newly available to a worker.
    fn add(&mut self, key: T) -> bool {
        if self.dirty.contains_key(&key) {
            return false;
        }
        self.dirty.insert(key.clone(), self.metrics.as_ref().map(QueueMetrics::record_add));
        if self.working.contains_key(&key) {
            return false;
        }
        self.ready.push(key);
        true
    }

    /// Schedules the key to be added later. Returns whether it was not yet scheduled for that time.
    fn delay(&mut self, key: T, until: Instant) -> bool {
        if let Some(metrics) = &self.metrics {
            metrics.record_retry();
        }
        self.delayed.insert((until, key))
    }

    fn promote_due_keys(&mut self, now: Instant) {
        while let Some((at, _)) = self.delayed.first()
            && *at <= now
            && let Some((at, key)) = self.delayed.pop_first()
        {
            if self.revisits.get(&key) == Some(&at) {
                self.revisits.remove(&key);
            }
            if self.batches.get(&key) == Some(&at) {
                self.batches.remove(&key);
            }
            self.add(key);
        }
        while let Some((at, _)) = self.resting.first()
            && *at <= now
            && let Some((_, key)) = self.resting.pop_first()
        {
            self.ready.push(key);
        }
    }

    /// Returns the time at which the next delayed or held-back key becomes ready.
    fn next_time(&self) -> Option<Instant> {
        let first = |keys: &BTreeSet<(Instant, T)>| keys.first().map(|(at, _)| *at);
        [first(&self.delayed), first(&self.resting)].into_iter().flatten().min()
    }

    fn take(&mut self) -> Option<T> {
        let mut key = self.ready.take()?;
        while let Err(until) = self.rates.try_take(&key, Instant::now()) {
            self.ready.release(&key);
            self.resting.insert((until, key));
            key = self.ready.take()?;
        }
        let item = self.dirty.remove(&key).expect("a key waits only once");
        let other = self.working.insert(key.clone(), item.map(WaitingItem::start));
        assert!(other.is_none(), "a key has only one worker");
        Some(key)
    }
}

fn retry_delay(failures: u32) -> Duration {
    RETRY_MIN.saturating_mul(1 << failures.min(20)).min(RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_last_revisit_of_a_key_counts() {
        let (queue, start) = (Queue::new(), Instant::now());
        for seconds in [1, 5, 3] {
            queue.revisit("a", Duration::from_secs(seconds));
        }
        queue.done(&queue.next().await);
        assert_eq!(start.elapsed().as_secs(), 3);
        assert!(tokio::time::timeout(Duration::from_secs(9), queue.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn namespaces_are_served_round_robin() {
        let queue = Queue::new();
        for (namespace, name) in [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1"), ("b", "2")] {
            queue.add(ObjectKey::new(namespace, name));
        }
        for wanted in ["a/1", "b/1", "a/2", "b/2", "a/3"] {
            let key = queue.next().await;
            assert_eq!(key.to_string(), wanted);
            queue.done(&key);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn delay_that_would_overflow_the_clock_is_capped() {
        let (queue, start) = (Queue::new(), Instant::now());
        queue.revisit("a", Duration::MAX);
        queue.add_after("a", Duration::MAX);
        queue.next().await;
        assert_eq!(start.elapsed(), DELAY_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_added_twice_is_worked_on_once() {
        let queue = Queue::new();
        queue.add("a");
        queue.add("a");
        queue.add("b");
        assert_eq!(queue.next().await, "a");
        assert_eq!(queue.next().await, "b");
        assert_eq!(queue.waiting(), 0);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "a key has only one worker")]
    async fn giving_a_key_to_a_second_worker_panics() {
        let queue = Queue::new();
        queue.add("a");
        queue.add(queue.next().await);
        queue.inner.state.lock().ready.push("a");
        queue.next().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_added_while_worked_on_waits_for_its_worker() {
        let queue = Queue::new();
        queue.add("a");
        assert_eq!(queue.next().await, "a");
        queue.add("a");
        let other = tokio::time::timeout(Duration::from_secs(9), queue.next()).await;
        assert!(other.is_err(), "two workers on one key");
        queue.done(&"a");
        assert_eq!(queue.next().await, "a");
    }

    #[tokio::test(start_paused = true)]
    async fn retry_delay_doubles_until_the_key_is_forgotten() {
        let queue = Queue::new();
        let mut waits = Vec::new();
        for _ in 0..4 {
            let start = Instant::now();
            queue.retry("a");
            let key = queue.next().await;
            queue.done(&key);
            waits.push(start.elapsed().as_millis());
        }
        assert!(waits.windows(2).all(|w| w[1] >= w[0] * 2 - 2), "{waits:?}");
        queue.forget(&"a");
        assert_eq!(queue.failures(&"a"), 0);
        assert_eq!(retry_delay(99), RETRY_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn paced_queue_delays_a_key_that_was_added_again_during_processing() {
        let pace = Duration::from_millis(20);
        let queue = Queue::paced(pace);
        let start = Instant::now();
        queue.add("a");
        assert_eq!(queue.next().await, "a");
        assert_eq!(start.elapsed(), Duration::ZERO, "the first add is not delayed");
        queue.add("a");
        queue.done(&"a");
        queue.add("a");
        assert_eq!(queue.next().await, "a");
        assert_eq!(start.elapsed(), pace);
        queue.done(&"a");
        let more = tokio::time::timeout(Duration::from_secs(9), queue.next()).await;
        assert!(more.is_err(), "the repeated adds are merged");
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_delay_wakes_a_worker_that_sleeps_for_a_later_one() {
        let queue = Queue::new();
        queue.add_after("late", Duration::from_secs(100));
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { queue.next().await }
        });
        tokio::task::yield_now().await;
        queue.add_after("early", Duration::from_secs(1));
        assert_eq!(waiting.await.expect("the task ends"), "early");
    }

    #[tokio::test(start_paused = true)]
    async fn changes_within_a_batch_period_queue_the_key_once() {
        let (queue, period) = (Queue::new(), Duration::from_secs(10));
        for _ in 0..2 {
            let began = Instant::now();
            queue.add_batched("a", period);
            tokio::time::advance(period / 2).await;
            queue.add_batched("a", period);
            queue.done(&queue.next().await);
            assert_eq!(began.elapsed(), period);
            assert!(tokio::time::timeout(period * 2, queue.next()).await.is_err());
        }
    }
}
