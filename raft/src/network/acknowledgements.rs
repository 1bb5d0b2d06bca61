//! Tracks how far each peer has acknowledged this leader's log. A peer that later lacks an
//! acknowledged entry was rolled back to an older state.
//!
//! openraft treats such a peer as an internal bug: it retries the same request forever, and panics
//! in a debug build. This module therefore keeps such responses from reaching openraft.
//!
//! Must not know: how peers are called.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use store::MemberId;
use tokio::time::Instant;

use crate::errors::PeerError;
use crate::types::{RaftLogId, to_store};

/// The minimum time between two log messages about the same peer.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The newest acknowledged position of each peer.
#[derive(Default)]
pub(crate) struct Acknowledgements(Mutex<HashMap<u64, Acknowledgement>>);

struct Acknowledgement {
    /// The leader's term in which the peer sent the acknowledgement.
    term: u64,
    newest: RaftLogId,
    /// The time of the last log message reporting that the peer was rolled back.
    logged_at: Option<Instant>,
}

impl Acknowledgements {
    /// Records that `peer` acknowledged the log up to `position` to the leader of `term`.
    pub(crate) fn note(&self, peer: MemberId, term: u64, position: Option<RaftLogId>) {
        let Some(position) = position else { return };
        let mut all = self.0.lock();
        let known = all.entry(peer.0);
        let known = known.or_insert(Acknowledgement { term, newest: position, logged_at: None });
        if known.term != term || known.newest < position {
            (known.term, known.newest) = (term, position);
        }
    }

    /// Checks a report from `peer` that it lacks the entry at `missing`.
    ///
    /// *Errors*: the peer had acknowledged that entry to the same leader.
    pub(crate) fn check_missing(
        &self,
        peer: MemberId,
        term: u64,
        missing: RaftLogId,
    ) -> Result<(), PeerError> {
        let mut all = self.0.lock();
        let known = all.get_mut(&peer.0);
        let Some(known) = known.filter(|known| known.term == term && missing <= known.newest)
        else {
            return Ok(());
        };
        let text = rollback_message(peer, missing);
        if known.logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL) {
            known.logged_at = Some(Instant::now());
            tracing::error!(%peer, "{text}");
        }
        Err(PeerError::Rejected(text))
    }
}

/// Returns the error message about a member that lacks an entry it had acknowledged. Both the
/// leader and the member log this message.
pub(crate) fn rollback_message(member: MemberId, missing: RaftLogId) -> String {
    let index = to_store(&missing).index;
    format!(
        "member {member} lacks entry {index} of the raft log, which it had acknowledged: its data \
         directory was rolled back to an older state, or its disk lost synced writes. Remove \
         the member from the cluster and add it again with an empty data directory. Keep the old \
         directory until the member has caught up"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn missing_entry_is_an_error_only_if_acknowledged_in_the_same_term() {
        let acknowledged = Acknowledgements::default();
        let peer = MemberId(7);
        let missing = |term, index| acknowledged.check_missing(peer, term, log_id(1, index));
        assert!(missing(3, 10).is_ok(), "nothing is known yet");
        acknowledged.note(peer, 3, Some(log_id(1, 20)));
        acknowledged.note(peer, 3, Some(log_id(1, 15)));
        assert!(missing(3, 21).is_ok());
        assert!(missing(3, 20).is_err());
        assert!(missing(4, 20).is_ok(), "a new term starts afresh");
        acknowledged.note(peer, 4, Some(log_id(1, 5)));
        assert!(missing(4, 20).is_ok());
    }
}
