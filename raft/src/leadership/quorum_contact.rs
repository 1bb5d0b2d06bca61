//! For how long this member has known a leader that a quorum follows.
//!
//! The leader asks the other members for this time before it changes the membership. Only the
//! leader hears from all members, and it may be new; so each member tracks its own time.
//!
//! Invariant: a restart or a long time without a leader interrupts the contact; an election does
//! not.
//! Must not know: who leads, what the answer is good for.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::Timing;

/// How many election timeouts may pass without a leader: time for two elections.
const GAP_MAX_ELECTIONS: u32 = 3;

/// Remembers when the contact began and when there was one last.
#[derive(Default)]
pub(crate) struct QuorumContact {
    began_and_last: Mutex<Option<(Instant, Instant)>>,
}

impl QuorumContact {
    /// Notes that there is a leader now.
    pub(crate) fn note(&self, timing: Timing) {
        let now = Instant::now();
        let mut contact = self.began_and_last.lock();
        let began = contact.filter(|contact| is_unbroken(*contact, timing)).map(|(began, _)| began);
        *contact = Some((began.unwrap_or(now), now));
    }

    /// How long the contact has lasted; zero when there is none.
    pub(crate) fn lasted(&self, timing: Timing) -> Duration {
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
    async fn an_election_does_not_interrupt_the_contact_but_a_longer_gap_does() {
        let (contact, timing) = (QuorumContact::default(), Timing::default());
        let second = Duration::from_secs(1);
        assert_eq!(contact.lasted(timing), Duration::ZERO);
        contact.note(timing);
        tokio::time::advance(2 * second).await;
        contact.note(timing);
        assert_eq!(contact.lasted(timing), 2 * second);
        tokio::time::advance(4 * second).await;
        assert_eq!(contact.lasted(timing), Duration::ZERO);
        contact.note(timing);
        tokio::time::advance(second).await;
        assert_eq!(contact.lasted(timing), second);
    }
}
