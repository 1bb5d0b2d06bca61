//! Tests adding, promoting and removing members while the cluster serves requests.

use std::time::Duration;

use crate::cluster::{TestCluster, eventually, sleep_virtual};
use engram_raft::{
    Bootstrap, InitialMember, MemberChange, MembershipError, StartError, added_member_id,
};

/// Prepares one more member, configured to join an existing cluster; it is not added yet.
pub(crate) fn prepare_joining_member(cluster: &mut TestCluster) -> (usize, Vec<String>) {
    let number = cluster.nodes.len();
    let other = TestCluster::new(number + 1);
    let mut node = other.nodes.into_iter().next_back().expect("one more");
    let urls = vec![format!("http://m{number}:2380")];
    node.id = added_member_id(&urls, "test", 7, 7);
    node.config.bootstrap = Bootstrap::Existing;
    let member = InitialMember { name: node.config.name.clone(), peer_urls: urls.clone() };
    assert_eq!(node.config.initial_cluster.last(), Some(&member));
    cluster.nodes.push(node);
    (number, urls)
}

#[tokio::test(start_paused = true)]
async fn a_learner_catches_up_is_promoted_and_can_lead() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    for number in 0..20 {
        cluster.put(leader, "key", &number.to_string()).await.expect("accepted");
    }
    let (number, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[number].id;
    let consensus = cluster.consensus(leader).clone();
    let promote = MemberChange::Promote { id };
    assert_eq!(consensus.change_members(promote.clone()).await, Err(MembershipError::NotFound));
    let add = MemberChange::AddLearner { id, peer_urls };
    consensus.change_members(add.clone()).await.expect("added");
    assert_eq!(consensus.change_members(add).await, Err(MembershipError::IdExists));
    assert_eq!(
        consensus.change_members(promote.clone()).await,
        Err(MembershipError::LearnerNotReady)
    );
    cluster.start(number).await.expect("the newcomer starts");
    assert_eq!(cluster.consensus(number).ids().1, id);
    eventually("a learner that caught up", || {
        (crate::cluster::get(cluster.reader(number), "key").as_deref() == Some("19")).then_some(())
    })
    .await;
    assert!(consensus.members().iter().any(|member| member.id == id && member.is_learner));
    cluster.put(number, "key", "from the learner").await.expect("accepted");
    consensus.change_members(promote).await.expect("promoted");
    assert!(consensus.members().iter().all(|member| !member.is_learner));
    consensus.transfer_leader(Some(id)).await.expect("it takes the leadership");
    assert_eq!(cluster.leader().await, number);
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn removed_member_no_longer_counts_towards_the_quorum() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let removed = cluster.follower().await;
    let id = cluster.nodes[removed].id;
    let consensus = cluster.consensus(leader).clone();
    consensus.change_members(MemberChange::Remove { id }).await.expect("removed");
    assert_eq!(consensus.members().len(), 2);
    assert_eq!(
        consensus.change_members(MemberChange::Remove { id }).await,
        Err(MembershipError::NotFound)
    );
    cluster.kill(removed).await;
    cluster.put(leader, "key", "value").await.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn removing_the_leader_elects_a_new_leader() {
    let cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let id = cluster.nodes[leader].id;
    cluster.consensus(leader).change_members(MemberChange::Remove { id }).await.expect("removed");
    let next = eventually("another leader", || {
        (0..3).find(|number| *number != leader && cluster.consensus(*number).leadership().is_leader)
    })
    .await;
    cluster.put(next, "key", "value").await.expect("accepted");
    assert_eq!(cluster.consensus(next).members().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn membership_changes_that_would_lose_the_quorum_are_rejected() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let dead = cluster.follower().await;
    let alive = (0..3).find(|number| *number != leader && *number != dead).expect("a third");
    let consensus = cluster.consensus(leader).clone();
    let taken = MemberChange::AddLearner {
        id: store::MemberId(99),
        peer_urls: vec!["http://m0:2380".to_owned()],
    };
    assert_eq!(consensus.change_members(taken).await, Err(MembershipError::PeerUrlsExist));
    cluster.kill(dead).await;
    sleep_virtual(Duration::from_secs(5)).await;
    // Four members need a quorum of three, but only two are running. etcd reports this as an
    // unhealthy cluster.
    let added = MemberChange::AddVoter {
        id: store::MemberId(99),
        peer_urls: vec!["http://nobody:2380".to_owned()],
    };
    assert_eq!(consensus.change_members(added).await, Err(MembershipError::QuorumUnreachable));
    // Removing one of the two live members is also rejected, because only one of the remaining two
    // would be running.
    let id = cluster.nodes[alive].id;
    let remove = MemberChange::Remove { id };
    assert_eq!(consensus.change_members(remove).await, Err(MembershipError::QuorumUnreachable));
    let id = cluster.nodes[alive].id;
    let not_leading = cluster.consensus(alive).change_members(MemberChange::Remove { id }).await;
    assert_eq!(not_leading, Err(MembershipError::NoLeader));
    // The dead member can be removed.
    let id = cluster.nodes[dead].id;
    consensus.change_members(MemberChange::Remove { id }).await.expect("removed");
}

#[tokio::test(start_paused = true)]
async fn peer_urls_of_a_running_member_can_be_updated() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let id = cluster.nodes[follower].id;
    let peer_urls = vec!["http://moved:2380".to_owned()];
    let change = MemberChange::UpdatePeerUrls { id, peer_urls: peer_urls.clone() };
    cluster.consensus(leader).change_members(change).await.expect("updated");
    let members = cluster.consensus(leader).members();
    assert!(members.iter().any(|member| member.id == id && member.peer_urls == peer_urls));
    cluster.put(leader, "key", "value").await.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn removed_follower_detects_its_removal_before_and_after_a_restart() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let removed = cluster.follower().await;
    let id = cluster.nodes[removed].id;
    let change = MemberChange::Remove { id };
    cluster.consensus(leader).change_members(change).await.expect("removed");
    let await_removal = |cluster: &TestCluster| {
        let consensus = cluster.consensus(removed).clone();
        async move { tokio::time::timeout(Duration::from_secs(10), consensus.removed()).await }
    };
    await_removal(&cluster).await.expect("the removal is detected");
    cluster.stop(removed).await;
    cluster.start(removed).await.expect("the removed member starts");
    await_removal(&cluster).await.expect("the removal is detected again");
    let stays = cluster.consensus(leader).clone();
    let never = tokio::time::timeout(Duration::from_secs(60), stays.removed()).await;
    assert!(never.is_err(), "a member of the cluster is not removed");
}

#[tokio::test(start_paused = true)]
async fn member_without_a_quorum_does_not_consider_itself_removed() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    for number in (0..3).filter(|number| *number != leader) {
        cluster.kill(number).await;
    }
    let alone = cluster.consensus(leader).clone();
    let removal = tokio::time::timeout(Duration::from_secs(60), alone.removed()).await;
    assert!(removal.is_err(), "no leader confirmed a removal");
}

