//! Logs, in etcd's words, that this member has reached a peer. Entry points such as Bitnami's start
//! a member and wait for that line, to learn whether it still belongs to its cluster.
//!
//! Invariants: a connection is logged only if the peer lists this member, and no peer reports its
//! removal; another cluster ID is logged only while no peer has accepted this member, because those
//! scripts then delete its data.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use raft::{Lane, PeerAddress, Transport};
use raft_proto::peer::{HelloRequest, HelloResponse, PeerHeader};
use server::Member;
use store::MemberId;

/// The time in which a peer must accept a connection and respond. *Units*: election timeouts.
const RESPONSE_ELECTIONS: u32 = 3;

/// Greets each peer until it has accepted this member once. Followers do not call each other, so
/// their other traffic would not show that they are connected.
pub(crate) async fn log_connections(
    member: &Member,
    new_transport: impl Fn() -> Arc<dyn Transport>,
) -> ! {
    let (cluster_id, own) = (member.ids().cluster_id, member.ids().member_id);
    let (mut connected, mut foreign) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let responses = greet_peers(member, &connected, &new_transport).await;
        let (ours, others): (Vec<_>, Vec<_>) =
            responses.into_iter().partition(|(_, response)| response.cluster_id == cluster_id);
        let is_removed = ours.iter().any(|(_, response)| response.asker_was_removed == Some(true));
        for (peer, response) in &ours {
            let is_listed = response.members.iter().any(|listed| listed.member_id == own);
            if is_listed && !is_removed && response.member_id == *peer && connected.insert(*peer) {
                tracing::info!(
                    "local-member-id" = format!("{own:x}"),
                    "remote-peer-id" = format!("{peer:x}"),
                    "established TCP streaming connection with remote peer"
                );
            }
        }
        for (peer, response) in others {
            if connected.is_empty() && ours.is_empty() && foreign.insert(peer) {
                tracing::warn!(
                    "remote-peer-id" = format!("{peer:x}"),
                    "remote-peer-cluster-id" = format!("{:x}", response.cluster_id),
                    "local-member-id" = format!("{own:x}"),
                    "local-member-cluster-id" = format!("{cluster_id:x}"),
                    error = "cluster ID mismatch",
                    "request sent was ignored by remote peer due to cluster ID mismatch"
                );
            }
        }
        tokio::time::sleep(member.config().election_timeout).await;
    }
}

/// Returns the responses of the other members that are not in `connected`, by their IDs.
async fn greet_peers(
    member: &Member,
    connected: &BTreeSet<u64>,
    new_transport: impl Fn() -> Arc<dyn Transport>,
) -> Vec<(u64, HelloResponse)> {
    let (cluster_id, own) = (member.ids().cluster_id, member.ids().member_id);
    let peers = member.consensus().members().into_iter();
    let calls = peers.filter(|peer| peer.id.0 != own && !connected.contains(&peer.id.0));
    let calls = calls.map(|peer| {
        let id = peer.id.0;
        let address = PeerAddress { member_id: MemberId(0), peer_urls: peer.peer_urls };
        // Each call has its own transport, so that its connection closes afterwards.
        let client = new_transport().peer(&address, Lane::Requests);
        let header = PeerHeader { cluster_id, from_member_id: own, ..PeerHeader::default() };
        let timeout = member.config().election_timeout * RESPONSE_ELECTIONS;
        async move {
            let call = client.hello(HelloRequest { header: Some(header), inquiry: None });
            Some((id, tokio::time::timeout(timeout, call).await.ok()?.ok()?))
        }
    });
    join_all(calls).await.into_iter().flatten().collect()
}
