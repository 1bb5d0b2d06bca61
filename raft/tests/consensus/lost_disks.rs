//! Tests clusters that have grown from one member, in which a member returns without its disk.
//! Followers that joined under one leader have never called each other.

use std::time::Duration;

use engram_raft::log::MemoryLogFiles;
use engram_raft::{MemberChange, StartError};
use futures::FutureExt as _;
use raft_proto::peer::{HelloRequest, PeerHeader};
use store::engine::MemoryEngines;
use store::limits::IDENTITY_VERSION;

use crate::cluster::{TestCluster, eventually, sleep_virtual};
use crate::identities::wipe;
use crate::membership::prepare_joining_member;
use crate::warnings::{collect_warnings, warnings_with};

const A_WHILE: Duration = Duration::from_secs(10);

/// Adds and starts a voter through the leader, and returns its index.
pub(crate) async fn add_voter(cluster: &mut TestCluster) -> usize {
    let (number, peer_urls) = prepare_joining_member(cluster);
    let add = MemberChange::AddVoter { id: cluster.nodes[number].id, peer_urls };
    let leader = cluster.consensus(cluster.leader().await).clone();
    leader.change_members(add).await.expect("added");
    // The flags of a new member do not list removed members.
    let members = leader.members();
    let listed = &mut cluster.nodes[number].config.initial_cluster;
    listed.retain(|it| members.iter().any(|member| member.peer_urls == it.peer_urls));
    cluster.start(number).await.expect("the member joins");
    sleep_virtual(A_WHILE).await;
    number
}

async fn start_founder(is_previous_release: bool) -> TestCluster {
    let mut cluster = TestCluster::new(1);
    cluster.wire.emulate_previous_release(is_previous_release);
    cluster.start_all().await;
    cluster.put(cluster.leader().await, "key", "precious").await.expect("accepted");
    cluster
}

/// Returns three voters, led by their founder.
async fn grown() -> TestCluster {
    let mut cluster = start_founder(false).await;
    add_voter(&mut cluster).await;
    add_voter(&mut cluster).await;
    cluster
}

/// Returns three voters that cannot record marks, because they seem to run the previous release.
async fn grown_before_the_upgrade() -> TestCluster {
    // The second member is added before the founder has had time to raise the version.
    let mut cluster = start_founder(true).await;
    add_voter(&mut cluster).await;
    add_voter(&mut cluster).await;
    assert!(cluster.reader(0).state_machine_version() < IDENTITY_VERSION);
    cluster
}

/// Starts the founder out of the others' reach, and writes a key to the cluster that it then leads.
async fn start_founder_alone(cluster: &mut TestCluster) {
    cluster.isolate(0);
    cluster.start(0).await.expect("no peer objects");
    eventually("second cluster", || cluster.consensus(0).leadership().is_leader.then_some(()))
        .await;
    cluster.put(0, "key", "impostor").await.expect("accepted");
}

/// Lets the other two members reach the founder, but not each other, so that they ask the founder
/// whether they were removed.
async fn assert_founder_removes_nobody(cluster: &TestCluster) {
    let ids = [1, 2].map(|number| cluster.nodes[number].id);
    cluster.network.cut(ids[0], ids[1]);
    sleep_virtual(A_WHILE).await;
    cluster.network.restore_all_links();
    cluster.network.cut(ids[0], ids[1]);
    sleep_virtual(A_WHILE).await;
    for number in [1, 2] {
        assert!(!is_removed(cluster, number), "member {number} believes the founder");
    }
}

fn is_removed(cluster: &TestCluster, number: usize) -> bool {
    cluster.consensus(number).removed().now_or_never().is_some()
}

async fn knows_mark(cluster: &TestCluster, observer: usize, member: usize) -> bool {
    let header = PeerHeader { from_member_id: cluster.nodes[member].id.0, ..Default::default() };
    let request = HelloRequest { header: Some(header), inquiry: None };
    let response = cluster.consensus(observer).peer_handler().hello(request).await;
    !response.expect("a response").asker_identity.is_empty()
}

