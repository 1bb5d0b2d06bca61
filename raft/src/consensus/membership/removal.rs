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
use raft_proto::peer::{HelloRequest, HelloResponse, PeerHeader};
use store::{MemberId, Revision};
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::consensus::{Consensus, Core};
use crate::identity::local::LocalIdentity;
use crate::identity::proofs::{LocalState, is_own_cluster, proves_removal};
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

impl LocalState for Core {
    fn identity(&self) -> &LocalIdentity {
        &self.identity
    }

    fn member_ids(&self) -> Vec<u64> {
        self.metrics.borrow_watched().membership_config.nodes().map(|(id, _)| *id).collect()
    }

    fn has_removed(&self, member: MemberId) -> bool {
        self.reader.is_removed(member)
    }

    fn has_entries(&self) -> bool {
        self.log.last_log_id().index > 0 || self.reader.applied_index() > 0
    }

    fn revision(&self) -> Revision {
        self.reader.revision()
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

/// Records this member's removal if a response to another call proves it.
pub(crate) fn check_response(core: &Core, response: &HelloResponse) {
    if proves_removal(core, response) {
        core.removal.known.send_replace(true);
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
