//! Tests the conditions for a repair, spares, and leader priorities.

use std::collections::BTreeSet;
use std::sync::Arc;

use engram_server::Member;
use proto::admin::repair::State;
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft::MemoryNetwork;
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{HelloRequest, Inquiry, RepairContacts, RepairRequest};

use crate::paused::pass_ms;
use crate::support::{self, FAST_TIMERS, TestMember, eventually, peer_url};

const REPLACE: &str = "--replace-dead-after 3s";

async fn start_members<const N: usize>(flags: [&str; N]) -> Vec<Arc<Member>> {
    let (network, mut members) = (MemoryNetwork::new(), Vec::new());
    for (at, flags) in flags.into_iter().enumerate() {
        members.push(support::start(&network, N, at, &format!("{FAST_TIMERS} {flags}")).await);
    }
    for member in &members {
        member.ready().await.expect("ready");
    }
    members
}

fn request_of(members: &[Arc<Member>], at: usize) -> RepairRequest {
    let (ids, identities) = (members[at].ids(), members[at].consensus().known_identities());
    let (cluster_id, member_id) = (ids.cluster_id, ids.member_id);
    RepairRequest {
        contacts: Some(RepairContacts { cluster_id, member_id, identities, ..Default::default() }),
        peer_urls: vec![peer_url(at)],
        reason: "a bad checksum".to_owned(),
        available_bytes: 1 << 30,
        ..RepairRequest::default()
    }
}

