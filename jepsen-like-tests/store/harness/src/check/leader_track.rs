//! Polls which member is the leader while clients work.
//!
//! Must not know: why a leader changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::task::JoinHandle;

use super::site::Site;
use crate::pause;

/// The interval at which the members are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);

/// The leader changes: the time at which each was observed, in nanoseconds, and the new leader's
/// name.
type Changes = Arc<Mutex<Vec<(u64, Option<String>)>>>;

/// Records leader changes in the background until it is dropped.
pub(super) struct LeaderTrack {
    changes: Changes,
    task: JoinHandle<()>,
}

impl LeaderTrack {
    pub(super) fn start(sites: Vec<Site>, clock: Instant) -> Self {
        let changes = Changes::default();
        Self { task: tokio::spawn(poll_leader(sites, clock, Arc::clone(&changes))), changes }
    }

    pub(super) fn changes(&self) -> Vec<(u64, Option<String>)> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for LeaderTrack {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn poll_leader(sites: Vec<Site>, clock: Instant, changes: Changes) {
    let mut names = BTreeMap::new();
    loop {
        // Use a timeout, because a paused member accepts the request but never responds.
        let requests =
            sites.iter().map(|site| tokio::time::timeout(RESPONSE_TIMEOUT, site.status()));
        let responses = join_all(requests).await;
        let mut leaders = Vec::new();
        for (site, response) in sites.iter().zip(responses) {
            if let Ok(Ok(status)) = response {
                names.insert(status.id, site.name.clone());
                leaders.push(status.leader);
            }
        }
        if let Some(leader) = majority_leader(&leaders) {
            let leader = names.get(&leader).cloned();
            let at_ns = u64::try_from(clock.elapsed().as_nanos()).unwrap_or(u64::MAX);
            let mut changes = changes.lock().unwrap_or_else(PoisonError::into_inner);
            if changes.last().map(|(_, last)| last) != Some(&leader) {
                changes.push((at_ns, leader));
            }
        }
        pause::pause(POLL_INTERVAL).await;
    }
}

/// Returns the leader ID that members report most often; the higher ID wins a tie. ID 0 means no
/// leader, and `None` means that no member responded.
fn majority_leader(leaders: &[u64]) -> Option<u64> {
    let votes = |leader: &u64| leaders.iter().filter(|named| *named == leader).count();
    leaders.iter().copied().max_by_key(|leader| (votes(leader), *leader))
}

#[cfg(test)]
mod tests {
    use super::majority_leader;

    #[test]
    fn leader_is_the_member_that_most_members_report() {
        assert_eq!(majority_leader(&[]), None);
        assert_eq!(majority_leader(&[7, 0, 7]), Some(7));
        assert_eq!(majority_leader(&[0, 0, 7]), Some(0));
        assert_eq!(majority_leader(&[0, 7]), Some(7));
    }
}
