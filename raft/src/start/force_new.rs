//! Turns one member into a single-member cluster after a loss of quorum, keeping its data.
//!
//! Invariants: no entry of this member's log is dropped (a commit is recorded without a sync, so
//! after a crash an acknowledged entry may not look committed); the new entry is durable before the
//! core starts; its term begins an [`epoch`] that the former members do not reach.
//!
//! Must not know: its caller. It runs before the core starts, so no peer is reachable.

use std::collections::{BTreeMap, BTreeSet};

use openraft::RaftLogReader as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::RaftLogStorage as _;
use store::MemberId;

use crate::errors::StartError;
use crate::identity::epoch;
use crate::log::RaftLog;
use crate::types::{Entry, Membership, Payload, PeerNode, from_store, log_id, vote};

/// Appends a membership entry that contains only this member.
///
/// *Errors*: the log failed; no data is lost in that case. *Source*: etcd's `--force-new-cluster`,
/// which drops the entries that do not look committed.
pub(crate) async fn force_new_cluster(
    log: &RaftLog,
    member: MemberId,
    peer_urls: Vec<String>,
    applied: store::LogId,
) -> Result<(), StartError> {
    let mut log = log.clone();
    let ends = log.get_log_state().await?;
    let applied = (applied.index > 0).then(|| from_store(applied));
    let kept = ends.last_log_id.max(applied);
    if let Some(kept) = kept.filter(|_| ends.last_log_id < kept) {
        // The state is ahead of the log, so restart the log after the applied index.
        log.purge(kept).await?;
    }
    let voted = log.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    let newest = ends.last_log_id.max(kept).map_or(0, |last| last.leader_id.term);
    let term = epoch::start_next(voted.max(newest));
    let index = kept.map_or(0, |kept| kept.index + 1);
    let nodes = BTreeMap::from([(member.0, PeerNode { peer_urls, ..PeerNode::default() })]);
    let alone = Membership::new(vec![BTreeSet::from([member.0])], nodes)
        .map_err(|error| StartError::Consensus(error.to_string()))?;
    log.save_vote(&vote(term, member.0, false)).await?;
    log.append_durably(Entry::new(log_id(term, index), Payload::Membership(alone))).await?;
    tracing::warn!(
        %member, term, index = index + 1,
        "forcing a new cluster: this member continues alone, all others are removed; remove \
         --force-new-cluster, and never start the others again"
    );
    Ok(())
}