/// Repeats a request until the leader's decision contains the text.
async fn expect(members: &[Arc<Member>], request: &RepairRequest, text: &str) -> Decision {
    eventually(text, || async {
        let leader = members.iter().find(|member| member.leadership().is_leader)?;
        let inquiry = Some(Inquiry { repair: Some(request.clone()), ..Inquiry::default() });
        let response = leader.peer_handler().hello(HelloRequest { header: None, inquiry }).await;
        response.ok()?.report?.repair?.result.filter(|it| format!("{it:?}").contains(text))
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn repair_needs_damage_disk_space_and_a_healthy_quorum_of_the_same_history() {
    let members = start_members([""; 3]).await;
    let request = request_of(&members, 0);
    expect(&members, &request, "Denied(\"a healthy member runs").await;
    members[0].reader().record_damage(String::new());
    expect(&members, &RepairRequest { available_bytes: 1 << 20, ..request.clone() }, "second copy")
        .await;
    for at in 0..2 {
        let mut restored = request.clone();
        restored.contacts.as_mut().unwrap().identities[at].identity = vec![7; 16].into();
        expect(&members, &restored, "Denied(\"the cluster or this member was restored").await;
    }
    members[1].reader().record_damage(String::new());
    expect(&members, &request, "must be healthy and agree; 1 do").await;
    assert_eq!(members[2].reader().repair(), None);
}

#[tokio::test(start_paused = true)]
async fn one_repair_is_granted_at_a_time_until_its_member_seems_dead() {
    let members = start_members([""; 5]).await;
    members[..2].iter().for_each(|member| member.reader().record_damage(String::new()));
    let (first, second) = (request_of(&members, 0), request_of(&members, 1));
    let grant = expect(&members, &first, "Granted").await;
    assert_eq!(expect(&members, &first, "Granted").await, grant);
    expect(&members, &second, "another repair is in progress").await;
    pass_ms(12_000).await;
    assert_ne!(expect(&members, &second, "Granted").await, grant);
}

#[tokio::test(start_paused = true)]
async fn no_repair_is_granted_after_a_repaired_member_needs_another() {
    let members = start_members([""; 5]).await;
    members[..2].iter().for_each(|member| member.reader().record_damage(String::new()));
    let repeated = RepairRequest { is_repeated: true, ..request_of(&members, 0) };
    expect(&members, &repeated, "a repair has failed").await;
    expect(&members, &request_of(&members, 1), "a repair has failed").await;
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_to_the_live_voter_with_the_highest_priority() {
    for flags in [
        ["--leader-priority 5", "", "--leader-priority=-1"],
        ["--leader-priority=-1", "", "--leader-priority 5"],
    ] {
        let mut members = start_members(flags).await;
        members.sort_by_key(|member| -member.config().upkeep.leader_priority);
        for member in &members[..2] {
            eventually("the transfer", || async { member.leadership().is_leader.then_some(()) })
                .await;
            member.kill().await;
        }
    }
}

/// Starts three voters and a spare. The limit on learners is the default, which is 1.
async fn start_with_spare(network: &MemoryNetwork) -> Vec<TestMember> {
    let mut nodes = support::cluster_on(network, 3, REPLACE).await;
    add_learner(network, &mut nodes, "--spare").await;
    nodes
}

async fn add_learner(network: &MemoryNetwork, nodes: &mut Vec<TestMember>, flags: &str) {
    let add = pb::MemberAddRequest { peer_urls: vec![peer_url(nodes.len())], is_learner: true };
    let added = eventually("the learner", || async {
        nodes[0].cluster().member_add(add.clone()).await.ok()
    });
    let id = added.await.into_inner().member.expect("the new member").id;
    let flags = format!("{REPLACE} {flags}");
    nodes.push(support::join_with(network, nodes.len() + 1, id, &flags).await);
}

fn members_of(nodes: &[TestMember]) -> Vec<Arc<Member>> {
    nodes.iter().map(|node| Arc::clone(&node.member)).collect()
}

/// Returns whether exactly these members are listed as voters.
fn lists_voters(members: &[Arc<Member>], expected: &[usize]) -> bool {
    let listed = members[expected[0]].consensus().members().into_iter();
    let listed = BTreeSet::from_iter(listed.filter(|it| !it.is_learner).map(|it| it.id.0));
    listed == expected.iter().map(|at| members[*at].ids().member_id).collect()
}

#[tokio::test(start_paused = true)]
async fn spare_leaves_the_place_for_a_learner_free_and_only_it_replaces_a_dead_voter() {
    let network = MemoryNetwork::new();
    let mut nodes = start_with_spare(&network).await;
    add_learner(&network, &mut nodes, "").await;
    let add = pb::MemberAddRequest { peer_urls: vec![peer_url(5)], is_learner: true };
    let rejection = nodes[0].cluster().member_add(add).await.unwrap_err();
    assert_eq!(rejection.message(), EtcdError::TooManyLearners.to_string());
    let members = members_of(&nodes);
    members[0].kill().await;
    eventually("the replacement", || async {
        assert!(members[1].consensus().members().iter().filter(|it| !it.is_learner).count() >= 3);
        members[1].reader().repair().filter(|repair| repair.state() == State::Done)
    })
    .await;
    assert!(lists_voters(&members, &[1, 2, 3]));
}

#[tokio::test(start_paused = true)]
async fn member_that_dies_during_its_repair_is_replaced_by_the_spare() {
    let nodes = start_with_spare(&MemoryNetwork::new()).await;
    let members = members_of(&nodes);
    members[0].reader().record_damage(String::new());
    expect(&members, &request_of(&members, 0), "is replacing this member").await;
    members[0].kill().await;
    eventually("three voters", || async { lists_voters(&members, &[1, 2, 3]).then_some(()) }).await;
}

#[tokio::test(start_paused = true)]
async fn removal_of_a_member_whose_repair_has_begun_lowers_the_number_of_voters() {
    let nodes = start_with_spare(&MemoryNetwork::new()).await;
    let members = members_of(&nodes);
    let leader = members.iter().position(|it| it.leadership().is_leader).unwrap();
    let (damaged, other) = ((leader + 1) % 3, (leader + 2) % 3);
    members[damaged].reader().record_damage(String::new());
    expect(&members, &request_of(&members, damaged), "is replacing this member").await;
    // The leader's own removal needs five heartbeats for its view, so this one comes first.
    let remove = pb::MemberRemoveRequest { id: members[damaged].ids().member_id };
    nodes[leader].cluster().member_remove(remove).await.unwrap();
    pass_ms(6_000).await;
    assert!(lists_voters(&members, &[leader, other]));
}

#[tokio::test(start_paused = true)]
async fn delayed_request_without_an_id_replaces_no_member() {
    let members = start_members([""; 3]).await;
    members[0].reader().record_damage(String::new());
    let request = RepairRequest { contacts: None, ..request_of(&members, 0) };
    let confirmed_id = members[0].ids().member_id;
    assert_eq!(expect(&members, &request, "Confirm").await, Decision::Confirm(confirmed_id));
    assert_eq!(members[1].reader().repair(), None);
    expect(&members, &RepairRequest { confirmed_id, ..request }, "Granted").await;
}
