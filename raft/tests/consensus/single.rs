//! Tests a single-member cluster: it becomes leader immediately, and keeps acknowledged writes
//! across restarts.

use std::time::Duration;

use engram_raft::log::LogFiles as _;
use engram_raft::{DiskBudget, ProposeError};
use proto::admin::Repair;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};
use raft_proto::log::Command;
use raft_proto::log::command::Request;

use crate::cluster::{TestCluster, eventually, sleep_virtual};

#[tokio::test(start_paused = true)]
async fn sole_voter_becomes_leader_immediately_and_serves_requests() {
    let mut cluster = TestCluster::new(1);
    let start = tokio::time::Instant::now();
    cluster.start_all().await;
    cluster.leader().await;
    assert!(start.elapsed().as_millis() < 100, "{:?}", start.elapsed());
    assert_eq!(cluster.put(0, "a", "1").await, Ok(2));
    assert_eq!(cluster.put(0, "a", "2").await, Ok(3));
    assert_eq!(cluster.get(0, "a").await.as_deref(), Some("2"));
    assert_eq!(*cluster.nodes[0].published.revisions.lock(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn killed_member_keeps_all_acknowledged_writes() {
    let mut cluster = TestCluster::started(1).await;
    for number in 0..100 {
        cluster.put(0, "key", &number.to_string()).await.expect("accepted");
    }
    cluster.kill(0).await;
    cluster.start(0).await.expect("the member starts again");
    cluster.leader().await;
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("99"));
    assert_eq!(cluster.put(0, "key", "more").await, Ok(102));
}

#[tokio::test(start_paused = true)]
async fn stopped_member_has_flushed_and_rejects_later_proposals() {
    let mut cluster = TestCluster::started(1).await;
    cluster.put(0, "key", "value").await.expect("accepted");
    let consensus = cluster.consensus(0).clone();
    cluster.stop(0).await;
    assert_eq!(
        consensus.propose(crate::cluster::put("late", "")).await,
        Err(engram_raft::ProposeError::Stopped)
    );
    cluster.nodes[0].engines.crash();
    cluster.start(0).await.expect("the member starts again");
    assert_eq!(crate::cluster::get(cluster.reader(0), "key").as_deref(), Some("value"));
}

#[tokio::test(start_paused = true)]
async fn concurrent_proposals_are_batched_into_few_entries() {
    let cluster = TestCluster::started(1).await;
    let before = cluster.consensus(0).metrics();
    let proposals = (0..1000).map(|number| {
        let consensus = cluster.consensus(0).clone();
        async move { consensus.propose(crate::cluster::put(&format!("k{number}"), "v")).await }
    });
    let outcomes = futures::future::join_all(proposals).await;
    assert!(outcomes.iter().all(Result::is_ok));
    let after = cluster.consensus(0).metrics();
    assert_eq!(after.applied_commands - before.applied_commands, 1000);
    assert!(after.applied_entries - before.applied_entries < 10, "{after:?}");
    assert_eq!((after.pending_commands, after.pending_bytes), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn state_is_flushed_and_the_log_is_purged_up_to_the_flush() {
    let mut cluster = TestCluster::new(1);
    cluster.nodes[0].config.retention.flush_bytes = 1000;
    cluster.nodes[0].config.retention.keep_entries = 5;
    cluster.start_all().await;
    cluster.leader().await;
    for number in 0..200 {
        cluster.put(0, &format!("key{number}"), "value").await.expect("accepted");
    }
    eventually("log purge", || {
        let metrics = cluster.consensus(0).metrics();
        assert!(metrics.cut_index <= metrics.flushed_index);
        (metrics.cut_index > 0).then_some(())
    })
    .await;
    cluster.kill(0).await;
    cluster.start(0).await.expect("the member starts again");
    assert_eq!(cluster.get(0, "key199").await.as_deref(), Some("value"));
}

#[tokio::test(start_paused = true)]
async fn the_log_is_kept_short_while_disk_space_is_low() {
    let cluster = TestCluster::started(1).await;
    let value = "x".repeat(1 << 20);
    for _ in 0..12 {
        cluster.put(0, "key", &value).await.expect("the write is accepted");
    }
    sleep_virtual(Duration::from_secs(2)).await;
    let consensus = cluster.consensus(0);
    assert_eq!(consensus.metrics().cut_index, 0);
    consensus.set_disk_low(true);
    sleep_virtual(Duration::from_secs(2)).await;
    assert!(consensus.metrics().cut_index > 0);
}

#[tokio::test(start_paused = true)]
async fn log_alternates_between_two_files_while_the_member_is_short_of_space() {
    let mut cluster = TestCluster::started(1).await;
    let files = cluster.nodes[0].files.clone();
    let large_files = || {
        let length = |name: &String| files.bytes(name).map_or(0, |bytes| bytes.len());
        files.list().expect("a list").iter().filter(|name| length(name) >= 256 << 10).count()
    };
    for _ in 0..12 {
        cluster.put(0, "key", &"x".repeat(100_000)).await.expect("accepted");
    }
    assert!(large_files() > 5);
    let short = DiskBudget { growth_bytes: 0, follow_bytes: 0, reserve_bytes: 12 << 20 };
    cluster.consensus(0).set_disk_budget(short);
    sleep_virtual(Duration::from_secs(2)).await;
    // Small entries take far more space in the log than their commands have.
    for number in 0..2000 {
        cluster.put(0, "key", &number.to_string()).await.expect("accepted");
        sleep_virtual(Duration::from_millis(10)).await;
        assert!(large_files() <= 2, "after {number} writes: {:?}", files.list());
    }
    cluster.kill(0).await;
    cluster.start(0).await.expect("the member starts again");
    assert_eq!(cluster.get(0, "key").await.as_deref(), Some("1999"));
}

#[tokio::test(start_paused = true)]
async fn spare_segment_is_created_again_only_once_it_would_not_make_the_member_short() {
    let cluster = TestCluster::started(1).await;
    for _ in 0..3 {
        cluster.put(0, "key", &"x".repeat(100_000)).await.expect("accepted");
    }
    // Each step has the budget for growth, and whether the log then has a spare segment.
    for (growth_bytes, expected) in
        [(1 << 30, true), (0, false), (2100 << 10, false), (3 << 20, true)]
    {
        cluster.consensus(0).set_disk_budget(DiskBudget { growth_bytes, ..DiskBudget::UNLIMITED });
        sleep_virtual(Duration::from_secs(1)).await;
        cluster.put(0, "key", "value").await.expect("accepted");
        sleep_virtual(Duration::from_secs(1)).await;
        let names = cluster.nodes[0].files.list().expect("a list");
        let has_spare = names.iter().any(|name| name.starts_with("spare-"));
        assert_eq!(has_spare, expected, "with a budget of {growth_bytes}: {names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn start_creates_no_spare_segment_before_the_disk_is_measured() {
    let mut cluster = TestCluster::started(1).await;
    cluster.kill(0).await;
    cluster.nodes[0].sync_takes = Duration::ZERO;
    cluster.start(0).await.expect("the member starts again");
    let files = cluster.nodes[0].files.clone();
    let has_spare = || files.list().expect("a list").iter().any(|name| name.starts_with("spare-"));
    cluster.put(cluster.leader().await, "key", "value").await.expect("accepted");
    for _ in 0..100 {
        assert!(!has_spare());
        sleep_virtual(Duration::from_millis(10)).await;
    }
    cluster.consensus(0).set_disk_budget(DiskBudget::UNLIMITED);
    sleep_virtual(Duration::from_secs(1)).await;
    cluster.put(0, "key", "value").await.expect("accepted");
    eventually("a spare segment", || has_spare().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn start_keeps_the_second_file_of_the_log() {
    let mut cluster = TestCluster::started(1).await;
    cluster.consensus(0).set_disk_budget(DiskBudget::UNLIMITED);
    sleep_virtual(Duration::from_secs(1)).await;
    cluster.put(0, "key", "value").await.expect("accepted");
    sleep_virtual(Duration::from_secs(1)).await;
    for _ in 0..2 {
        cluster.stop(0).await;
        cluster.start(0).await.expect("the member starts again");
        sleep_virtual(Duration::from_secs(1)).await;
        let names = cluster.nodes[0].files.list().expect("a list");
        assert_eq!(names.iter().filter(|it| it.starts_with("spare-")).count(), 1, "{names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn full_queue_admits_the_commands_that_report_and_repair_damage() {
    let cluster = TestCluster::settled(1).await;
    cluster.consensus(0).set_pending_limits(0, 0);
    let alarm = |action: AlarmAction, alarm: AlarmType| {
        Request::Alarm(AlarmRequest { action: action.into(), member_id: 1, alarm: alarm.into() })
    };
    for (request, error) in [
        (Request::Repair(Repair::default()), None),
        (alarm(AlarmAction::Activate, AlarmType::Corrupt), None),
        (alarm(AlarmAction::Deactivate, AlarmType::Corrupt), None),
        (alarm(AlarmAction::Activate, AlarmType::Nospace), Some(ProposeError::TooManyRequests)),
    ] {
        let command = Command { header: None, request: Some(request.clone()) };
        assert_eq!(cluster.consensus(0).propose(command).await.err(), error, "{request:?}");
    }
    assert_eq!(cluster.put(0, "key", "value").await, Err(ProposeError::TooManyRequests));
}

#[tokio::test(start_paused = true)]
async fn full_queue_admits_only_a_bounded_number_of_revocations_by_clients() {
    let cluster = TestCluster::settled(1).await;
    let consensus = cluster.consensus(0);
    consensus.set_pending_limits(0, 0);
    let revoke = |id| {
        let request = Request::LeaseRevoke(proto::etcdserverpb::LeaseRevokeRequest { id });
        tokio::task::unconstrained(
            consensus.propose(Command { header: None, request: Some(request) }),
        )
    };
    let outcomes = futures::future::join_all((1..=600).map(revoke)).await;
    let rejected = outcomes.iter().filter(|it| matches!(it, Err(ProposeError::TooManyRequests)));
    assert_eq!(rejected.count(), 600 - 512);
}
