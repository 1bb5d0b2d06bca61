//! Tests that wiped members, duplicated members and members of other clusters cannot take part in a
//! cluster.

use std::time::Duration;

use crate::cluster::{TestCluster, sleep_virtual};
use engram_raft::log::MemoryLogFiles;
use engram_raft::{MemberChange, PeerError, StartError};
use raft_proto::peer::{HelloRequest, PeerHeader, ReadIndexRequest};
use store::engine::MemoryEngines;

pub(crate) fn wipe(cluster: &mut TestCluster, number: usize) {
    cluster.nodes[number].engines = MemoryEngines::new();
    cluster.nodes[number].files = MemoryLogFiles::new();
}

#[tokio::test(start_paused = true)]
async fn wiped_member_fails_to_start_as_already_bootstrapped() {
    let mut cluster = TestCluster::started(3).await;
    let wiped = cluster.follower().await;
    cluster.put(wiped, "key", "value").await.expect("accepted");
    cluster.kill(wiped).await;
    wipe(&mut cluster, wiped);
    let error = cluster.start(wiped).await.expect_err("the start is rejected");
    let id = cluster.nodes[wiped].id;
    assert!(matches!(error, StartError::AlreadyBootstrapped(_)));
    let message = error.to_string();
    assert!(
        message.starts_with(&format!("member {id} has already been bootstrapped")),
        "{message}"
    );
    assert!(message.contains("member replace"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn wiped_member_started_in_isolation_cannot_rejoin_or_vote() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let wiped = cluster.follower().await;
    cluster.put(leader, "key", "value").await.expect("accepted");
    cluster.kill(wiped).await;
    wipe(&mut cluster, wiped);
    // No peer responds to the isolated member, so it assumes that it is bootstrapping the cluster.
    cluster.isolate(wiped);
    cluster.start(wiped).await.expect("it starts");
    cluster.network.restore_all_links();
    sleep_virtual(Duration::from_secs(20)).await;
    assert!(cluster.consensus(leader).leadership().is_leader);
    assert_eq!(cluster.consensus(wiped).leadership().leader, None);
    assert_eq!(cluster.reader(wiped).revision().0, 1);
    assert!(cluster.consensus(wiped).data_loss().is_some(), "it stops once it is reached");
    cluster.put(leader, "key", "again").await.expect("two of three still agree");
}

#[tokio::test(start_paused = true)]
async fn members_with_different_cluster_tokens_ignore_each_other() {
    let mut cluster = TestCluster::new(3);
    cluster.nodes[2].config.cluster_token = "other".to_owned();
    cluster.start_all().await;
    let leader = cluster.leader().await;
    assert_ne!(leader, 2);
    cluster.put(leader, "key", "value").await.expect("accepted");
    sleep_virtual(Duration::from_secs(20)).await;
    assert_eq!(cluster.consensus(2).leadership().leader, None);
    assert!(cluster.consensus(leader).leadership().is_leader);
}

#[tokio::test(start_paused = true)]
async fn data_directory_keeps_its_ids_when_the_configuration_changes() {
    let mut cluster = TestCluster::started(1).await;
    let ids = cluster.consensus(0).ids();
    cluster.put(0, "key", "value").await.expect("accepted");
    cluster.kill(0).await;
    cluster.nodes[0].config.cluster_token = "renamed".to_owned();
    cluster.start(0).await.expect("the member starts again");
    assert_eq!(cluster.consensus(0).ids(), ids);
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("value"));
}

#[tokio::test(start_paused = true)]
async fn calls_of_a_removed_member_are_rejected() {
    let cluster = TestCluster::settled(3).await;
    let leader = cluster.consensus(cluster.leader().await);
    let caller = cluster.consensus(cluster.follower().await);
    let caller = caller.peer_handler().hello(HelloRequest::default()).await.expect("a response");
    let header = PeerHeader {
        cluster_id: caller.cluster_id,
        from_member_id: caller.member_id,
        to_member_id: leader.ids().1.0,
        from_identity: caller.identity,
        ..PeerHeader::default()
    };
    let (handler, request) = (leader.peer_handler(), ReadIndexRequest { header: Some(header) });
    handler.read_index(request.clone()).await.expect("a member is served");
    let remove = MemberChange::Remove { id: store::MemberId(caller.member_id) };
    leader.change_members(remove).await.expect("removed");
    let response = handler.read_index(request).await;
    assert!(matches!(response, Err(PeerError::Identity(_))), "{response:?}");
}
