//! Tracks the time since each node's last heartbeat, by this process's own clock.
//!
//! Invariant: time without a heartbeat counts only while this process was able to receive
//! heartbeats. If the API server was unresponsive for a while, a watch fell behind, or this process
//! was paused, the timers of all nodes restart, because their heartbeats may simply not have
//! arrived.
//!
//! Must not know: the API server, or the consequences of a missed heartbeat. The caller passes in
//! the time.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

/// The timestamps of the two kinds of heartbeat that a kubelet sends.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct HeartbeatTimes {
    /// The time at which the kubelet last renewed its Lease.
    pub(super) lease_renewed: Option<Timestamp>,
    /// The time at which the kubelet last posted the node's status.
    pub(super) status_posted: Option<Timestamp>,
}

/// The latest heartbeat of each node, and the local time at which it was observed.
#[derive(Debug)]
pub(super) struct Heartbeats {
    by_node: HashMap<String, (HeartbeatTimes, Instant)>,
    /// The time at which the API server was last known to be responsive.
    last_server_response: Instant,
    /// The longest API server outage after which missed node heartbeats still count.
    gap_max: Duration,
}

impl Heartbeats {
    /// Creates an empty tracker. The API server must be confirmed as responsive at least every
    /// `gap_max`.
    pub(super) fn new(gap_max: Duration, now: Instant) -> Self {
        Self { by_node: HashMap::new(), last_server_response: now, gap_max }
    }

    /// Records a node's heartbeat timestamps. Returns whether they changed.
    pub(super) fn record(&mut self, node: &str, times: HeartbeatTimes, now: Instant) -> bool {
        match self.by_node.get_mut(node) {
            Some((known, _)) if *known == times => false,
            Some(known) => {
                *known = (times, now);
                true
            }
            None => {
                self.by_node.insert(node.to_owned(), (times, now));
                true
            }
        }
    }

    /// Forgets the nodes that no longer exist.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.by_node.retain(|node, _| exists(node));
    }

    /// Returns the time since the node's last heartbeat, or zero for an unknown node.
    pub(super) fn silence(&self, node: &str, now: Instant) -> Duration {
        let since = self.by_node.get(node).map(|(_, since)| *since);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Returns the node whose last heartbeat is the oldest.
    pub(super) fn quietest(&self) -> Option<&str> {
        let quietest = self.by_node.iter().min_by_key(|(_, (_, since))| *since);
        quietest.map(|(node, _)| node.as_str())
    }

    /// Records that the API server responded. After a long outage, restarts the timers of all
    /// nodes.
    pub(super) fn record_server_response(&mut self, now: Instant) {
        if now.saturating_duration_since(self.last_server_response) > self.gap_max {
            tracing::info!("the API server is reachable again: restarting node grace periods");
            self.reset_timers(now);
        }
        self.last_server_response = now;
    }

    /// Restarts the heartbeat timers of all nodes.
    pub(super) fn reset_timers(&mut self, now: Instant) {
        self.by_node.values_mut().for_each(|(_, since)| *since = now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP_MAX: Duration = Duration::from_secs(15);

    fn beat(second: i64) -> HeartbeatTimes {
        let lease_renewed = Some(Timestamp::from_second(second).expect("a time"));
        HeartbeatTimes { lease_renewed, status_posted: None }
    }

    /// Simulates two minutes of heartbeats from node `a`, observed every five seconds while the
    /// server is responsive. Returns the seconds since its last heartbeat at the end.
    fn silence_after(beats_of_a: impl Fn(u64) -> bool, server_is_up: impl Fn(u64) -> bool) -> u64 {
        let start = Instant::now();
        let mut heartbeats = Heartbeats::new(GAP_MAX, start);
        let mut last = 0;
        for second in (0..=120).step_by(5) {
            let now = start + Duration::from_secs(second);
            if beats_of_a(second) {
                last = second;
            }
            if server_is_up(second) {
                heartbeats.record_server_response(now);
                heartbeats.record("a", beat(last as i64), now);
            }
        }
        heartbeats.silence("a", start + Duration::from_secs(120)).as_secs()
    }

    #[test]
    fn time_since_the_last_heartbeat_is_measured_by_the_local_clock() {
        assert_eq!(silence_after(|_| true, |_| true), 0);
        assert_eq!(silence_after(|second| second <= 30, |_| true), 90);
    }

    #[test]
    fn heartbeats_missed_during_an_api_server_outage_do_not_count() {
        let absent = |from: u64, to: u64| move |second: u64| !(from..to).contains(&second);
        assert_eq!(silence_after(|second| second <= 30, absent(40, 100)), 20);
        assert_eq!(silence_after(|second| second <= 30, absent(40, 50)), 90, "a hiccup");
    }

    #[test]
    fn node_with_the_oldest_heartbeat_is_found_and_deleted_nodes_are_forgotten() {
        let start = Instant::now();
        let mut heartbeats = Heartbeats::new(GAP_MAX, start);
        assert!(heartbeats.record("a", beat(1), start));
        assert!(heartbeats.record("b", beat(1), start + GAP_MAX));
        assert!(!heartbeats.record("a", beat(1), start + GAP_MAX));
        assert_eq!(heartbeats.quietest(), Some("a"));
        heartbeats.retain(|node| node != "a");
        assert_eq!(heartbeats.quietest(), Some("b"));
        assert_eq!(heartbeats.silence("a", start + GAP_MAX), Duration::ZERO);
    }
}
