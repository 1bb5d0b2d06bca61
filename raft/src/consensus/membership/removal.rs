//! How a member learns that it was removed: the leader sends it nothing any more, so it asks.
//!
//! Invariant: only a proven leader's report of the committed members counts. The local state proves
//! nothing: a snapshot may be older than the entry that added this member.
//! Must not know: what is done about it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use proto::peer::{HelloRequest, HelloResponse, PeerHeader};
use store::MemberId;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::consensus::{Consensus, Core};
use crate::peer::{Lane, PeerAddress};

/// The timeout for a peer to report its identity and members.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// After so many missing heartbeats a member asks whether it was removed.
const MISSING_HEARTBEATS: u32 = 3;

/// A member in doubt asks so many times in an election timeout.
const QUESTIONS_PER_ELECTION: u64 = 4;

/// What is known about this member's removal.
pub(crate) struct Removal {
    known: watch::Sender<bool>,
    look: Notify,
}

impl Default for Removal {
    fn default() -> Self {
        Self { known: watch::Sender::new(false), look: Notify::new() }
    }
}

impl Removal {
    /// There is reason to ask now.
    pub(crate) fn look_now(&self) {
        self.look.notify_one();
    }
}

impl Consensus {
    /// Resolves when this member is known to have been removed from the cluster, which is for ever.
    pub async fn removed(&self) {
        let mut known = self.core.removal.known.subscribe();
        if known.wait_for(|removed| *removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Asks the peers while this member hears of no leader, or does not find itself among the members.
/// Ends with the member, or when it was removed.
pub(crate) async fn watch_for_removal(core: Arc<Core>) {
    let interval_ms = core.config.timing.election_ms.div_ceil(QUESTIONS_PER_ELECTION).max(1);
    let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let asked = tokio::select! {
            () = core.stopped() => return,
            () = core.removal.look.notified() => true,
            _ = ticks.tick() => is_in_doubt(&core),
        };
        if asked && is_removed(&core).await {
            core.removal.known.send_replace(true);
            return;
        }
    }
}

fn is_in_doubt(core: &Core) -> bool {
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
    let questions = peers(core, own).into_iter().map(|peer_urls| {
        let address = PeerAddress { member_id: MemberId(0), peer_urls };
        let peer = core.transport.peer(&address, Lane::Requests);
        let question = HelloRequest { header: Some(header.clone()) };
        async move { tokio::time::timeout(ANSWER_MAX, peer.hello(question)).await.ok()?.ok() }
    });
    // One answer is enough: a dead peer must not hold it up.
    let mut answers: FuturesUnordered<_> = questions.collect();
    while let Some(answer) = answers.next().await {
        if answer.is_some_and(|answer| is_without(&answer, cluster, own)) {
            return true;
        }
    }
    false
}

fn is_without(answer: &HelloResponse, cluster: u64, own: MemberId) -> bool {
    let proven = answer.cluster_id == cluster && answer.leads && answer.members_committed;
    proven && answer.members.iter().all(|member| member.member_id != own.0)
}

/// The peers' addresses, from the newest membership and the configuration.
fn peers(core: &Core, own: MemberId) -> BTreeSet<Vec<String>> {
    let metrics = core.metrics.borrow_watched();
    let nodes = metrics.membership_config.nodes().filter(|(id, _)| **id != own.0);
    let known = nodes.map(|(_, node)| node.peer_urls.clone());
    let config = &core.config;
    let configured = config.initial_cluster.iter().filter(|member| member.name != config.name);
    known.chain(configured.map(|member| member.peer_urls.clone())).collect()
}
