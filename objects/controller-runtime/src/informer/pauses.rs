//! Pauses between attempts: each is about twice as long as the last.
//!
//! Invariant: no two clients keep the same step: a pause is one to two times its length. After a
//! while without any, the next one is short again. *Source*: the lengths of client-go's reflector.

use std::time::Duration;

use tokio::time::Instant;

/// The first pause, and the longest, before they are spread.
const PAUSE_MIN: Duration = Duration::from_millis(800);
/// See [`PAUSE_MIN`].
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);
/// After so long without a pause the next is the first again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// The pauses of one who tries again and again.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The length of the last pause, and when it was asked for.
    last: Option<(Duration, Instant)>,
}

impl Pauses {
    /// The next pause, of a length up to `max` before it is spread.
    pub(super) fn next(&mut self, max: Duration) -> Duration {
        self.spread(max, rand::random())
    }

    fn spread(&mut self, max: Duration, by: f64) -> Duration {
        let now = Instant::now();
        let last = self.last.filter(|(_, at)| now.duration_since(*at) < FORGOTTEN_AFTER);
        let length = last.map_or(PAUSE_MIN, |(length, _)| length * 2).min(max);
        self.last = Some((length, now));
        length.mul_f64(1.0 + by)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_double_up_to_half_a_minute_and_begin_anew_after_two_good_minutes() {
        let mut pauses = Pauses::default();
        let mut lengths = Vec::new();
        for _ in 0..8 {
            let pause = pauses.spread(PAUSE_MAX, 0.0);
            lengths.push(pause.as_millis());
            tokio::time::advance(pause).await;
        }
        assert_eq!(lengths, [800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000]);
        tokio::time::advance(FORGOTTEN_AFTER).await;
        assert_eq!(pauses.spread(PAUSE_MAX, 0.5), Duration::from_millis(1200));
        let pause = pauses.next(PAUSE_MAX);
        assert!(pause >= PAUSE_MIN * 2 && pause < PAUSE_MIN * 4, "{pause:?}");
    }
}
