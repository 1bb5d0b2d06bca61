//! Detects that this member was removed from the cluster. The leader stops sending to a removed
//! member, so the member has to query its peers.
//!
//! Invariant: only a confirmed leader of this member's own cluster can report a removal. The local
//! state proves nothing, because a snapshot may be older than the entry that added this member.
//! Must not know: how the removal is handled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer::{HelloRequest, HelloResponse, PeerHeader, PeerMember};
use store::MemberId;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::consensus::{Consensus, Core};
use crate::identity::local::Recognition;
use crate::limits::KNOWN_PEERS_MAX;
use crate::peer::{Lane, PeerAddress};

/// The timeout for a peer to report its identity and members.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of missed heartbeats after which a member checks whether it was removed.
const MISSING_HEARTBEATS: u32 = 3;

/// The number of removal checks per election timeout while a member suspects that it was removed.
const CHECKS_PER_ELECTION: u64 = 4;

/// Tracks whether this member is known to have been removed.
pub(crate) struct Removal {
    known: watch::Sender<bool>,
    check_requested: Notify,
}

impl Default for Removal {
    fn default() -> Self {
        Self { known: watch::Sender::new(false), check_requested: Notify::new() }
    }
}

impl Removal {
    /// Triggers an immediate check of whether this member was removed.
    pub(crate) fn check_now(&self) {
        self.check_requested.notify_one();
    }
}

impl Consensus {
    /// Resolves once this member is known to have been removed from the cluster. Removal is
    /// permanent.
    pub async fn removed(&self) {
        let mut known = self.core.removal.known.subscribe();
        if known.wait_for(|removed| *removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Queries the peers while this member hears from no leader or is missing from its own membership.
/// Runs until the member stops or is found to be removed.
pub(crate) async fn watch_for_removal(core: Arc<Core>) {
    let interval_ms = core.config.timing.election_ms.div_ceil(CHECKS_PER_ELECTION).max(1);
    let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let should_check = tokio::select! {
            () = core.stopped() => return,
            () = core.removal.check_requested.notified() => true,
            _ = ticks.tick() => may_be_removed(&core),
        };
        if should_check && is_removed(&core).await {
            core.removal.known.send_replace(true);
            return;
        }
    }
}

fn may_be_removed(core: &Core) -> bool {
    let own = core.identity.member_id();
    let alone = {
        let metrics = core.metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        if members.get_node(&own.0).is_none() && members.nodes().next().is_some() {
            return true;
        }
        crate::leadership::is_sole_voter(&metrics)
    };
    let silence = MISSING_HEARTBEATS * Duration::from_millis(core.config.timing.heartbeat_ms);
    !alone && !core.leadership().is_leader && !core.contact.is_younger_than(silence)
}

async fn is_removed(core: &Core) -> bool {
    let identity = core.identity.identity();
    let (cluster, own) = (identity.cluster_id.0, identity.member_id);
    let header = PeerHeader { cluster_id: cluster, from_member_id: own.0, ..Default::default() };
    let query = |peer_urls| {
        let address = PeerAddress { member_id: MemberId(0), peer_urls };
        let peer = core.transport.peer(&address, Lane::Requests);
        let request = HelloRequest { header: Some(header.clone()), inquiry: None };
        async move { tokio::time::timeout(RESPONSE_TIMEOUT, peer.hello(request)).await.ok()?.ok() }
    };
    let mut queried = peers(core, own);
    // The first response that proves the removal is enough, so a dead peer does not delay the
    // result.
    let mut responses: FuturesUnordered<_> = queried.iter().cloned().map(query).collect();
    while let Some(response) = responses.next().await {
        let Some(response) = response else { continue };
        if proves_removal(core, &response) {
            return true;
        }
        // Only a leader proves a removal, and it may have joined after this member left.
        if is_own_cluster(core, &response) && response.asker_was_removed == Some(true) {
            for member in response.members {
                if queried.len() < KNOWN_PEERS_MAX && queried.insert(member.peer_urls.clone()) {
                    responses.push(query(member.peer_urls));
                }
            }
        }
    }
    false
}

/// Returns whether a response comes from this member's cluster, as far as it knows.
///
/// `--force-new-cluster` leaves two clusters with one ID. If each has removed the members of the
/// other, each can report such a removal, also through members that it has added since. Only a
/// member that both lists name shows that the responder continues this member's cluster.
fn is_own_cluster(core: &Core, response: &HelloResponse) -> bool {
    let stored = Arc::clone(&core.metrics.borrow_watched().membership_config);
    let is_shared = |member: &PeerMember| stored.get_node(&member.member_id).is_some();
    let has_shared_member = response.members.iter().any(is_shared);
    // A member that is still catching up has a list from before its own addition.
    let is_listed = stored.get_node(&core.identity.member_id().0).is_some();
    (has_shared_member || !is_listed) && core.identity.recognize(response) != Recognition::Foreign
}

/// Records this member's removal if a response to another call proves it.
pub(crate) fn check_response(core: &Core, response: &HelloResponse) {
    if proves_removal(core, response) {
        core.removal.known.send_replace(true);
    }
}

/// Returns whether this member has applied the removal of `member`.
pub(crate) fn is_former_member(core: &Core, member: MemberId) -> bool {
    core.reader.is_removed(member)
        && core.metrics.borrow_watched().membership_config.get_node(&member.0).is_none()
}

fn proves_removal(core: &Core, response: &HelloResponse) -> bool {
    let own = core.identity.member_id().0;
    let is_missing = response.members.iter().all(|member| member.member_id != own);
    if !(response.leads && response.members_committed && is_missing) {
        return false;
    }
    // A founder that was wiped or rolled back also leads a cluster with this ID and without this
    // member, so the member list is not enough.
    match (core.identity.recognize(response), response.asker_was_removed) {
        _ if !is_own_cluster(core, response) => false,
        (_, Some(true)) => true,
        // Compat: release 0.3.0 does not name removed members.
        (Recognition::Known, None) => true,
        // The entry that added this member may have been overwritten. It has nothing to lose.
        _ => core.log.last_log_id().index == 0 && core.reader.applied_index() == 0,
    }
}

/// Returns the peers' URLs from the newest membership and from the configuration.
fn peers(core: &Core, own: MemberId) -> BTreeSet<Vec<String>> {
    let metrics = core.metrics.borrow_watched();
    let nodes = metrics.membership_config.nodes().filter(|(id, _)| **id != own.0);
    let known = nodes.map(|(_, node)| node.peer_urls.clone());
    let config = &core.config;
    let configured = config.initial_cluster.iter().filter(|member| member.name != config.name);
    known.chain(configured.map(|member| member.peer_urls.clone())).collect()
}
