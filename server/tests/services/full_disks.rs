//! Members whose disks fill up. A member without a volume reports no budget, as release 0.3.0 does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engram_server::VolumeSpace;
use pb::alarm_request::AlarmAction;
use pb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb as pb;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::{Code, Status};

use crate::paused::{PausedCluster, pass_ms};
use crate::support::{TestMember, cluster_with, eventually, http, one};

/// Timers with which a cluster keeps its leader on an overloaded machine.
const TIMING: &str = "--heartbeat-interval 50 --election-timeout 1000 --bcrypt-cost 4";
const AMPLE: u64 = 500 << 20;
/// Less than the reserve, but enough to follow the leader.
const SHORT: u64 = 30 << 20;
const FULL: u64 = 0;

/// A member with a volume of 1 GiB, whose free space the test sets.
struct MemberWithDisk {
    node: TestMember,
    available: Arc<AtomicU64>,
}

impl MemberWithDisk {
    async fn new(node: TestMember) -> Self {
        let available = Arc::new(AtomicU64::new(AMPLE));
        let measured = Arc::clone(&available);
        node.member.monitor_volume("data", move || {
            let available_bytes = measured.load(Ordering::SeqCst);
            Ok(VolumeSpace { size_bytes: 1 << 30, available_bytes, held_bytes: 64 << 20 })
        });
        let machine = Self { node, available };
        machine.leave(AMPLE).await;
        machine
    }

    /// Sets the free space, and waits until the member has measured it.
    async fn leave(&self, bytes: u64) {
        self.available.store(bytes, Ordering::SeqCst);
        let line = format!("engram_disk_available_bytes{{volume=\"data\"}} {bytes}\n");
        wait_for_page(&self.node, "/metrics", &line).await;
    }
}

/// Starts three members, and returns them with the leader first.
async fn three_members() -> Vec<TestMember> {
    let mut nodes = cluster_with(3, TIMING).await;
    let leader = || nodes.iter().position(|node| node.member.leadership().is_leader);
    let leader = eventually("a leader", || async { leader() }).await;
    nodes.swap(0, leader);
    nodes
}

async fn three_machines() -> Vec<MemberWithDisk> {
    futures::future::join_all(three_members().await.into_iter().map(MemberWithDisk::new)).await
}

async fn wait_for_page(node: &TestMember, path: &str, text: &str) {
    let has_text = || async { http(&node.address, "GET", path).await.1.contains(text) };
    eventually(text, || async { has_text().await.then_some(()) }).await;
}

async fn wait_for_cluster_shortage(node: &TestMember) {
    wait_for_page(node, "/metrics", "engram_disk_shortage{scope=\"cluster\"} 1").await;
}

fn put(key: &'static str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'x'; bytes].into(), ..Default::default() }
}

async fn wait_for_write(node: &TestMember) {
    eventually("a write", || async { node.kv().put(put("b", 1)).await.ok() }).await;
}

fn assert_no_space<T: std::fmt::Debug>(result: Result<T, Status>) {
    let status = result.expect_err("there is no space");
    assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
}

/// Writes a key as an API server does, and returns the new revision.
async fn write_if(node: &TestMember, put: pb::PutRequest, revision: i64) -> Result<i64, Status> {
    let response = node.kv().txn(put_if(put, revision)).await?.into_inner();
    assert!(response.succeeded);
    Ok(response.header.expect("a header").revision)
}

