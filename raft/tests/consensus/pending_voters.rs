//! Tests that an added voter cannot vote until it is running and has caught up, so the cluster
//! keeps working without it.

use std::time::Duration;

use raft_proto::log::command::Request;
use raft_proto::log::{Command, StateMachineVersion};
use store::MemberId;

use crate::cluster::{TestCluster, eventually, sleep_virtual};
use crate::membership::prepare_joining_member;
use engram_raft::{ClusterMember, Consensus, MemberChange, MembershipError};

/// Returns the member with this ID from the member list of the node at the given index.
fn find_member(cluster: &TestCluster, observer: usize, id: MemberId) -> Option<ClusterMember> {
    cluster.consensus(observer).members().into_iter().find(|member| member.id == id)
}

async fn wait_until_voter(cluster: &TestCluster, observer: usize, id: MemberId) {
    let votes = || find_member(cluster, observer, id).filter(|member| !member.is_pending);
    let member = eventually("a vote for the new member", votes).await;
    assert!(!member.is_learner);
}

#[tokio::test(start_paused = true)]
async fn single_member_keeps_serving_while_a_second_voter_is_pending() {
    let mut cluster = TestCluster::started(1).await;
    let (second, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[second].id;
    let add = MemberChange::AddVoter { id, peer_urls };
    cluster.consensus(0).change_members(add).await.expect("added");
    let added = find_member(&cluster, 0, id).expect("listed");
    assert!(added.is_pending && !added.is_learner, "{added:?}");
    cluster.put(0, "key", "alone").await.expect("accepted");
    cluster.kill(0).await;
    cluster.start(0).await.expect("it starts");
    cluster.leader().await;
    cluster.put(0, "key", "after a restart").await.expect("accepted");
    assert_eq!(find_member(&cluster, 0, id).map(|member| member.is_pending), Some(true));

    cluster.start(second).await.expect("the second one starts");
    wait_until_voter(&cluster, 0, id).await;
    cluster.put(second, "key", "of two").await.expect("accepted");
    cluster.assert_consistent().await;
    assert!(!cluster.consensus(second).is_learner());
    // With two voters, the quorum requires both members.
    cluster.kill(second).await;
    sleep_virtual(Duration::from_secs(3)).await;
    assert!(!cluster.consensus(0).leadership().is_leader);
}

#[tokio::test(start_paused = true)]
async fn voter_that_never_starts_blocks_another_addition_but_not_that_of_a_repair() {
    let cluster = TestCluster::started(2).await;
    let leader = cluster.consensus(cluster.leader().await);
    sleep_virtual(Duration::from_secs(10)).await;
    let add = |id| {
        let peer_urls = vec![format!("http://added{id}:2380")];
        leader.change_members(MemberChange::AddVoter { id: MemberId(id), peer_urls })
    };
    add(7).await.expect("added");
    assert_eq!(add(8).await, Err(MembershipError::QuorumUnreachable));
    record_repair(leader, 0, 8).await;
    add(8).await.expect("added");
}

#[tokio::test(start_paused = true)]
async fn voters_that_never_start_block_a_removal_but_not_that_of_a_repair() {
    let cluster = TestCluster::started(3).await;
    let index = cluster.leader().await;
    let (leader, id) = (cluster.consensus(index), cluster.nodes[(index + 1) % 3].id);
    sleep_virtual(Duration::from_secs(10)).await;
    for id in [7, 8] {
        let peer_urls = vec![format!("http://added{id}:2380")];
        let add = MemberChange::AddVoter { id: MemberId(id), peer_urls };
        leader.change_members(add).await.expect("added");
    }
    let remove = || leader.change_members(MemberChange::Remove { id });
    assert_eq!(remove().await, Err(MembershipError::QuorumUnreachable));
    record_repair(leader, id.0, 9).await;
    remove().await.expect("removed");
}

async fn record_repair(leader: &Consensus, old_id: u64, new_id: u64) {
    let raise = StateMachineVersion { version: store::limits::CONTROLS_VERSION };
    let state = proto::admin::repair::State::Running.into();
    let repair = proto::admin::Repair { sequence: 1, old_id, new_id, state, ..Default::default() };
    for request in [Request::StateMachineVersion(raise), Request::Repair(repair)] {
        leader.propose(Command { header: None, request: Some(request) }).await.expect("accepted");
    }
}

#[tokio::test(start_paused = true)]
async fn pending_voter_can_always_be_removed() {
    let mut cluster = TestCluster::started(1).await;
    let (second, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[second].id;
    let consensus = cluster.consensus(0).clone();
    let add = MemberChange::AddVoter { id, peer_urls };
    consensus.change_members(add).await.expect("added");
    let promote = MemberChange::Promote { id };
    assert_eq!(consensus.change_members(promote).await, Err(MembershipError::LearnerNotReady));
    let own = MemberChange::Remove { id: cluster.nodes[0].id };
    assert_eq!(consensus.change_members(own).await, Err(MembershipError::NotEnoughStarted));
    consensus.change_members(MemberChange::Remove { id }).await.expect("removed");
    assert_eq!(find_member(&cluster, 0, id), None);
    cluster.put(0, "key", "value").await.expect("accepted");
}

#[tokio::test(start_paused = true)]
async fn new_leader_promotes_pending_voters_but_not_learners() {
    let mut cluster = TestCluster::new(3);
    for node in &mut cluster.nodes {
        node.config.rules.strict = false;
    }
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let consensus = cluster.consensus(leader).clone();
    let (first, first_urls) = prepare_joining_member(&mut cluster);
    let (second, second_urls) = prepare_joining_member(&mut cluster);
    let first_id = cluster.nodes[first].id;
    let add = MemberChange::AddVoter { id: first_id, peer_urls: first_urls };
    consensus.change_members(add).await.expect("added");
    let second_id = cluster.nodes[second].id;
    let add = MemberChange::AddVoter { id: second_id, peer_urls: second_urls };
    consensus.change_members(add).await.expect("added");
    let learner = MemberId(99);
    let peer_urls = vec!["http://learner:2380".to_owned()];
    let add = MemberChange::AddLearner { id: learner, peer_urls };
    consensus.change_members(add).await.expect("pending voters do not count as learners");
    // The three original voters still have a quorum after one of them is killed.
    cluster.kill(leader).await;
    let next = cluster.leader().await;
    cluster.put(next, "key", "value").await.expect("accepted");
    cluster.start(leader).await.expect("it starts");

    for (number, id) in [(first, first_id), (second, second_id)] {
        let founders = cluster.nodes[number].config.initial_cluster.clone();
        let mut initial = founders;
        for member in cluster.consensus(next).members() {
            if initial.iter().all(|known| known.peer_urls != member.peer_urls) {
                let name = format!("{:x}", member.id.0);
                initial.push(engram_raft::InitialMember { name, peer_urls: member.peer_urls });
            }
        }
        cluster.nodes[number].config.initial_cluster = initial;
        cluster.start(number).await.expect("the newcomer starts");
        wait_until_voter(&cluster, next, id).await;
    }
    let learner = find_member(&cluster, next, learner).expect("listed");
    assert!(learner.is_learner && !learner.is_pending, "the learner was not promoted: {learner:?}");
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn pending_voter_stays_pending_when_its_peer_urls_change() {
    let mut cluster = TestCluster::started(1).await;
    let (second, _) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[second].id;
    let peer_urls = vec!["http://before:2380".to_owned()];
    let consensus = cluster.consensus(0).clone();
    consensus.change_members(MemberChange::AddVoter { id, peer_urls }).await.expect("added");
    let peer_urls = vec!["http://m1:2380".to_owned()];
    let moved = MemberChange::UpdatePeerUrls { id, peer_urls: peer_urls.clone() };
    consensus.change_members(moved).await.expect("updated");
    let member = find_member(&cluster, 0, id).expect("listed");
    assert_eq!((member.is_pending, member.peer_urls), (true, peer_urls));
    cluster.start(second).await.expect("it starts at its new address");
    wait_until_voter(&cluster, 0, id).await;
}

#[tokio::test(start_paused = true)]
async fn new_voter_votes_immediately_if_a_member_runs_the_first_release() {
    let mut cluster = TestCluster::new(3);
    cluster.wire.emulate_first_release(true);
    cluster.start_all().await;
    let leader = cluster.leader().await;
    sleep_virtual(Duration::from_secs(6)).await;
    let consensus = cluster.consensus(leader).clone();
    let (fourth, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[fourth].id;
    let add = MemberChange::AddVoter { id, peer_urls };
    consensus.change_members(add.clone()).await.expect("three of four decide");
    assert_eq!(find_member(&cluster, leader, id).map(|member| member.is_pending), Some(false));
    assert_eq!(cluster.reader(leader).state_machine_version(), 1);
    consensus.change_members(MemberChange::Remove { id }).await.expect("removed");

    cluster.wire.emulate_previous_release(true);
    cluster.wire.emulate_first_release(false);
    consensus.change_members(add).await.expect("added");
    assert_eq!(find_member(&cluster, leader, id).map(|member| member.is_pending), Some(true));
    assert_eq!(cluster.reader(leader).state_machine_version(), 2);
    cluster.start(fourth).await.expect("it starts");
    wait_until_voter(&cluster, leader, id).await;
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn adding_an_immediate_voter_is_rejected_if_it_would_lose_the_quorum() {
    let mut cluster = TestCluster::new(3);
    cluster.wire.emulate_previous_release(true);
    for node in &mut cluster.nodes {
        node.config.rules.strict = false;
    }
    cluster.start_all().await;
    let leader = cluster.leader().await;
    let consensus = cluster.consensus(leader).clone();
    let dead = cluster.follower().await;
    cluster.kill(dead).await;
    sleep_virtual(Duration::from_secs(3)).await;
    // An unresponsive member might run the first release, in which case the fourth member would
    // become a voter immediately.
    let (fourth, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[fourth].id;
    let add = MemberChange::AddVoter { id, peer_urls };
    assert_eq!(
        consensus.change_members(add.clone()).await,
        Err(MembershipError::QuorumUnreachable)
    );
    cluster.put(leader, "key", "value").await.expect("two of three decide");
    let gone = MemberChange::Remove { id: cluster.nodes[dead].id };
    consensus.change_members(gone).await.expect("removed");
    consensus.change_members(add).await.expect("added");
    assert_eq!(find_member(&cluster, leader, id).map(|member| member.is_pending), Some(true));
}

#[tokio::test(start_paused = true)]
async fn membership_changes_are_rejected_after_startup_but_not_after_an_election() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let learner = |id| MemberChange::AddLearner {
        id: MemberId(id),
        peer_urls: vec![format!("http://learner{id}:2380")],
    };
    let follower = cluster.follower().await;
    let remove = MemberChange::Remove { id: cluster.nodes[follower].id };
    for change in [learner(99), remove] {
        let result = cluster.consensus(leader).change_members(change).await;
        assert_eq!(result, Err(MembershipError::NotSettled));
    }
    sleep_virtual(Duration::from_secs(5)).await;
    cluster.consensus(leader).change_members(learner(99)).await.expect("added");

    let id = cluster.nodes[follower].id;
    cluster.consensus(leader).transfer_leader(Some(id)).await.expect("handed over");
    let remove = MemberChange::Remove { id: MemberId(99) };
    cluster.consensus(follower).change_members(remove).await.expect("removed");
    cluster.consensus(follower).change_members(learner(98)).await.expect("added");
}
