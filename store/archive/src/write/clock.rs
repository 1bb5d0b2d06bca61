//! The time by which the retention is measured. A wall clock that jumps ahead does not move it.
//!
//! The time follows the wall clock, but at most twice as fast as the writer's monotonic clock. It
//! is kept in the archive, so that a restart or another leader does not accept the jump either.
//! After an outage it therefore lags for a while, and files stay longer than the retention.
//!
//! Invariant: the stored time never decreases, so a wall clock that is behind leaves no lag.

use std::time::{Duration, Instant};

use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::CLOCK;
use crate::read::timeline::{Timeline, ignore_damage};

/// How many times faster than the monotonic clock the time catches up with the wall clock.
const SPEED_MAX: i64 = 2;

pub(super) struct RetentionClock {
    /// The latest Unix time that a writer has accepted.
    pub(super) accepted_ms: i64,
    /// For how long writers have run while the wall clock was ahead of that time.
    lagged_ms: i64,
    advanced: Instant,
}

impl RetentionClock {
    /// Continues from the latest time in the archive. Without one, as in an archive of release
    /// 0.3.0, it starts at the newest snapshot.
    pub(super) fn load(bucket: &Bucket, all: &[Timeline], wall_ms: i64) -> Result<Self> {
        let mut stored = None;
        for timeline in all {
            let file = ignore_damage(bucket.get(&format!("{}/{CLOCK}", timeline.name)))?;
            stored = stored.max(file.and_then(|bytes| parse(&bytes)));
        }
        let newest = all.iter().flat_map(|it| &it.snapshots).map(|it| it.position.time_ms).max();
        let (accepted_ms, lagged_ms) = stored.unwrap_or((newest.unwrap_or(wall_ms), 0));
        Ok(Self { accepted_ms, lagged_ms, advanced: Instant::now() })
    }

    /// Stores the time if it can. A full volume must still be pruned, and an older stored time only
    /// keeps files longer.
    pub(super) fn save(&self, bucket: &Bucket, timeline: &str) {
        let text = format!("{} {}\n", self.accepted_ms, self.lagged_ms);
        if let Err(error) = bucket.put(&format!("{timeline}/{CLOCK}"), text.into_bytes()) {
            tracing::debug!(archive = %bucket.url, %error, "failed to save the retention's clock");
        }
    }

    /// Returns the current time, which is never after `wall_ms`.
    pub(super) fn read(&mut self, wall_ms: i64, retention: Duration) -> i64 {
        let before = std::mem::replace(&mut self.advanced, Instant::now());
        self.advance(self.advanced - before, wall_ms, retention);
        self.accepted_ms.min(wall_ms)
    }

    fn advance(&mut self, elapsed: Duration, wall_ms: i64, retention: Duration) {
        let elapsed_ms = to_ms(elapsed);
        let reachable_ms = self.accepted_ms.saturating_add(elapsed_ms.saturating_mul(SPEED_MAX));
        self.lagged_ms = self.lagged_ms.saturating_add(elapsed_ms);
        // After a whole retention, everything from before the jump has expired by any clock.
        if wall_ms <= reachable_ms || self.lagged_ms >= to_ms(retention) {
            self.accepted_ms = self.accepted_ms.max(wall_ms);
            self.lagged_ms = 0;
        } else {
            self.accepted_ms = reachable_ms;
        }
    }
}

pub(super) fn to_ms(period: Duration) -> i64 {
    period.as_millis().try_into().unwrap_or(i64::MAX)
}

fn parse(bytes: &[u8]) -> Option<(i64, i64)> {
    let (accepted, lagged) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once(' ')?;
    Some((accepted.parse().ok()?, lagged.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_catches_up_after_an_outage_and_accepts_a_jump_that_lasts_for_the_retention() {
        let mut clock = RetentionClock { accepted_ms: 0, lagged_ms: 0, advanced: Instant::now() };
        for (case, elapsed_ms, wall_ms, accepted_ms) in [
            ("a steady clock", 100, 100, 100),
            ("an outage", 100, 400, 300),
            ("the end of its lag", 100, 500, 500),
            ("a clock that is behind", 100, -9000, 500),
            ("its correction", 100, 700, 700),
            ("a jump", 900, 90_000, 2500),
            ("a lasting jump", 100, 90_100, 90_100),
        ] {
            clock.advance(Duration::from_millis(elapsed_ms), wall_ms, Duration::from_secs(1));
            assert_eq!(clock.accepted_ms, accepted_ms, "{case}");
        }
    }
}
