//! The leader's background task that records each member's data mark in the membership
//! (docs/adr/0032-data-marks-in-the-membership.md).
//!
//! Invariants: no mark is written before state machine version 4, because release 0.3.0 drops it
//! and would compute another digest; a recorded mark never changes. Must not know: how a mark is
//! checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, Precondition};
use store::MemberId;
use store::limits::IDENTITY_VERSION;

use super::survey::MemberSurvey;
use crate::consensus::{Consensus, Core};
use crate::types::PeerNode;

/// Raises the state machine version and records the marks while this member is the leader. Runs
/// until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    let consensus = Consensus { core: Arc::clone(&core) };
    let work = async {
        let mut outdated = BTreeSet::new();
        loop {
            tokio::time::sleep(Duration::from_millis(core.config.timing.heartbeat_ms)).await;
            if !core.leadership().is_leader {
                continue;
            }
            if !has_marks(&core) {
                consensus.raise_when_all_support(IDENTITY_VERSION).await;
            }
            if has_marks(&core) {
                record_marks(&consensus, &mut outdated).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = work => {}
    }
}

/// Returns whether the cluster records marks in its membership.
pub(super) fn has_marks(core: &Core) -> bool {
    core.reader.state_machine_version() >= IDENTITY_VERSION
}

/// Writes one entry with the marks that this leader has seen and the membership lacks. `outdated`
/// holds the members whose release was already reported as too old.
async fn record_marks(consensus: &Consensus, outdated: &mut BTreeSet<u64>) {
    let core = &consensus.core;
    let stored = Arc::clone(&core.metrics.borrow_watched().membership_config);
    let unmarked = stored.nodes().filter(|(_, node)| node.data_mark.is_none());
    let marked = unmarked.filter_map(|(id, node)| {
        let mark = core.identity.known_mark(MemberId(*id))?;
        Some((*id, PeerNode { data_mark: Some(mark.0), ..node.clone() }))
    });
    let mut nodes: BTreeMap<u64, PeerNode> = marked.collect();
    // The mark lets a new member vote. A member of an older release must not get one, because it
    // cannot store or apply the log.
    let is_voter = |id: u64| stored.voter_ids().any(|voter| voter == id);
    let is_new_and_live = |id: &u64| !is_voter(*id) && consensus.is_live(MemberId(*id));
    let survey = match nodes.keys().any(is_new_and_live) {
        true => MemberSurvey::collect(core).await,
        false => MemberSurvey::default(),
    };
    outdated.retain(|id| nodes.contains_key(id));
    for id in nodes.keys().filter(|id| survey.cannot_apply(**id, IDENTITY_VERSION)) {
        if outdated.insert(*id) {
            tracing::warn!(
                member_id = %MemberId(*id),
                "a new member runs an earlier release, which cannot join this cluster: upgrade it"
            );
        }
    }
    nodes.retain(|id, _| is_voter(*id) || survey.can_apply(*id, IDENTITY_VERSION));
    if nodes.is_empty() {
        return;
    }
    // This task does not take the lock for membership changes, because a promotion holds that lock
    // while it waits for the mark.
    let Ok(_no_transfer) = core.transfers.final_log.try_lock() else { return };
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
    let write = core.raft.change_membership_if(ChangeMembers::SetNodes(nodes), true, [unchanged]);
    match tokio::time::timeout(core.config.timing.request_timeout(), write).await {
        Ok(Ok(_)) => tracing::info!("recorded the data directories of members in the membership"),
        Ok(Err(error)) => tracing::debug!(%error, "the data directories are not recorded yet"),
        Err(_) => tracing::debug!("recording the data directories timed out"),
    }
}
