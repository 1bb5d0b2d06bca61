//! Logs peer outages: when a peer becomes unreachable, then once a minute, and when it recovers.
//!
//! Must not know: how peers are called.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use store::MemberId;
use tokio::time::Instant;

use crate::errors::PeerError;
use crate::peer::Lane;

/// The minimum duration of an outage before it is logged.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// The interval between log messages about the same outage.
const REPEATED_AFTER: Duration = Duration::from_secs(60);

/// The current outages, by peer and lane.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<(u64, Lane), Outage>>);

struct Outage {
    since: Instant,
    said: Option<Instant>,
}

impl Outages {
    /// Records the outcome of a call to `peer`. Returns whether a message was logged.
    pub(crate) fn note(&self, peer: MemberId, lane: Lane, error: Option<&PeerError>) -> bool {
        let mut outages = self.0.lock();
        let Some(error) = error else {
            let over = outages.remove(&(peer.0, lane));
            let Some(over) = over.filter(|over| over.said.is_some()) else { return false };
            let seconds = over.since.elapsed().as_secs();
            tracing::info!(%peer, seconds, "{} again", works(lane));
            return true;
        };
        // If heartbeats fail, all other lanes fail too, so only the heartbeat outage is logged.
        let is_lost = lane != Lane::Heartbeat && outages.contains_key(&(peer.0, Lane::Heartbeat));
        let now = Instant::now();
        let outage = outages.entry((peer.0, lane));
        let outage = outage.or_insert(Outage { since: now, said: None });
        let is_said = outage.said.is_some_and(|at| now - at < REPEATED_AFTER);
        if is_lost || is_said || now - outage.since < REPORTED_AFTER {
            return false;
        }
        outage.said = Some(now);
        let seconds = (now - outage.since).as_secs();
        tracing::warn!(%peer, seconds, %error, "{}", fails(lane));
        true
    }
}

fn fails(lane: Lane) -> &'static str {
    match lane {
        Lane::Heartbeat | Lane::Requests => "peer does not respond",
        Lane::Log => "peer does not accept log entries",
        Lane::Snapshot => "peer needs a snapshot, but the transfer fails",
    }
}

fn works(lane: Lane) -> &'static str {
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
    async fn an_outage_is_said_once_a_minute_however_often_it_is_met() {
        let outages = Outages::default();
        let peer = MemberId(7);
        let error = PeerError::Unreachable("connection refused".to_owned());
        let mut lines = 0;
        for _ in 0..10 * 60 * 10 {
            for lane in [Lane::Heartbeat, Lane::Log, Lane::Snapshot] {
                lines += u32::from(outages.note(peer, lane, Some(&error)));
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        assert_eq!(lines, 10);
        assert!(outages.note(peer, Lane::Heartbeat, None), "the recovery is logged");
        assert!(!outages.note(peer, Lane::Heartbeat, None), "logged only once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_pause_is_not_worth_a_line() {
        let outages = Outages::default();
        let error = PeerError::NoAnswer("late".to_owned());
        for _ in 0..100 {
            assert!(!outages.note(MemberId(7), Lane::Heartbeat, Some(&error)));
            tokio::time::advance(Duration::from_secs(1)).await;
            assert!(!outages.note(MemberId(7), Lane::Heartbeat, None));
        }
    }
}
