//! Hands a received snapshot to openraft. A delayed append may deliver the snapshot's entries, and
//! later ones, at any moment of this.
//!
//! Invariants: a log that holds the snapshot's last entry is kept, and the snapshot is ignored; a
//! snapshot is acknowledged only once it is durable, or the entries that it covers are.
//!
//! Must not know: how the snapshot arrived.

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use crate::Raft;
use crate::apply::machine::SnapshotData;
use crate::errors::PeerError;
use crate::snapshot::ReceivedSnapshot;
use crate::types::{RaftLogId, TypeConfig, Vote};

/// Installs a snapshot unless the log has its entries, and returns this member's vote.
pub(super) async fn install_snapshot(
    raft: &Raft,
    received: ReceivedSnapshot,
) -> Result<Vote, PeerError> {
    let (vote, last) = (received.vote, received.meta.last_log_id);
    // Order: commit before installing. If openraft installs a snapshot over a longer log, it moves
    // its record of written entries backwards, and applies no later entry until the next write. It
    // remembers the commit position even if the log lacks that entry, so an append that arrives
    // after this call commits the entry too, and no lock is needed.
    commit_up_to(raft, vote, last).await?;
    let snapshot = SnapshotData::Received(received.sink, received.files);
    let snapshot = openraft::Snapshot { meta: received.meta, snapshot };
    let installed = raft.install_full_snapshot(vote, snapshot).await;
    installed.map_err(|error| PeerError::Rejected(error.to_string()))?;
    // Order: commit again before responding. When openraft ignores a snapshot, it responds without
    // waiting for the sync of the entries that made the snapshot unnecessary.
    match commit_up_to(raft, vote, last).await? {
        AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => Ok(vote),
        AppendEntriesResponse::HigherVote(higher) => Ok(higher),
        AppendEntriesResponse::Conflict => {
            Err(PeerError::Rejected("the snapshot was not installed".to_owned()))
        }
    }
}

/// Passes openraft an empty append that marks the entries up to `last` as committed.
///
/// *Durability*: on `Success`, those entries are durable in the log or in the state.
async fn commit_up_to(
    raft: &Raft,
    vote: Vote,
    last: Option<RaftLogId>,
) -> Result<AppendEntriesResponse<TypeConfig>, PeerError> {
    let request =
        AppendEntriesRequest { vote, prev_log_id: last, entries: vec![], leader_commit: last };
    raft.append_entries(request).await.map_err(super::peer_handler::stopped)
}
