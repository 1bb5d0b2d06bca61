//! Stops a member once its cluster reaches it and knows it with another data directory.
//!
//! The others reject such a member anyway. But a wiped founder may have founded an empty cluster
//! with the same IDs, and would serve its empty state to the original cluster's clients.
//!
//! Invariant: a member that holds keys stops only for a leader that a quorum has confirmed, so a
//! member that is left over from before a restore cannot stop the restored cluster. Must not know:
//! how the member is replaced.

use std::sync::Arc;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer::{HelloRequest, HelloResponse, PeerHeader};
use store::MemberId;

use super::membership::removal;
use super::{Consensus, Core};
use crate::identity::proofs::{is_former_member, proves_superseded};
use crate::peer::Lane;
use crate::runtime::tasks;

/// Stops this member if the header of an incoming call shows that it has lost its data.
pub(super) fn stop_if_superseded(core: &Arc<Core>, header: Option<&PeerHeader>) {
    let Some(header) = header.filter(|it| proves_superseded(&**core, it)) else { return };
    if core.is_stopped() || core.fault.get().is_some() {
        return;
    }
    let (own, witness) = (core.identity.member_id(), MemberId(header.from_member_id));
    let fault = format!(
        "member {witness} knows member {own} with another data directory: this member has lost its \
         data, or was restored while the old cluster still ran. Keep the data of all other \
         members. Check --data-dir; if the data is lost, replace this member with `engram ctl \
         member replace`"
    );
    // A member that has applied nothing serves nothing at its next start either, and may still be
    // repaired.
    let has_served = core.reader.applied_index() > 0;
    let (runtime, core) = (&core.runtime, Arc::clone(core));
    // The work gets its own task, because the caller can go away.
    drop(runtime.spawn(tasks::adopt(async move {
        // Order: the process may exit as soon as the member stops.
        if has_served {
            let identity = Arc::clone(&core.identity);
            let saved = core.blocking.run(move || identity.record_superseded(witness)).await;
            if let Err(error) = saved.flatten() {
                tracing::warn!(%error, "cannot record that this member must not start again");
            }
        }
        core.stop_with_fault(fault);
    })));
}

/// While this member is a confirmed leader, tells each member that does not follow it which data
/// directory the cluster expects. Runs until the member stops.
pub(crate) async fn notify_silent_members(core: Arc<Core>) {
    let consensus = Consensus { core: Arc::clone(&core) };
    let lease = core.config.timing.lease();
    let work = async {
        loop {
            tokio::time::sleep(lease / 2).await;
            if !core.leadership().is_leader {
                continue;
            }
            let stored = Arc::clone(&core.metrics.borrow_watched().membership_config);
            let members = stored.nodes().map(|(id, _)| MemberId(*id));
            let silent = members.filter(|id| !consensus.is_live(*id));
            let calls = silent.map(|id| notify_member(&core, id));
            // A member is also silent if it has forced a new cluster, which replaces this one.
            for response in join_all(Vec::from_iter(calls)).await.iter().flatten() {
                removal::check_response(&core, response);
            }
        }
    };
    tokio::select! {
        biased;
        () = core.stopped() => {}
        () = work => {}
    }
}

/// Sends the mark of the expected data directory to the address of `member`, and returns the
/// response.
async fn notify_member(core: &Core, member: MemberId) -> Option<HelloResponse> {
    let peer = core.peer(member, Lane::Requests)?;
    let notify = |id| {
        let from_leader = core.leadership().is_leader;
        let header = PeerHeader { from_leader, ..core.identity.header_to(id) };
        let request = HelloRequest { header: Some(header), inquiry: None };
        tokio::time::timeout(core.config.timing.lease(), peer.hello(request))
    };
    let response = notify(member).await.ok()?.ok()?;
    // A wiped founder may run with its old flags at the address of its replacement. It ignores
    // calls for another ID, because a wrong peer URL must not stop a member.
    let responder = MemberId(response.member_id);
    if is_former_member(core, responder) {
        drop(notify(responder).await);
    }
    Some(response)
}
