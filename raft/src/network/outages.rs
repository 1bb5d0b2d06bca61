//! Logs peer outages: when a peer becomes unreachable, then once a minute, and when it recovers.
//!
//! Must not know: how peers are called.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use store::MemberId;
use tokio::time::Instant;

use crate::errors::PeerError;
use crate::leadership::Contact;
use crate::peer::Lane;

/// The minimum duration of an outage before it is logged.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// The interval between log messages about the same outage.
const REPEATED_AFTER: Duration = Duration::from_secs(60);

/// The current outages, by peer and lane.
#[derive(Default)]
pub(crate) struct Outages {
    current: Mutex<HashMap<(u64, Lane), Outage>>,
    contact: Arc<Contact>,
}

struct Outage {
    since: Instant,
    logged_at: Option<Instant>,
}

impl Outages {
    /// Creates an empty record for the member that records its leader's messages in `contact`.
    pub(crate) fn new(contact: Arc<Contact>) -> Self {
        Self { current: Mutex::default(), contact }
    }

    /// Records the outcome of a call to `peer`. Returns whether a message was logged.
    pub(crate) fn record(&self, peer: MemberId, lane: Lane, error: Option<&PeerError>) -> bool {
        let mut outages = self.current.lock();
        // A follower makes none of these calls, so it has not seen whether an outage has ended.
        outages.retain(|_, outage| !self.contact.is_younger_than(outage.since.elapsed()));
        let Some(error) = error else {
            let over = outages.remove(&(peer.0, lane));
            let Some(over) = over.filter(|over| over.logged_at.is_some()) else { return false };
            let seconds = over.since.elapsed().as_secs();
            tracing::info!(%peer, seconds, "{} again", recovery_message(lane));
            return true;
        };
        // If heartbeats fail, all other lanes fail too, so only the heartbeat outage is logged.
        let is_lost = lane != Lane::Heartbeat && outages.contains_key(&(peer.0, Lane::Heartbeat));
        let now = Instant::now();
        let outage = outages.entry((peer.0, lane));
        let outage = outage.or_insert(Outage { since: now, logged_at: None });
        let was_logged = outage.logged_at.is_some_and(|at| now - at < REPEATED_AFTER);
        if is_lost || was_logged || now - outage.since < REPORTED_AFTER {
            return false;
        }
        outage.logged_at = Some(now);
        let seconds = (now - outage.since).as_secs();
        tracing::warn!(%peer, seconds, %error, "{}", failure_message(lane));
        true
    }
}

fn failure_message(lane: Lane) -> &'static str {
    match lane {
        Lane::Heartbeat | Lane::Requests => "peer does not respond",
        Lane::Log => "peer does not accept log entries",
        Lane::Snapshot => "peer needs a snapshot, but the transfer fails",
    }
}

fn recovery_message(lane: Lane) -> &'static str {
    match lane {
        Lane::Heartbeat | Lane::Requests => "peer responds",
        Lane::Log => "peer accepts log entries",
        Lane::Snapshot => "peer accepts snapshots",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outage_is_logged_once_a_minute_regardless_of_failed_calls() {
        let outages = Outages::default();
        let peer = MemberId(7);
        let error = PeerError::Unreachable("connection refused".to_owned());
        let mut lines = 0;
        for _ in 0..10 * 60 * 10 {
            for lane in [Lane::Heartbeat, Lane::Log, Lane::Snapshot] {
                lines += u32::from(outages.record(peer, lane, Some(&error)));
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        assert_eq!(lines, 10);
        assert!(outages.record(peer, Lane::Heartbeat, None), "the recovery is logged");
        assert!(!outages.record(peer, Lane::Heartbeat, None), "logged only once");
    }

    #[tokio::test(start_paused = true)]
    async fn short_outage_is_not_logged() {
        let outages = Outages::default();
        let error = PeerError::NoResponse("late".to_owned());
        for _ in 0..100 {
            assert!(!outages.record(MemberId(7), Lane::Heartbeat, Some(&error)));
            tokio::time::advance(Duration::from_secs(1)).await;
            assert!(!outages.record(MemberId(7), Lane::Heartbeat, None));
        }
    }
}
