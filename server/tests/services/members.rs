//! Adding, promoting, updating and removing members, as a client of any member sees it. Every
//! expected error was first checked against etcd 3.7.3.

use proto::etcdserverpb as pb;
use raft::MemoryNetwork;
use services::etcdserverpb::cluster_client::ClusterClient;
use tonic::{Code, Status};

use crate::paused::PausedCluster;
use crate::support::{self, TestMember, eventually, one, peer_url};

/// Flags that let a test change the membership right after the cluster starts.
const NO_STRICT_RECONFIG: &str = "--strict-reconfig-check=false --election-timeout 3000";

/// A long election timeout, as in [`NO_STRICT_RECONFIG`], so that a busy machine causes no
/// elections.
const STEADY: &str = "--election-timeout 3000";
const BAD_URLS: &str = "etcdserver: given member URLs are invalid";
const NOT_FOUND: &str = "etcdserver: member not found";
const NOT_FOR_LEARNERS: &str = "etcdserver: rpc not supported for learner";

async fn add(
    node: &TestMember,
    url: &str,
    is_learner: bool,
) -> Result<pb::MemberAddResponse, Status> {
    let request = pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner };
    node.cluster().member_add(request).await.map(tonic::Response::into_inner)
}

async fn remove(node: &TestMember, id: u64) -> Result<pb::MemberRemoveResponse, Status> {
    let request = pb::MemberRemoveRequest { id };
    node.cluster().member_remove(request).await.map(tonic::Response::into_inner)
}

async fn promote(node: &TestMember, id: u64) -> Result<pb::MemberPromoteResponse, Status> {
    let request = pb::MemberPromoteRequest { id };
    node.cluster().member_promote(request).await.map(tonic::Response::into_inner)
}

async fn update(node: &TestMember, id: u64, url: &str) -> Result<pb::MemberUpdateResponse, Status> {
    let request = pb::MemberUpdateRequest { id, peer_urls: vec![url.to_owned()] };
    node.cluster().member_update(request).await.map(tonic::Response::into_inner)
}

async fn list(node: &TestMember) -> Vec<pb::Member> {
    let request = pb::MemberListRequest { linearizable: true };
    node.cluster().member_list(request).await.expect("listed").into_inner().members
}

#[track_caller]
fn assert_rejected<T: std::fmt::Debug>(response: Result<T, Status>, code: Code, text: &str) {
    let rejected = response.expect_err(text);
    assert_eq!((rejected.code(), rejected.message()), (code, text));
}

