//! Tests that three members replicate over real sockets, and that the transport classifies failed
//! calls correctly.

use std::time::{Duration, Instant};

use engram_raft_transport::TonicTransport;
use raft::Transport as _;
use store::MemberId;

use crate::members::{MemberDisk, cluster_of, leader, listeners, put, start, started};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transport_distinguishes_an_unreachable_peer_from_an_identity_mismatch() {
    let mut listeners = listeners(1).await;
    let cluster = cluster_of(&listeners);
    let (consensus, _) = start(0, &cluster, listeners.remove(0), &MemberDisk::default()).await;
    let transport = TonicTransport::new();
    let hello = |urls: &[String]| {
        let address = raft::PeerAddress { member_id: MemberId(0), peer_urls: urls.to_vec() };
        let peer = transport.peer(&address, raft::Lane::Requests);
        let request = raft_proto::peer::HelloRequest { header: None, inquiry: None };
        async move { peer.hello(request).await }
    };
    let response = hello(&cluster[0].peer_urls).await.expect("the member responds");
    assert_eq!(response.member_id, consensus.ids().1.0);
    // A socket that does not listen refuses connections, and keeps its port from other tests.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let urls = [format!("http://{}", closed.local_addr().expect("bound"))];
    let unreachable = hello(&urls).await.expect_err("the peer is not running");
    assert!(matches!(unreachable, raft::PeerError::Unreachable(_)), "{unreachable:?}");
    // A call addressed to a different member than the one that receives it is rejected.
    let address =
        raft::PeerAddress { member_id: MemberId(1), peer_urls: cluster[0].peer_urls.clone() };
    let peer = transport.peer(&address, raft::Lane::Heartbeat);
    let header = raft_proto::peer::PeerHeader {
        cluster_id: response.cluster_id,
        from_member_id: 7,
        to_member_id: 1,
        from_identity: vec![1; 16].into(),
        ..Default::default()
    };
    let vote = raft_proto::peer::VoteRequest { header: Some(header), ..Default::default() };
    let rejected = peer.vote(vote).await.expect_err("the identity does not match");
    assert!(matches!(rejected, raft::PeerError::Identity(_)), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_forwarded_proposals_do_not_break_the_connection() {
    let members = started(&Default::default()).await;
    let leader = leader(&members).await;
    let (follower, _) = &members[(leader + 1) % 3];
    for round in 0..30 {
        let proposals = (0..100).map(|number| {
            let follower = follower.clone();
            async move { follower.propose(put(&format!("{round}-{number}"), vec![0])).await }
        });
        let outcomes = futures::future::join_all(proposals).await;
        assert!(outcomes.iter().all(Result::is_ok), "{:?}", outcomes.iter().find(|o| o.is_err()));
    }
}

/// This test measures the duration of a shutdown.
mod alone {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn three_members_replicate_over_sockets_and_transfer_leadership_on_shutdown() {
        let mut members = started(&Default::default()).await;
        let first = leader(&members).await;
        for number in 0..30 {
            let (consensus, reader) = &members[number % 3];
            let outcome =
                consensus.propose(put(&format!("k{number}"), vec![0])).await.expect("accepted");
            assert!(reader.revision() >= outcome.revision);
            members[(number + 1) % 3].0.read_index().await.expect("confirmed");
            assert!(members[(number + 1) % 3].1.revision() >= outcome.revision);
        }
        let began = Instant::now();
        let (stopped, _) = members.remove(first);
        stopped.shutdown().await;
        assert!(began.elapsed() < Duration::from_millis(1500), "{:?}", began.elapsed());
        leader(&members).await;
        members[0].0.propose(put("after", vec![0])).await.expect("accepted");
    }
}
