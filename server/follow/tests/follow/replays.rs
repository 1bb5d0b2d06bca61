//! Tests the replay of a primary's revisions to its source.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engram_follow::ForwardOutcome;
use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{AuthUserDeleteRequest, CompactionRequest, PutRequest};
use raft_proto::log::command::Request;
use store::auth::AuthCaller;
use tokio::time::{Instant, timeout};

use crate::source::{Condition, MemoryStore, MockSource, pass};
use crate::standby::Standby;

const DELAY: Duration = Duration::from_millis(2500);

async fn switch() -> (Arc<MockSource>, Standby) {
    let source = MockSource::new(1);
    let primary = Standby::seeded(&source, 1).await;
    primary.command(Action::Switch, true).await.expect("switched");
    (source, primary)
}

fn create_and_delete(store: &MemoryStore) {
    store.put("brief", 1);
    store.delete("brief");
}

#[tokio::test(start_paused = true)]
async fn late_replay_of_a_creation_does_not_bring_back_the_deleted_key() {
    let (source, primary) = switch().await;
    create_and_delete(&primary.store);
    *source.next_txn_delay.lock() = Some(DELAY);
    primary.run().await;
    primary.assert_equals(&source);
}

#[tokio::test(start_paused = true)]
async fn new_leader_waits_for_a_creation_that_its_predecessor_has_sent() {
    for is_overtaken in [false, true] {
        let (source, primary) = switch().await;
        primary.run().await;
        if is_overtaken {
            primary.store.put("precious", 2);
            *source.is_next_txn_overtaken.lock() = true;
        }
        create_and_delete(&primary.store);
        let predecessor = async {
            // It sends the creation once the source has the revision before.
            while *source.is_next_txn_overtaken.lock() {
                pass(DELAY / 100).await;
            }
            pass(DELAY).await;
            source.members[0].put("brief", 1);
        };
        tokio::join!(primary.run(), predecessor);
        primary.assert_equals(&source);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_replay_is_reported_until_the_source_has_accepted_a_request_again() {
    let (source, primary) = switch().await;
    primary.store.put("precious", 2);
    *source.next_txn_delay.lock() = Some(100 * DELAY);
    let steps = async {
        for is_reported in [false, true] {
            while primary.state().report.is_some_and(|it| !it.problem.is_empty()) == is_reported {
                pass(DELAY / 100).await;
            }
        }
    };
    primary.run_with(steps).await;
    primary.assert_equals(&source);
}

#[tokio::test(start_paused = true)]
async fn replay_without_a_failure_waits_only_for_the_fence() {
    let (source, primary) = switch().await;
    create_and_delete(&primary.store);
    create_and_delete(&primary.store);
    timeout(Duration::from_secs(4), primary.run()).await.expect_err("it keeps running");
    primary.assert_equals(&source);
}

/// Replays puts and deletions at a round trip of 20 ms, and returns the revisions per second.
async fn replay_reordered(jitter_ms: u64, keys: usize, bytes_max: usize) -> f64 {
    let (source, primary) = switch().await;
    *source.round_trip.lock() = Duration::from_millis(20);
    source.jitter_ms.store(jitter_ms, Ordering::Relaxed);
    for number in 0..1_000 {
        let key = format!("key{}", number % keys);
        match number % 7 {
            0 => primary.store.delete(&key),
            size => primary.store.put(&key, bytes_max / size),
        }
    }
    let goal = primary.store.reader().revision().0;
    let reach = async |revision| {
        while source.members[0].reader().revision().0 < revision {
            assert_eq!(primary.state().alarm, "");
            pass(Duration::from_millis(5)).await;
        }
        Instant::now()
    };
    let (began, ended) = primary.run_with(async { (reach(3).await, reach(goal).await) }).await;
    pass(DELAY).await;
    primary.assert_equals(&source);
    goal as f64 / (ended - began).as_secs_f64()
}

#[tokio::test(start_paused = true)]
async fn replay_over_a_distance_keeps_its_rate_although_the_source_reorders_requests() {
    let rate = replay_reordered(5, 101, 500).await;
    assert!(rate > 500.0, "{rate} revisions a second");
}

#[tokio::test(start_paused = true)]
async fn replay_gives_the_same_history_in_any_order_of_its_requests() {
    for (jitter_ms, keys, bytes_max) in [(40, 1, 9), (3, 2, 9), (40, 5, 9), (10, 11, 30_000)] {
        replay_reordered(jitter_ms, keys, bytes_max).await;
    }
}

#[tokio::test(start_paused = true)]
async fn switch_back_slows_writers_that_are_faster_than_the_replay() {
    let (source, primary) = switch().await;
    *source.round_trip.lock() = Duration::from_millis(20);
    let put = Request::Put(PutRequest { key: "hot".into(), ..Default::default() });
    // Each of these pairs takes its own round trips, so the backlog alone needs over a minute.
    (0..3_500).for_each(|_| create_and_delete(&primary.store));
    // Together these write 2,000 times a second, until the state machine rejects them.
    let write = || async {
        while primary.state().phase() == Phase::Primary {
            if let Ok(ForwardOutcome::NotSent) =
                primary.follower.forward(&put, AuthCaller::default()).await
            {
                drop(primary.store.apply(put.clone()));
            }
            pass(Duration::from_millis(2)).await;
        }
    };
    let command = primary.command(Action::SwitchBack, false);
    let steps = async { tokio::join!(command, write(), write(), write(), write()).0 };
    assert_eq!(primary.run_with(steps).await, Ok(()));
    assert_eq!((primary.state().phase(), primary.state().write_interval_us), (Phase::Following, 0));
    primary.assert_equals(&source);
}

#[tokio::test(start_paused = true)]
async fn primary_compacts_without_its_source_and_gives_up_the_way_back_only_if_it_must() {
    for (megabytes, gives_up) in [(3, false), (70, true)] {
        let (source, primary) = switch().await;
        let outage = async {
            pass(Duration::from_secs(5)).await;
            source.conditions.lock()[0] = Condition::Unreachable;
            (0..megabytes).for_each(|_| primary.store.put("precious", 1 << 20));
            let (began, revision) = (Instant::now(), primary.store.reader().revision().0);
            let compaction = Request::Compaction(CompactionRequest { revision, physical: false });
            let outcome = primary.follower.forward(&compaction, AuthCaller::default()).await;
            assert!(matches!(outcome, Ok(ForwardOutcome::NotSent)) && began.elapsed().is_zero());
            primary.store.apply(compaction).expect("compacted");
            pass(Duration::from_secs(10)).await;
            assert_eq!(primary.state().alarm.contains("has compacted"), gives_up);
            source.conditions.lock()[0] = Condition::Healthy;
            pass(Duration::from_secs(10)).await;
        };
        primary.run_with(outage).await;
        if !gives_up {
            primary.assert_equals(&source);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn primary_revokes_access_without_its_source_and_gives_up_the_way_back() {
    for (condition, gives_up) in [(Condition::Healthy, false), (Condition::Unreachable, true)] {
        let (source, primary) = switch().await;
        primary.run().await;
        source.conditions.lock()[0] = condition;
        let deletion = Request::AuthUserDelete(AuthUserDeleteRequest { name: "ann".to_owned() });
        let (began, outcome) =
            (Instant::now(), primary.follower.forward(&deletion, AuthCaller::default()).await);
        assert!(began.elapsed() <= Duration::from_secs(2));
        assert_eq!(matches!(outcome.expect("it is applied"), ForwardOutcome::NotSent), gives_up);
        assert_eq!(primary.state().alarm.contains("change of users"), gives_up);
    }
}

#[tokio::test(start_paused = true)]
async fn primary_does_not_repeat_a_compaction_of_its_source() {
    let (source, primary) = switch().await;
    (0..3).for_each(|_| primary.store.put("precious", 1));
    primary.run().await;
    source.members[0].compact();
    primary.run().await;
    assert_eq!(primary.store.reader().compacted_revision().0, -1);
    assert_eq!(primary.state().report.unwrap_or_default().problem, "");
    assert_eq!(primary.run_with(primary.command(Action::SwitchBack, false)).await, Ok(()));
}