#[tokio::test(start_paused = true)]
async fn wiped_founder_cannot_remove_the_other_members() {
    for mut cluster in [grown().await, grown_before_the_upgrade().await] {
        cluster.kill(0).await;
        wipe(&mut cluster, 0);
        start_founder_alone(&mut cluster).await;
        assert_founder_removes_nobody(&cluster).await;
        cluster.network.restore_all_links();
        sleep_virtual(A_WHILE).await;
        assert_eq!(cluster.get(1, "key").await.as_deref(), Some("precious"));
    }
}

#[tokio::test(start_paused = true)]
async fn wiped_founder_cannot_remove_a_member_that_never_met_it() {
    let mut cluster = start_founder(true).await;
    let second = add_voter(&mut cluster).await;
    let id = cluster.nodes[second].id;
    cluster.consensus(0).transfer_leader(Some(id)).await.expect("handed over");
    let third = add_voter(&mut cluster).await;
    assert!(!knows_mark(&cluster, third, 0).await);
    cluster.kill(0).await;
    wipe(&mut cluster, 0);
    start_founder_alone(&mut cluster).await;
    assert_founder_removes_nobody(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn founder_rolled_back_to_its_time_alone_cannot_remove_the_other_members() {
    let mut cluster = start_founder(false).await;
    let alone = cluster.nodes[0].files.fork(|| true);
    add_voter(&mut cluster).await;
    add_voter(&mut cluster).await;
    cluster.kill(0).await;
    cluster.nodes[0].files = alone;
    cluster.nodes[0].engines = MemoryEngines::new();
    start_founder_alone(&mut cluster).await;
    assert_founder_removes_nobody(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_founder_stops_for_good_once_the_leader_reaches_it() {
    let mut cluster = grown().await;
    cluster.kill(0).await;
    wipe(&mut cluster, 0);
    start_founder_alone(&mut cluster).await;
    cluster.network.restore_all_links();
    let reason = eventually("stop", || cluster.consensus(0).data_loss()).await;
    assert!(reason.contains("Keep the data of all other members"), "{reason}");
    cluster.consensus(0).stopped().await;
    cluster.kill(0).await;
    let error = cluster.start(0).await.expect_err("it does not serve again");
    assert!(matches!(error, StartError::Identity(_)), "{error}");
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("precious"));
}

/// Replaces the stopped founder with a member at the same address, which is not started.
async fn replace_founder(cluster: &TestCluster) {
    sleep_virtual(A_WHILE).await;
    let leader = cluster.consensus(cluster.leader().await);
    let remove = MemberChange::Remove { id: cluster.nodes[0].id };
    leader.change_members(remove).await.expect("removed");
    let peer_urls = vec!["http://m0:2380".to_owned()];
    let add = MemberChange::AddLearner { id: store::MemberId(99), peer_urls };
    leader.change_members(add).await.expect("added");
}

#[tokio::test(start_paused = true)]
async fn wiped_founder_stops_at_the_address_of_its_replacement() {
    let mut cluster = grown().await;
    cluster.kill(0).await;
    wipe(&mut cluster, 0);
    replace_founder(&cluster).await;
    start_founder_alone(&mut cluster).await;
    cluster.network.restore_all_links();
    eventually("stop", || cluster.consensus(0).data_loss()).await;
    assert_eq!(cluster.get(1, "key").await.as_deref(), Some("precious"));
}

#[tokio::test(start_paused = true)]
async fn forced_founder_keeps_running_at_the_address_of_its_replacement() {
    let mut cluster = grown().await;
    cluster.kill(0).await;
    replace_founder(&cluster).await;
    cluster.nodes[0].config.force_new_cluster = true;
    cluster.start(0).await.expect("it starts");
    sleep_virtual(A_WHILE).await;
    assert_eq!(cluster.consensus(0).failure(), None);
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("precious"));
    assert!(!is_removed(&cluster, 1) && !is_removed(&cluster, 2));
}

#[tokio::test(start_paused = true)]
async fn one_survivor_stops_a_wiped_founder_that_holds_no_keys() {
    let mut cluster = grown().await;
    cluster.kill(0).await;
    cluster.kill(1).await;
    wipe(&mut cluster, 0);
    cluster.start(0).await.expect("its flags name no peer");
    eventually("stop", || cluster.consensus(0).data_loss()).await;
    assert!(!is_removed(&cluster, 2));
}

#[tokio::test(start_paused = true)]
async fn leftover_member_does_not_stop_a_new_cluster_that_holds_keys() {
    let mut cluster = grown().await;
    for number in 0..3 {
        cluster.kill(number).await;
    }
    wipe(&mut cluster, 0);
    start_founder_alone(&mut cluster).await;
    cluster.network.restore_all_links();
    cluster.start(1).await.expect("it starts");
    sleep_virtual(A_WHILE).await;
    assert_eq!(cluster.consensus(0).failure(), None);
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("impostor"));
}

#[tokio::test(start_paused = true)]
async fn wiped_member_cannot_elect_a_stale_follower_that_never_met_it() {
    let (mut cluster, stale, wiped) = (grown().await, 1, 2);
    cluster.stop(stale).await;
    cluster.put(0, "key", "acknowledged").await.expect("accepted");
    cluster.kill(0).await;
    cluster.kill(wiped).await;
    let old = cluster.nodes[wiped].files.clone();
    wipe(&mut cluster, wiped);
    cluster.start(stale).await.expect("it starts");
    let error = cluster.start(wiped).await.expect_err("the stale member knows its directory");
    assert!(matches!(error, StartError::AlreadyBootstrapped(_)), "{error}");

    // A directory that gets its IDs without asking the peers has no vote either.
    cluster.nodes[wiped].files = with_new_mark(old);
    cluster.start(wiped).await.expect("it has its IDs");
    sleep_virtual(A_WHILE).await;
    assert_eq!(cluster.consensus(stale).leadership().leader, None);
    cluster.start(0).await.expect("it starts");
    cluster.leader().await;
    assert_eq!(cluster.get(stale, "key").await.as_deref(), Some("acknowledged"));
}

/// Returns an empty log directory with the IDs of `old`.
fn with_new_mark(old: MemoryLogFiles) -> MemoryLogFiles {
    let old: std::sync::Arc<dyn engram_raft::log::LogFiles> = std::sync::Arc::new(old);
    let ids = engram_raft::read_repair_contacts(&old).expect("an identity");
    let files = MemoryLogFiles::new();
    engram_raft::bind_repaired(&files, &ids, 1).expect("written");
    files
}

#[tokio::test(start_paused = true)]
async fn existing_members_get_their_marks_once_all_have_upgraded() {
    let mut cluster = grown_before_the_upgrade().await;
    assert!(!knows_mark(&cluster, 1, 2).await, "release 0.3.0 would drop the mark");
    cluster.stop(2).await;
    cluster.wire.emulate_previous_release(false);
    sleep_virtual(A_WHILE).await;
    assert!(cluster.reader(0).state_machine_version() < IDENTITY_VERSION, "one member is unknown");
    cluster.start(2).await.expect("it starts");
    sleep_virtual(A_WHILE).await;
    assert_eq!(cluster.reader(1).state_machine_version(), IDENTITY_VERSION);
    assert!(knows_mark(&cluster, 1, 2).await && knows_mark(&cluster, 2, 1).await);
    cluster.assert_consistent().await;
}

#[tokio::test(start_paused = true)]
async fn new_member_of_the_previous_release_gets_no_vote_after_the_upgrade() {
    let mut cluster = TestCluster::settled(1).await;
    cluster.wire.emulate_previous_release(true);
    add_voter(&mut cluster).await;
    let has_pending = || cluster.consensus(0).members().iter().any(|member| member.is_pending);
    assert!(has_pending());
    cluster.wire.emulate_previous_release(false);
    eventually("vote", || (!has_pending()).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn leader_warns_once_about_a_new_member_of_the_previous_release() {
    let mut cluster = TestCluster::settled(1).await;
    collect_warnings();
    add_voter(&mut cluster).await;
    cluster.wire.emulate_previous_release(true);
    let old = add_voter(&mut cluster).await;
    let warnings = warnings_with("runs an earlier release");
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains(&cluster.nodes[old].id.to_string()), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn removed_member_finds_a_leader_that_joined_after_it_stopped() {
    let mut cluster = grown().await;
    cluster.stop(2).await;
    sleep_virtual(A_WHILE).await;
    let remove = MemberChange::Remove { id: cluster.nodes[2].id };
    cluster.consensus(0).change_members(remove).await.expect("removed");
    let newer = add_voter(&mut cluster).await;
    let id = cluster.nodes[newer].id;
    cluster.consensus(0).transfer_leader(Some(id)).await.expect("handed over");
    cluster.start(2).await.expect("it starts");
    eventually("removal", || is_removed(&cluster, 2).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_is_removed_while_it_catches_up_detects_its_removal() {
    let mut cluster = start_founder(false).await;
    for _ in 0..30 {
        cluster.put(0, "large", &"x".repeat(100_000)).await.expect("accepted");
    }
    let successor = add_voter(&mut cluster).await;
    let (founder, id) = (cluster.nodes[0].id, cluster.nodes[successor].id);
    cluster.consensus(0).transfer_leader(Some(id)).await.expect("handed over");
    let leader = cluster.consensus(successor).clone();
    leader.change_members(MemberChange::Remove { id: founder }).await.expect("removed");
    cluster.kill(0).await;

    let (joiner, peer_urls) = prepare_joining_member(&mut cluster);
    let id = cluster.nodes[joiner].id;
    cluster.nodes[joiner].config.initial_cluster.remove(0);
    cluster.wire.throttle_log(id, 2 << 20);
    leader.change_members(MemberChange::AddLearner { id, peer_urls }).await.expect("added");
    cluster.start(joiner).await.expect("the member joins");
    let listed = || Vec::from_iter(cluster.consensus(joiner).members().iter().map(|it| it.id));
    eventually("the first entries", || (listed() == [founder]).then_some(())).await;
    cluster.isolate(joiner);
    leader.change_members(MemberChange::Remove { id }).await.expect("removed");
    sleep_virtual(A_WHILE).await;
    assert_eq!(listed(), [founder]);
    cluster.network.restore_all_links();
    eventually("removal", || is_removed(&cluster, joiner).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn member_detects_its_removal_by_a_leader_of_the_previous_release() {
    let cluster = grown_before_the_upgrade().await;
    let remove = MemberChange::Remove { id: cluster.nodes[2].id };
    cluster.consensus(0).change_members(remove).await.expect("removed");
    eventually("removal", || is_removed(&cluster, 2).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn mark_of_a_new_member_does_not_spoil_a_simultaneous_transfer() {
    const LATENCY: Duration = Duration::from_millis(20);
    // In these steps, the leader learns the mark shortly before or during the transfer.
    for steps in (11..=23).step_by(2) {
        let mut cluster = TestCluster::settled(3).await;
        let consensus = cluster.consensus(cluster.leader().await).clone();
        let target = cluster.nodes[cluster.follower().await].id;
        let (number, peer_urls) = prepare_joining_member(&mut cluster);
        let add = MemberChange::AddLearner { id: cluster.nodes[number].id, peer_urls };
        consensus.change_members(add).await.expect("added");
        cluster.start(number).await.expect("the member joins");
        cluster.wire.set_latency(LATENCY, Duration::ZERO);
        sleep_virtual(steps * LATENCY / 2).await;
        let moved =
            tokio::time::timeout(25 * LATENCY, consensus.transfer_leader(Some(target))).await;
        assert!(matches!(moved, Ok(Ok(()))), "after {steps} steps: {moved:?}");
    }
}