/// Returns the leader and the followers.
async fn leader_and_followers(nodes: &[TestMember]) -> (&TestMember, Vec<&TestMember>) {
    let leader =
        eventually("a leader", || async { nodes.iter().find(|n| n.member.leadership().is_leader) });
    let leader = leader.await;
    (leader, nodes.iter().filter(|n| n.member.ids() != leader.member.ids()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_errors_have_etcd_messages_and_codes() {
    let node = one().await;
    let own = node.member.ids().member_id;
    let few = "etcdserver: re-configuration failed due to not enough started members";
    assert_rejected(remove(&node, own).await, Code::Unknown, few);
    assert_rejected(remove(&node, 5).await, Code::NotFound, NOT_FOUND);
    assert_rejected(promote(&node, 5).await, Code::NotFound, NOT_FOUND);
    let voter = "etcdserver: can only promote a learner member";
    assert_rejected(promote(&node, own).await, Code::FailedPrecondition, voter);
    assert_rejected(update(&node, 5, "http://127.0.0.1:1").await, Code::NotFound, NOT_FOUND);
    for bad in ["", "http://127.0.0.1", "foo", "http://127.0.0.1:1/x", "ftp://a:1"] {
        assert_rejected(add(&node, bad, true).await, Code::InvalidArgument, BAD_URLS);
        assert_rejected(update(&node, own, bad).await, Code::InvalidArgument, BAD_URLS);
    }
    let taken = "etcdserver: Peer URLs already exists";
    assert_rejected(add(&node, &peer_url(0), true).await, Code::FailedPrecondition, taken);
    let added = add(&node, " http://127.0.0.1:77 ", true).await.expect("added");
    assert_eq!(added.header.expect("a header").revision, 0, "as etcd");
    let learner = added.member.expect("the one added");
    assert_eq!((learner.name.as_str(), learner.is_learner), ("", true));
    assert_eq!(learner.peer_urls, ["http://127.0.0.1:77"]);
    assert_eq!(added.members.len(), 2);
    let many = "etcdserver: too many learner members in cluster";
    let rejected = add(&node, "http://127.0.0.1:78", true).await;
    assert_rejected(rejected, Code::FailedPrecondition, many);
    let behind = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_rejected(promote(&node, learner.id).await, Code::FailedPrecondition, behind);
    update(&node, learner.id, "http://127.0.0.1:79").await.expect("updated");
    let rejected = update(&node, learner.id, &peer_url(0)).await;
    assert_rejected(rejected, Code::FailedPrecondition, taken);
    assert_eq!(remove(&node, learner.id).await.expect("removed").members.len(), 1);
    assert_rejected(remove(&node, learner.id).await, Code::NotFound, NOT_FOUND);
    // Adding the same URL again creates a member with a new ID.
    let again = add(&node, "http://127.0.0.1:77", true).await.expect("added");
    assert_ne!(again.member.expect("the one added").id, learner.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_added_through_a_follower_serves_only_local_reads_until_promoted() {
    let network = MemoryNetwork::new();
    let nodes = support::cluster_on(&network, 3, NO_STRICT_RECONFIG).await;
    nodes[0].put("a", "1").await;
    let (_, followers) = leader_and_followers(&nodes).await;
    let added = add(followers[0], &peer_url(3), true).await.expect("added");
    let id = added.member.expect("the one added").id;
    let fourth = support::join(&network, 4, id).await;
    let known = list(followers[1]).await.into_iter().find(|member| member.id == id);
    assert_eq!(known.expect("listed").name, "n3");
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    let rejected = fourth.kv().put(put).await;
    assert_rejected(rejected, Code::FailedPrecondition, NOT_FOR_LEARNERS);
    let mut range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let rejected = fourth.kv().range(range.clone()).await;
    assert_rejected(rejected, Code::FailedPrecondition, NOT_FOR_LEARNERS);
    let rejected = fourth.cluster().member_list(pb::MemberListRequest::default()).await;
    assert_rejected(rejected, Code::FailedPrecondition, NOT_FOR_LEARNERS);
    let rejected = fourth.kv().range_stream(range.clone()).await;
    assert_rejected(rejected, Code::FailedPrecondition, NOT_FOR_LEARNERS);
    range.serializable = true;
    fourth.kv().range(range).await.expect("a local read");
    let status = fourth.maintenance().status(pb::StatusRequest {}).await.expect("a status");
    assert!(status.into_inner().is_learner);
    let target_id = id;
    let (leader, followers) = leader_and_followers(&nodes).await;
    let rejected = leader.maintenance().move_leader(pb::MoveLeaderRequest { target_id }).await;
    let text = "etcdserver: bad leader transferee";
    assert_rejected(rejected, Code::FailedPrecondition, text);
    let promoted = promote(followers[0], id).await.expect("promoted");
    assert!(promoted.members.iter().all(|member| !member.is_learner));
    eventually("a voter serves", || async { fourth.get("a").await }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_waits_until_the_data_mark_of_the_learner_is_recorded() {
    let network = MemoryNetwork::new();
    // The leader records marks once in each heartbeat interval.
    let timers = "--heartbeat-interval 1000 --election-timeout 5000";
    let nodes = support::cluster_on(&network, 1, timers).await;
    let version = || nodes[0].member.reader().state_machine_version();
    let has_marks = || async { (version() >= store::limits::IDENTITY_VERSION).then_some(()) };
    eventually("the cluster records marks", has_marks).await;
    let added = add(&nodes[0], &peer_url(1), true).await.expect("added");
    let id = added.member.expect("the one added").id;
    let _learner = support::join_with(&network, 2, id, timers).await;
    let promoted = eventually("the learner catches up", || async {
        match promote(&nodes[0], id).await {
            Err(behind) if behind.code() == Code::FailedPrecondition => None,
            other => Some(other),
        }
    });
    promoted.await.expect("promoted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_transfers_leadership_first_and_its_attributes_are_deleted() {
    let nodes = support::cluster_with(3, NO_STRICT_RECONFIG).await;
    let (leader, others) = leader_and_followers(&nodes).await;
    let id = leader.member.ids().member_id;
    let term = leader.member.leadership().term;
    let left = remove(leader, id).await.expect("removed").members;
    assert!(left.iter().all(|member| member.id != id), "{left:?}");
    assert_eq!(list(others[0]).await.len(), 2);
    others[0].put("a", "1").await;
    let now = others[0].member.leadership();
    assert_eq!(now.term, term + 1, "one election: leadership was transferred");
    let published_count = |node: &TestMember| node.member.reader().members().len();
    eventually("the name is gone", || async { (published_count(others[1]) == 2).then_some(()) })
        .await;
    let notice = tokio::time::timeout(support::TEST_TIMEOUT, leader.member.consensus().removed());
    notice.await.expect("the removed member is notified");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_can_remove_itself_and_is_notified() {
    let nodes = support::cluster_with(3, NO_STRICT_RECONFIG).await;
    let (_, followers) = leader_and_followers(&nodes).await;
    let id = followers[0].member.ids().member_id;
    remove(followers[0], id).await.expect("removed");
    let notice =
        tokio::time::timeout(support::TEST_TIMEOUT, followers[0].member.consensus().removed());
    notice.await.expect("the removed member is notified");
    assert_eq!(list(followers[1]).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_just_started_cluster_rejects_member_changes_unless_it_has_one_member() {
    // A cluster counts as healthy after five seconds, so a slower attempt proves nothing.
    let results = loop {
        let began = std::time::Instant::now();
        let three = support::cluster_with(3, STEADY).await;
        let (_, followers) = leader_and_followers(&three).await;
        let results = [
            add(followers[0], "http://127.0.0.1:77", false).await.map(drop),
            add(followers[0], "http://127.0.0.1:77", true).await.map(drop),
            remove(followers[0], followers[1].member.ids().member_id).await.map(drop),
        ];
        if results.iter().all(Result::is_err) || began.elapsed().as_secs() < 5 {
            break results;
        }
    };
    for result in results {
        assert_rejected(result, Code::Unavailable, "etcdserver: unhealthy cluster");
    }

    let one = one().await;
    let added = add(&one, "http://127.0.0.1:77", false).await.expect("added").member;
    let added = added.expect("the one added");
    assert_eq!((added.name.as_str(), added.is_learner), ("", false), "an unstarted voter");
    one.put("a", "1").await;
    // Compat: etcd checks a member's progress before it checks whether the member is a learner.
    let behind = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_rejected(promote(&one, added.id).await, Code::FailedPrecondition, behind);
    let few = "etcdserver: re-configuration failed due to not enough started members";
    assert_rejected(add(&one, "http://127.0.0.1:78", false).await, Code::Unknown, few);
    assert_eq!(remove(&one, added.id).await.expect("removed").members.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_downgrade_can_be_validated_enabled_and_cancelled() {
    use pb::downgrade_request::DowngradeAction::{Cancel, Enable, Validate};
    let node = one().await;
    let downgrade = |action: pb::downgrade_request::DowngradeAction, version: &str| {
        let (action, version) = (action as i32, version.to_owned());
        let mut client = node.maintenance();
        async move { client.downgrade(pb::DowngradeRequest { action, version }).await }
    };
    let format = "etcdserver: wrong downgrade target version format";
    assert_rejected(downgrade(Validate, "x").await, Code::InvalidArgument, format);
    let target = "etcdserver: invalid downgrade target version";
    assert_rejected(downgrade(Enable, "3.5.0").await, Code::InvalidArgument, target);
    let response = downgrade(Validate, "3.6.0").await.expect("it could be done").into_inner();
    assert_eq!(response.version, "3.7");
    assert!(response.header.expect("a header").revision > 0, "as etcd");
    downgrade(Cancel, "").await.expect("nothing to cancel is no error, as in etcd");
    downgrade(Enable, "3.6").await.expect("noted");
    let in_progress = "etcdserver: cluster has a downgrade job in progress";
    assert_rejected(downgrade(Validate, "3.6").await, Code::FailedPrecondition, in_progress);
    assert_rejected(downgrade(Enable, "3.6.0").await, Code::FailedPrecondition, in_progress);
    let downgrade_state = || async {
        let status = node.maintenance().status(pb::StatusRequest {}).await.expect("a status");
        status.into_inner().downgrade_info.expect("always there")
    };
    let target_version = "3.6.0".to_owned();
    assert_eq!(downgrade_state().await, pb::DowngradeInfo { enabled: true, target_version });
    downgrade(Cancel, "").await.expect("cancelled");
    assert_eq!(downgrade_state().await, pb::DowngradeInfo::default());
    let request = pb::DowngradeRequest { action: 7, version: String::new() };
    let rejected = node.maintenance().downgrade(request).await;
    assert_rejected(rejected, Code::Unknown, "etcdserver: unknown method");
}

#[tokio::test(start_paused = true)]
async fn forwarded_change_is_not_repeated_after_a_response_without_an_outcome() {
    let cluster = PausedCluster::start(3).await;
    let leader = cluster.freeze(0);
    leader.response.get_or_init(Default::default);
    let removal = pb::MemberRemoveRequest { id: cluster.id(2).0 };
    let result = ClusterClient::new(cluster.service(1)).member_remove(removal).await;
    assert_eq!(leader.forwarded(), 1);
    assert_eq!(result.expect_err("unknown").message(), "etcdserver: request timed out");
}
