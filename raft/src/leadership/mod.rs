//! The current leader, as far as this member can prove it.
//!
//! This module is the only source of that information. A leader counts as leader only while a
//! quorum has acknowledged it within the lease, and a follower reports a leader only while it hears
//! from that leader. An isolated openraft leader does not step down by itself, so its own state is
//! no proof.
//!
//! Must not know: its callers (keep-alive, expiry, status, health, metrics, reads and proposals).

pub(crate) mod links;
mod quorum_contact;

use std::time::Duration;

use parking_lot::Mutex;
use store::MemberId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::Timing;
use crate::types::{CoreMetrics, TypeConfig};
use openraft::ServerState;
use quorum_contact::QuorumContact;

/// The current leader and term, as seen by this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader that a quorum follows, or `None` if no leader can be confirmed.
    pub leader: Option<MemberId>,
    /// The newest term this member knows.
    pub term: u64,
    /// Whether this member is the confirmed leader.
    pub is_leader: bool,
}

/// A follower's record of its last contact with a leader.
#[derive(Default)]
pub(crate) struct Contact {
    last: Mutex<Option<(u64, u64, Instant)>>,
    /// Tracks how long the cluster has had a leader. The leader maintains this too.
    pub(crate) quorum: QuorumContact,
}

impl Contact {
    /// Records that a message from the leader of `term` was just accepted.
    pub(crate) fn record_heard(&self, term: u64, leader: u64) {
        *self.last.lock() = Some((term, leader, Instant::now()));
    }

    /// Returns whether any leader was heard from within the given time.
    pub(crate) fn is_younger_than(&self, time: Duration) -> bool {
        self.last.lock().is_some_and(|(_, _, at)| at.elapsed() < time)
    }

    fn age(&self, term: u64, leader: u64) -> Option<Duration> {
        let last = *self.last.lock();
        last.filter(|(heard_term, heard, _)| (*heard_term, *heard) == (term, leader))
            .map(|(_, _, at)| at.elapsed())
    }
}

/// Derives the leadership from the core's metrics and the last contact.
pub(crate) fn derive(metrics: &CoreMetrics, contact: &Contact, timing: Timing) -> Leadership {
    let term = metrics.current_term;
    let no_leader = Leadership { leader: None, term, is_leader: false };
    let Some(leader) = metrics.current_leader else { return no_leader };
    let is_leader = metrics.state == ServerState::Leader && leader == metrics.id;
    let proven = if is_leader {
        is_sole_voter(metrics) || is_acknowledged(metrics, timing.lease())
    } else {
        let leader_timeout = timing.leader_timeout();
        leader != metrics.id && contact.age(term, leader).is_some_and(|age| age < leader_timeout)
    };
    if !proven {
        return no_leader;
    }
    Leadership { leader: Some(MemberId(leader)), term, is_leader }
}

/// Returns whether this member is the only voter.
pub(crate) fn is_sole_voter(metrics: &CoreMetrics) -> bool {
    // This runs for every request, so avoid allocating a set of the voters.
    let mut voters = metrics.membership_config.get_joint_config().iter().flatten();
    voters.next() == Some(&metrics.id) && voters.all(|voter| *voter == metrics.id)
}

fn is_acknowledged(metrics: &CoreMetrics, lease: Duration) -> bool {
    use openraft::Instant as _;
    let acked = metrics.last_quorum_acked.map(openraft::metrics::SerdeInstant::into_inner);
    acked.is_some_and(|at| at.elapsed() < lease)
}

/// Returns whether `voter` has acknowledged a message that this leader sent within `lease`.
pub(crate) fn was_heard(metrics: &CoreMetrics, voter: u64, lease: Duration) -> bool {
    use openraft::Instant as _;
    let beats = metrics.heartbeat.as_ref();
    let last = beats.and_then(|beats| beats.get(&voter).copied().flatten());
    last.is_some_and(|at| at.into_inner().elapsed() < lease)
}

/// Publishes the derived leadership on `changes` whenever the core's metrics change, and once per
/// heartbeat interval because a lease expires without any event. Returns when the core stops,
/// dropping `changes`.
pub(crate) async fn observe(
    mut metrics: MetricsWatch,
    contact: std::sync::Arc<Contact>,
    timing: Timing,
    changes: watch::Sender<Leadership>,
) {
    use openraft::async_runtime::WatchReceiver as _;
    let interval = Duration::from_millis(timing.heartbeat_ms);
    loop {
        let now = derive(&metrics.borrow_watched(), &contact, timing);
        if now.leader.is_some() {
            contact.quorum.record(timing);
        }
        changes.send_if_modified(|before| std::mem::replace(before, now) != now);
        let changed = tokio::time::timeout(interval, metrics.changed()).await;
        if matches!(changed, Ok(Err(_))) || metrics.borrow_watched().running_state.is_err() {
            break;
        }
    }
    changes.send_modify(|last| *last = Leadership { leader: None, is_leader: false, ..*last });
}

/// A receiver that follows the Raft core's metrics.
pub(crate) type MetricsWatch = openraft::alias::WatchReceiverOf<TypeConfig, CoreMetrics>;
