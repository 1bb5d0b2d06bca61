//! Tracks how long this member has known a leader that is backed by a quorum.
//!
//! The leader queries the other members for this duration before it changes the membership. Only
//! the leader hears from all members, and it may be newly elected, so each member tracks its own
//! duration.
//!
//! Invariant: a restart or a long period without a leader resets the duration; an election does
//! not. Must not know: which member is the leader, or how the duration is used.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::Timing;

/// How many election timeouts may pass without a leader: time for two elections.
const GAP_MAX_ELECTIONS: u32 = 3;

/// Records when the current contact with a leader began and when it was last confirmed.
#[derive(Default)]
pub(crate) struct QuorumContact {
    began_and_last: Mutex<Option<(Instant, Instant)>>,
}

impl QuorumContact {
    /// Records that a leader is currently known.
    pub(crate) fn record(&self, timing: Timing) {
        let now = Instant::now();
        let mut contact = self.began_and_last.lock();
        let began = contact.filter(|contact| is_unbroken(*contact, timing)).map(|(began, _)| began);
        *contact = Some((began.unwrap_or(now), now));
    }

    /// Returns how long the contact with a leader has lasted, or zero if there is no contact.
    pub(crate) fn duration(&self, timing: Timing) -> Duration {
        let contact = *self.began_and_last.lock();
        let contact = contact.filter(|contact| is_unbroken(*contact, timing));
        contact.map_or(Duration::ZERO, |(began, _)| began.elapsed())
    }
}

fn is_unbroken((_, last): (Instant, Instant), timing: Timing) -> bool {
    last.elapsed() <= GAP_MAX_ELECTIONS * Duration::from_millis(timing.election_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leader_contact_survives_an_election_but_not_a_longer_gap() {
        let (contact, timing) = (QuorumContact::default(), Timing::default());
        let second = Duration::from_secs(1);
        assert_eq!(contact.duration(timing), Duration::ZERO);
        contact.record(timing);
        tokio::time::advance(2 * second).await;
        contact.record(timing);
        assert_eq!(contact.duration(timing), 2 * second);
        tokio::time::advance(4 * second).await;
        assert_eq!(contact.duration(timing), Duration::ZERO);
        contact.record(timing);
        tokio::time::advance(second).await;
        assert_eq!(contact.duration(timing), second);
    }
}
