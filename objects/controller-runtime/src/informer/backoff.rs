//! Exponential backoff with jitter: each delay is about twice as long as the previous one.
//!
//! Invariant: clients do not retry in lockstep, because each delay is multiplied by a random factor
//! between one and two. The backoff resets after a while without failures. *Source*: the delays of
//! client-go's reflector.

use std::time::Duration;

use tokio::time::Instant;

/// The initial backoff delay, before jitter.
const DELAY_MIN: Duration = Duration::from_millis(800);
/// The maximum backoff delay, before jitter.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(30);
/// The backoff resets after this long without a failure.
const RESET_AFTER: Duration = Duration::from_secs(120);

/// The backoff state of one retry loop.
#[derive(Debug, Default)]
pub(super) struct WatchBackoff {
    /// The previous delay before jitter, and the time at which it was requested.
    last: Option<(Duration, Instant)>,
}

impl WatchBackoff {
    /// Returns the next delay, which is capped at `max` before jitter is added.
    pub(super) fn next_delay(&mut self, max: Duration) -> Duration {
        self.next_delay_with_jitter(max, rand::random())
    }

    fn next_delay_with_jitter(&mut self, max: Duration, jitter: f64) -> Duration {
        let now = Instant::now();
        let last = self.last.filter(|(_, at)| now.duration_since(*at) < RESET_AFTER);
        let length = last.map_or(DELAY_MIN, |(length, _)| length * 2).min(max);
        self.last = Some((length, now));
        length.mul_f64(1.0 + jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_up_to_30_seconds_and_resets_after_two_minutes() {
        let mut backoff = WatchBackoff::default();
        let mut lengths = Vec::new();
        for _ in 0..8 {
            let delay = backoff.next_delay_with_jitter(DELAY_MAX, 0.0);
            lengths.push(delay.as_millis());
            tokio::time::advance(delay).await;
        }
        assert_eq!(lengths, [800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000]);
        tokio::time::advance(RESET_AFTER).await;
        assert_eq!(backoff.next_delay_with_jitter(DELAY_MAX, 0.5), Duration::from_millis(1200));
        let delay = backoff.next_delay(DELAY_MAX);
        assert!(delay >= DELAY_MIN * 2 && delay < DELAY_MIN * 4, "{delay:?}");
    }
}