fn put_if(put: pb::PutRequest, revision: i64) -> pb::TxnRequest {
    let compare = pb::Compare {
        key: put.key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let read = pb::RangeRequest { key: put.key.clone(), ..Default::default() };
    let only = |request| vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest {
        compare: vec![compare],
        success: only(pb::request_op::Request::RequestPut(put)),
        failure: only(pb::request_op::Request::RequestRange(read)),
    }
}

async fn delete(node: &TestMember, key: &'static str) -> i64 {
    let request = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
    let response = node.kv().delete_range(request).await.expect("a deletion").into_inner();
    assert_eq!(response.deleted, 1);
    response.header.expect("a header").revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_full_disk_stops_no_write_and_its_member_resumes_by_itself() {
    let machines = three_machines().await;
    let (leader, full) = (&machines[0].node, &machines[2]);
    full.leave(SHORT).await;
    full.node.put("a", "short").await;
    assert_eq!(full.node.get("a").await.as_deref(), Some("short"));

    full.leave(FULL).await;
    let applied = full.node.member.reader().revision();
    for machine in &machines {
        machine.node.put("a", "full").await;
    }
    wait_for_page(&full.node, "/readyz", "the disk is full").await;
    let revision = write_if(&full.node, put("c", 1), 0).await.expect("a transaction");
    assert_eq!(revision, applied.0 + 4, "each write took effect once");
    let lease = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    assert_eq!(full.node.lease().lease_grant(lease).await.expect("a lease").get_ref().id, 7);
    let repeated = full.node.lease().lease_grant(lease).await.expect_err("it exists");
    assert_eq!(repeated.message(), "etcdserver: lease already exists");
    let read =
        full.node.kv().range(pb::RangeRequest { key: "a".into(), ..Default::default() }).await;
    assert_eq!(read.expect_err("the member lags").code(), Code::Unavailable);
    assert_eq!(full.node.member.reader().revision(), applied);
    assert_eq!(http(&full.node.address, "GET", "/livez").await.0, 200);
    assert_eq!(http(&leader.address, "GET", "/health").await.0, 200);
    assert_eq!(leader.member.reader().alarms(), []);

    full.leave(AMPLE).await;
    wait_for_page(&full.node, "/readyz?verbose", "[+]linearizable_read ok").await;
    assert_eq!(full.node.get("a").await.as_deref(), Some("full"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_member_grants_no_right_that_has_ended_since_it_stopped_storing_entries() {
    let machines = three_machines().await;
    let (leader, full) = (&machines[0].node, &machines[2]);
    full.leave(FULL).await;
    let revision = leader.put("a", "1").await;
    crate::auth::enable_auth(leader).await;

    let compaction = pb::CompactionRequest { revision, physical: false };
    let rejected = full.node.kv().compact(compaction).await.expect_err("it has no user");
    assert_eq!(rejected.message(), "etcdserver: revision of auth store is old");
    let alarm = pb::AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: leader.member.ids().member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    full.node.maintenance().alarm(alarm).await.expect_err("it has no user");
    assert_eq!(leader.member.reader().alarms(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_member_does_not_authorize_calls_that_the_leader_would_trust() {
    let machines = three_machines().await;
    let (leader, full) = (&machines[0].node, &machines[2]);
    full.leave(FULL).await;
    crate::auth::enable_auth(leader).await;
    wait_for_page(&full.node, "/readyz", "the disk is full").await;

    let keys = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let listed = full.node.lease().lease_time_to_live(keys).await.map(drop);
    let add = pb::MemberAddRequest { peer_urls: vec!["http://new:2380".into()], is_learner: true };
    for result in [listed, full.node.cluster().member_add(add).await.map(drop)] {
        assert_eq!(result.expect_err("it has no user").message(), "etcdserver: no leader");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_deletions_in_one_entry_commit_after_updates_have_used_their_share_of_the_reserve() {
    let nodes = three_members().await;
    nodes[0].put("a", "1").await;
    let space = VolumeSpace { size_bytes: 1 << 30, available_bytes: 0, held_bytes: 40 << 20 };
    for node in &nodes {
        node.member.monitor_volume("data", move || Ok(space));
    }
    for node in &nodes {
        wait_for_cluster_shortage(node).await;
    }
    let deletion = |number| {
        let request =
            pb::DeleteRangeRequest { key: vec![number; 1024].into(), ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestDeleteRange(request)) }
    };
    let txn = pb::TxnRequest { success: (1..=100).map(deletion).collect(), ..Default::default() };
    nodes[0].kv().txn(txn).await.expect("deletions need no space");
    delete(&nodes[1], "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_short_of_space_hands_over_to_the_voter_that_has_some() {
    let machines = three_machines().await;
    machines[1].leave(SHORT).await;
    machines[0].leave(SHORT).await;
    let leads = || machines[2].node.member.leadership().is_leader;
    eventually("the transfer", || async { leads().then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_full_disks_keep_a_leader_and_reject_only_writes_that_add_data() {
    let machines = three_machines().await;
    machines[0].node.put("a", "1").await;
    // Order: the leader's disk fills last. It would otherwise hand over, and a new leader accepts
    // writes until its followers have reported their space.
    tokio::join!(machines[1].leave(FULL), machines[2].leave(FULL));
    wait_for_cluster_shortage(&machines[0].node).await;
    machines[0].leave(FULL).await;
    for MemberWithDisk { node, .. } in &machines {
        wait_for_cluster_shortage(node).await;
        assert_no_space(node.kv().put(put("b", 1)).await);
        assert_eq!(node.get("a").await.as_deref(), Some("1"));
        assert_eq!(http(&node.address, "GET", "/readyz").await.0, 200);
    }
    let node = &machines[1].node;
    let revision = delete(node, "a").await;
    node.kv().compact(pb::CompactionRequest { revision, physical: true }).await.expect("compacted");
    assert_eq!(node.member.reader().alarms(), []);

    machines[0].leave(AMPLE).await;
    machines[1].leave(AMPLE).await;
    for machine in &machines {
        wait_for_write(&machine.node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_member_votes_and_uses_its_reserve_when_a_member_with_space_is_down() {
    let machines = three_machines().await;
    let (survivor, full) = (&machines[1].node, &machines[2]);
    full.leave(FULL).await;
    survivor.put("a", "1").await;
    wait_for_page(&full.node, "/metrics", "engram_storage_fault{reason=\"full\"} 1").await;
    machines[0].node.member.kill().await;

    wait_for_cluster_shortage(survivor).await;
    assert_no_space(survivor.kv().put(put("b", 1)).await);
    wait_for_page(&full.node, "/readyz?verbose", "[+]linearizable_read ok").await;
    assert_eq!(full.node.get("a").await.as_deref(), Some("1"));
    delete(survivor, "a").await;

    full.leave(AMPLE).await;
    wait_for_write(survivor).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_single_member_accepts_the_writes_of_a_kubernetes_deletion_and_compaction() {
    let machine = MemberWithDisk::new(one().await).await;
    let node = &machine.node;
    let created = write_if(node, put("pod", 5000), 0).await.expect("there is space");
    node.lease().lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 7 }).await.expect("a lease");
    machine.leave(FULL).await;
    let index = node.member.consensus().last_log_id().index;
    assert_no_space(write_if(node, put("other", 1), 0).await);
    assert_no_space(write_if(node, put("pod", 10_000), created).await);
    assert_no_space(node.kv().put(put("pod", 1)).await);
    let unchanged = pb::PutRequest { ignore_value: true, ..put("pod", 0) };
    assert_no_space(write_if(node, unchanged, created).await);
    assert_no_space(node.lease().lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 8 }).await);
    assert_eq!(node.member.consensus().last_log_id().index, index, "nothing was proposed");

    let marked = write_if(node, put("pod", 5100), created).await.expect("a deletion timestamp");
    write_if(node, put("pod", 5050), marked).await.expect("the removal of a finalizer");
    delete(node, "pod").await;
    node.lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.expect("revoked");
    write_if(node, put("compact_rev_key", 3), 0).await.expect("the record of a compaction");

    machine.leave(AMPLE).await;
    node.put("b", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_stop_before_they_use_the_space_that_a_compaction_needs() {
    let node = one().await;
    let created = write_if(&node, put("pod", 100), 0).await.expect("there is space");
    let space = VolumeSpace { size_bytes: 1 << 30, available_bytes: 0, held_bytes: 40 << 20 };
    node.member.monitor_volume("data", move || Ok(space));
    wait_for_cluster_shortage(&node).await;
    assert_no_space(write_if(&node, put("pod", 100), created).await);
    write_if(&node, put("compact_rev_key", 3), 0).await.expect("the record of a compaction");
    delete(&node, "pod").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_updates_leave_the_last_part_of_their_share_to_deletions_until_a_compaction() {
    let node = one().await;
    let mut pod = write_if(&node, put("pod", 100), 0).await.expect("there is space");
    let mut lease = 0;
    for _ in 0..20 {
        lease = write_if(&node, put("lease", 100), lease).await.expect("there is space");
    }
    let space = VolumeSpace { size_bytes: 1 << 30, available_bytes: 0, held_bytes: 46 << 20 };
    node.member.monitor_volume("data", move || Ok(space));
    wait_for_cluster_shortage(&node).await;
    assert_no_space(write_if(&node, put("lease", 100), lease).await);
    for bytes in [200, 300, 250] {
        pod = write_if(&node, put("pod", bytes), pod).await.expect("a step of a deletion");
    }
    let revision = delete(&node, "pod").await;

    let compaction = pb::CompactionRequest { revision, physical: false };
    node.kv().compact(compaction).await.expect("compacted");
    for _ in 0..16 {
        lease = write_if(&node, put("lease", 100), lease).await.expect("it is counted anew");
    }
    assert_no_space(write_if(&node, put("lease", 100), lease).await);
}

#[tokio::test(start_paused = true)]
async fn updates_count_against_the_reserve_before_they_are_flushed() {
    let cluster = PausedCluster::start(1).await;
    let update = async |revision| {
        let response = cluster.kv(0).txn(put_if(put("node", 500_000), revision)).await?;
        pass_ms(500).await;
        Ok::<_, Status>(response.into_inner().header.expect("a header").revision)
    };
    let mut revision = update(0).await.expect("there is space");
    // A quiet member flushes after ten minutes.
    pass_ms(660_000).await;
    // The share is 3 MiB on the disk. An update needs space for its log entry too.
    let space = VolumeSpace { size_bytes: 1 << 30, available_bytes: 0, held_bytes: 43 << 20 };
    cluster.members[0].monitor_volume("data", move || Ok(space));
    pass_ms(1000).await;
    for _ in 0..5 {
        revision = update(revision).await.expect("it fits");
    }
    assert_no_space(update(revision).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_would_use_the_reserved_disk_space_is_rejected() {
    let machine = MemberWithDisk::new(one().await).await;
    machine.leave((64 << 20) + 100_000).await;
    machine.node.kv().put(put("a", 1000)).await.expect("it fits");
    assert_no_space(machine.node.kv().put(put("a", 100_000)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_that_release_0_3_raised_for_a_disk_lasts_until_it_is_disarmed() {
    let mut nodes = three_members().await;
    let old = nodes.remove(2);
    let leader = MemberWithDisk::new(nodes.remove(0)).await;
    let short = MemberWithDisk::new(nodes.remove(0)).await;
    short.leave(SHORT).await;
    short.node.put("a", "a member that reports nothing counts as having space").await;

    let alarm = |action: AlarmAction| pb::AlarmRequest {
        action: action.into(),
        member_id: short.node.member.ids().member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    old.maintenance().alarm(alarm(AlarmAction::Activate)).await.expect("raised");
    // A quota and an operator raise the same alarm, so free space must not clear it.
    short.leave(AMPLE).await;
    short.leave(SHORT).await;
    assert_no_space(leader.node.kv().put(put("b", 1)).await);
    short.node.maintenance().alarm(alarm(AlarmAction::Deactivate)).await.expect("disarmed");
    short.leave(SHORT - 1).await;
    short.node.put("b", "1").await;
    assert_eq!(short.node.member.reader().alarms(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_member_delegates_no_write_to_a_leader_of_release_0_3() {
    let mut nodes = three_members().await;
    let full = MemberWithDisk::new(nodes.remove(2)).await;
    full.leave(FULL).await;
    nodes[1].put("a", "1").await;
    let rejected = full.node.kv().put(put("b", 1)).await.expect_err("it cannot learn the outcome");
    assert_eq!(rejected.message(), "etcdserver: no leader");
    assert_eq!(nodes[0].get("b").await, None);
    full.leave(AMPLE).await;
    wait_for_write(&full.node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_member_keeps_no_call_waiting_for_entries_that_it_cannot_store() {
    let machines = three_machines().await;
    let (leader, full) = (&machines[0].node, &machines[2]);
    full.leave(FULL).await;
    let revision = leader.put("a", "1").await;

    let list = pb::MemberListRequest { linearizable: true };
    let rejected = full.node.cluster().member_list(list).await.expect_err("it lags");
    assert_eq!(rejected.message(), "etcdserver: no leader");
    let mut kv = full.node.kv();
    let compaction = kv.compact(pb::CompactionRequest { revision, physical: true });
    let ended = tokio::time::timeout(crate::support::TEST_TIMEOUT, compaction).await;
    let unknown = ended.expect("the call ends").expect_err("its rows are not removed yet");
    assert_eq!(unknown.message(), "etcdserver: request timed out");
}

#[tokio::test(start_paused = true)]
async fn a_full_member_spends_its_reserve_on_no_timed_flush_unless_that_frees_space() {
    let cluster = PausedCluster::start(1).await;
    let consensus = cluster.members[0].consensus();
    for _ in 0..6 {
        cluster.kv(0).put(put("a", 1 << 20)).await.expect("there is space");
    }
    pass_ms(60_000).await;
    let flushed = consensus.metrics().flushed_index;
    consensus.set_disk_budget(raft::DiskBudget {
        growth_bytes: 0,
        follow_bytes: 0,
        reserve_bytes: 0,
    });
    let deletion = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    cluster.kv(0).delete_range(deletion).await.expect("deleted");
    pass_ms(660_000).await;
    assert_eq!(consensus.metrics().flushed_index, flushed);

    let compaction = pb::CompactionRequest { revision: 8, physical: true };
    cluster.kv(0).compact(compaction).await.expect("compacted");
    pass_ms(1000).await;
    assert!(consensus.metrics().flushed_index > flushed);
}

#[tokio::test(start_paused = true)]
async fn a_full_member_defragments_once_it_has_finished_the_compaction_that_it_has_applied() {
    let cluster = PausedCluster::start(3).await;
    let write = |number| {
        let put = pb::PutRequest { key: vec![number].into(), ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
    };
    let txn = pb::TxnRequest { success: (1..=100).map(write).collect(), ..Default::default() };
    for _ in 0..100 {
        cluster.kv(0).txn(txn.clone()).await.expect("there is space");
    }
    let revision = cluster.members[0].reader().revision().0;
    let compaction = pb::CompactionRequest { revision, physical: false };
    cluster.kv(2).compact(compaction).await.expect("compacted");
    let full = &cluster.members[2];
    let nothing = raft::DiskBudget { growth_bytes: 0, follow_bytes: 0, reserve_bytes: 0 };
    full.consensus().set_disk_budget(nothing);
    cluster.kv(0).put(put("a", 1)).await.expect("a majority has space");
    pass_ms(100).await;
    assert!(full.full_disk().is_some());
    assert!(full.reader().physically_compacted_revision().0 < revision);

    let mut maintenance = MaintenanceClient::new(cluster.service(2));
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("it frees the member's space");
    assert_eq!(full.reader().physically_compacted_revision().0, revision);
}
