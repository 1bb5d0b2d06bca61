//! Detects a Raft log that is older than the state (lost or restored from a backup), or that has
//! lost its vote.
//!
//! Invariant: a member that may have forgotten a vote does not start; openraft treats a vote older
//! than its last entry as an internal bug. Must not know: where the log and the state are stored.

use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use store::{LogId, MemberId};

use crate::errors::StartError;
use crate::log::RaftLog;
use crate::types::vote;

/// Checks the vote against the log's entries and the state. A member with an entry of a term has
/// seen that term's leader, so it must have a vote, and must not vote for another member in that
/// term or an earlier one.
///
/// *Errors*: the vote is missing, or older than the log's entries.
pub(crate) async fn check_vote(
    log: &RaftLog,
    member: MemberId,
    applied: LogId,
) -> Result<(), StartError> {
    let mut log = log.clone();
    let last = log.get_log_state().await?.last_log_id;
    let last_term = last.as_ref().map_or(0, |last| last.leader_id.term);
    match log.read_vote().await? {
        None if applied.term > 0 => Err(StartError::LogDamaged(format!(
            "there is no vote in it, but the state was applied up to {applied}: check that \
             --wal-dir is the same as at the last start; if it is, this member lost its log and \
             its vote, and must be replaced"
        ))),
        // If the state is ahead of the log, the log may have been purged up to the applied
        // position, whose term can be later than the vote.
        voted if last_term > applied.term.max(voted.map_or(0, |vote| vote.leader_id.term)) => {
            let voted = voted.map_or("there is no vote".to_owned(), |vote| {
                format!("the last vote is from term {}", vote.leader_id.term)
            });
            Err(StartError::LogDamaged(format!(
                "{voted} in it, but its last entry is from term {last_term}: this member lost \
                 its vote; it must be replaced"
            )))
        }
        Some(voted) if voted.leader_id.term < applied.term => {
            tracing::warn!(
                %applied, voted = voted.leader_id.term,
                "the log is older than the state: its vote is raised to the state's term"
            );
            Ok(log.save_vote(&vote(applied.term, member.0, false)).await?)
        }
        _ => Ok(()),
    }
}
