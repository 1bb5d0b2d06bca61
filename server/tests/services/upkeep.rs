//! Tests the conditions for a repair, spares, and leader priorities.

use std::sync::Arc;

use engram_server::Member;
use proto::admin::repair::State;
use proto::etcdserverpb as pb;
use raft::MemoryNetwork;
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{HelloRequest, Inquiry, RepairContacts, RepairRequest};

use crate::paused::pass_ms;
use crate::support::{self, FAST_TIMERS, eventually, peer_url};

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
async fn one_repair_is_granted_at_a_time_and_none_after_it_has_timed_out() {
    let members = start_members([""; 5]).await;
    members[..2].iter().for_each(|member| member.reader().record_damage(String::new()));
    let (first, second) = (request_of(&members, 0), request_of(&members, 1));
    let grant = expect(&members, &first, "Granted").await;
    assert_eq!(expect(&members, &first, "Granted").await, grant);
    expect(&members, &second, "another repair is in progress").await;
    // A repair may take 360 s. Each step skips five heartbeats, but is within the leader's lease.
    for _ in 0..3000 {
        tokio::time::advance(std::time::Duration::from_millis(120)).await;
        pass_ms(1).await;
    }
    expect(&members, &second, "a repair has failed").await;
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

#[tokio::test(start_paused = true)]
async fn dead_voter_is_replaced_by_a_spare_and_not_by_another_learner() {
    let (network, flags) = (MemoryNetwork::new(), "--replace-dead-after 3s --max-learners 2");
    let mut nodes = support::cluster_on(&network, 3, flags).await;
    for (at, more) in [(3, ""), (4, "--spare")] {
        let add = pb::MemberAddRequest { peer_urls: vec![peer_url(at)], is_learner: true };
        let added = eventually("the learner", || async {
            nodes[0].cluster().member_add(add.clone()).await.ok()
        });
        let id = added.await.into_inner().member.unwrap().id;
        nodes.push(support::join_with(&network, at + 1, id, &format!("{flags} {more}")).await);
    }
    nodes[0].member.kill().await;
    let voters =
        || nodes[1].member.consensus().members().iter().filter(|it| !it.is_learner).count();
    let repair = eventually("the replacement", || async {
        assert!(voters() >= 3);
        nodes[1].member.reader().repair().filter(|repair| repair.state() == State::Done)
    })
    .await;
    assert_eq!([repair.old_id, repair.new_id], [0, 4].map(|at| nodes[at].member.ids().member_id));
    assert_eq!(voters(), 3);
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
