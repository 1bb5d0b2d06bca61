//! Slows down a key that is reconciled over and over, as when two programs keep undoing each
//! other's writes. Each key has its own token bucket, so work on many objects never waits.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::queue::QueueKey;

/// The time in which a key gets one token. *Source*: by default, kube-controller-manager allows a
/// whole controller one request in this time.
const REFILL_INTERVAL: Duration = Duration::from_millis(50);
/// The size of a bucket, which is enough for a rollout that takes hundreds of steps.
const BURST: u32 = 1000;

#[derive(Debug)]
pub(super) struct KeyRates<T> {
    /// The time at which each bucket is full again. A key without an entry has a full bucket.
    full_at: HashMap<T, Instant>,
}

impl<T: QueueKey> KeyRates<T> {
    pub(super) fn new() -> Self {
        Self { full_at: HashMap::new() }
    }

    /// Takes a token, or returns the time at which the key gets its next token.
    pub(super) fn try_take(&mut self, key: &T, now: Instant) -> Result<(), Instant> {
        if self.full_at.len() == self.full_at.capacity() {
            self.full_at.retain(|_, at| *at > now);
            self.full_at.reserve(self.full_at.len());
        }
        let full_at = self.full_at.entry(key.clone()).or_insert(now);
        let debt = full_at.saturating_duration_since(now) + REFILL_INTERVAL;
        let wait = debt.saturating_sub(REFILL_INTERVAL * BURST);
        if !wait.is_zero() {
            return Err(now + wait);
        }
        *full_at = now + debt;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::Queue;

    /// Processes the keys one after the other, and returns the seconds that this has taken.
    async fn process(queue: &Queue<String>, keys: impl Iterator<Item = u32>) -> u64 {
        let began = Instant::now();
        for key in keys {
            queue.add(key.to_string());
            queue.done(&queue.next().await);
        }
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn key_in_a_loop_is_slowed_down_and_delays_no_other_key() {
        let (queue, repeat) = (Queue::new(), |count| std::iter::repeat_n(0, count));
        queue.limit_each_namespace(1);
        assert_eq!(process(&queue, repeat(1000)).await, 0);
        assert_eq!(process(&queue, repeat(200)).await, 10);
        queue.add("0".to_owned());
        assert_eq!(process(&queue, 1..5000).await, 0);
        assert_eq!(process(&queue, repeat(200)).await, 10);
        tokio::time::advance(Duration::from_secs(50)).await;
        assert_eq!(process(&queue, repeat(1000)).await, 0);
    }
}