#[tokio::test(start_paused = true)]
async fn unexpected_joining_member_is_rejected_with_etcd_messages() {
    let mut cluster = TestCluster::settled(3).await;
    let (number, peer_urls) = prepare_joining_member(&mut cluster);
    let error = cluster.start(number).await.expect_err("the member was not added");
    assert!(matches!(&error, StartError::Join(_)), "{error}");
    assert!(error.to_string().ends_with("member count is unequal"), "{error}");
    let leader = cluster.leader().await;
    let id = store::MemberId(99);
    let peer_urls_of_another = vec!["http://another:2380".to_owned()];
    let add = MemberChange::AddLearner { id, peer_urls: peer_urls_of_another };
    cluster.consensus(leader).change_members(add).await.expect("added");
    let error = cluster.start(number).await.expect_err("another was added");
    let text = "PeerURLs: no match found for existing member (63, [http://another:2380])";
    assert!(error.to_string().ends_with(text), "{error}");
    let moved = MemberChange::UpdatePeerUrls { id, peer_urls };
    cluster.consensus(leader).change_members(moved).await.expect("updated");
    cluster.nodes[number].id = id;
    cluster.start(number).await.expect("the peer URLs match");
    // The learner loses its data and tries to join again.
    eventually("a learner that is known", || {
        (cluster.consensus(number).metrics().applied_index > 0).then_some(())
    })
    .await;
    cluster.kill(number).await;
    cluster.nodes[number].files = engram_raft::log::MemoryLogFiles::new();
    cluster.nodes[number].engines = store::engine::MemoryEngines::new();
    let error = cluster.start(number).await.expect_err("it is already bootstrapped");
    assert!(matches!(error, StartError::AlreadyBootstrapped(99)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_lets_a_surviving_member_run_alone_with_its_data() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    cluster.put(leader, "key", "kept").await.expect("accepted");
    cluster.assert_consistent().await;
    for number in 0..3 {
        cluster.kill(number).await;
    }
    let left = (leader + 1) % 3;
    cluster.nodes[left].config.force_new_cluster = true;
    cluster.start(left).await.expect("it starts alone");
    assert_eq!(cluster.leader().await, left);
    assert_eq!(cluster.get(left, "key").await.as_deref(), Some("kept"));
    cluster.put(left, "key", "new").await.expect("accepted");
    assert_eq!(cluster.consensus(left).members().len(), 1);
    // The cluster stays a single-member cluster after a restart without the flag.
    cluster.nodes[left].config.force_new_cluster = false;
    cluster.kill(left).await;
    cluster.start(left).await.expect("it starts again");
    cluster.leader().await;
    assert_eq!(cluster.get(left, "key").await.as_deref(), Some("new"));
    // A lost member that comes back learns that it was removed.
    let lost = cluster.consensus(left).clone();
    cluster.start(leader).await.expect("it starts");
    let returned = cluster.consensus(leader).clone();
    let removal = tokio::time::timeout(Duration::from_secs(10), returned.removed()).await;
    removal.expect("the removal is detected");
    assert!(lost.leadership().is_leader);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_moved_is_found_at_its_new_address() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let moving = cluster.follower().await;
    let id = cluster.nodes[moving].id;
    cluster.stop(moving).await;
    let peer_urls = vec!["http://moved:2380".to_owned()];
    let change = MemberChange::UpdatePeerUrls { id, peer_urls: peer_urls.clone() };
    cluster.consensus(leader).change_members(change).await.expect("updated");
    cluster.network.move_away(id, &peer_urls);
    cluster.start_at(moving, &peer_urls).await.expect("the member starts");
    cluster.put(leader, "key", "value").await.expect("accepted");
    eventually("the follower that moved", || {
        let found = crate::cluster::get(cluster.reader(moving), "key");
        (found.as_deref() == Some("value")).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn joining_member_may_list_a_peer_by_ip_instead_of_host_name() {
    let mut cluster = TestCluster::settled(3).await;
    let leader = cluster.leader().await;
    let (joiner, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[joiner].id;
    let change = MemberChange::AddLearner { id, peer_urls };
    cluster.consensus(leader).change_members(change).await.expect("the member is added");
    sleep_virtual(Duration::from_secs(1)).await;
    for url in ["http://10.0.0.9:2380", "http://10.0.0.1:2381", "http://10.0.0.2:2380"] {
        cluster.nodes[joiner].config.initial_cluster[1].peer_urls = vec![url.to_owned()];
        let error = cluster.start(joiner).await.expect_err("it is another address");
        assert!(error.to_string().contains("no match found"), "{url}: {error}");
    }
    cluster.nodes[joiner].config.initial_cluster[1].peer_urls = vec!["http://10.0.0.1:2380".into()];
    cluster.start(joiner).await.expect("the member joins");
    assert_eq!(cluster.consensus(joiner).ids().1, id);
}
