//! Tests of seats, queues and lending, using a paused clock.

use std::time::Duration;

use api_base::access::action::ActionObject;
use api_base::access::user::User;
use futures::future::join_all;
use proptest::prelude::*;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::*;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// Configures two equal priority levels, `a` and `b`, for the paths `/a` and `/b`. Each level may
/// lend half of its seats.
fn configure(fairness: &Fairness) {
    let queuing = json!({"queues": 64, "handSize": 2, "queueLengthLimit": 10});
    let limited = json!({"nominalConcurrencyShares": 1, "lendablePercent": 50,
        "limitResponse": {"queuing": queuing}});
    let schema = |name: &str| {
        json!({"priorityLevelConfiguration": {"name": name},
            "distinguisherMethod": {"type": "ByUser"},
            "rules": [{"subjects": [{"user": {"name": "*"}}],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": [format!("/{name}")]}]}]})
    };
    let both = |spec: &dyn Fn(&str) -> Value| {
        ["a", "b"].map(|name| (name.to_owned(), Arc::new(json!({"spec": spec(name)})))).into()
    };
    fairness.configure(&both(&schema), &both(&|_| json!({"limited": limited})));
}

fn with_seats(seats_per_level: usize) -> Fairness {
    let fairness = Fairness::new(2 * seats_per_level);
    configure(&fairness);
    fairness
}

/// Runs a request that takes one second. Returns the number of seconds that the request waited, or
/// `None` if it was rejected.
async fn request(fairness: &Fairness, user: &str, path: &str, seats: u64) -> Option<u64> {
    let (user, since) = (User::named(user, "any"), Instant::now());
    let action = Action { user: &user, verb: "get", object: ActionObject::Page(path) };
    let class = fairness.classify(&action).expect("a schema matches");
    let _ticket = class.admit(&action, seats, QUEUE_TIMEOUT + Duration::from_millis(500)).await?;
    let waited = since.elapsed().as_secs();
    tokio::time::interval_at(Instant::now() + Duration::from_secs(1), QUEUE_TIMEOUT).tick().await;
    Some(waited)
}

async fn flood(fairness: &Fairness, path: &str, requests: usize, seats: u64) -> Vec<Option<u64>> {
    join_all((0..requests).map(|_| request(fairness, "flood", path, seats))).await
}

fn count_immediate(waits: &[Option<u64>]) -> usize {
    waits.iter().filter(|wait| **wait == Some(0)).count()
}

#[tokio::test(start_paused = true)]
async fn flooding_flow_fills_its_own_queues_and_barely_delays_other_flows() {
    let fairness = with_seats(1);
    let (flood, same_level, other_level) = tokio::join!(
        flood(&fairness, "/a", 25, 1),
        request(&fairness, "modest", "/a", 1),
        request(&fairness, "flood", "/b", 1),
    );
    assert_eq!((same_level, other_level), (Some(3), Some(0)), "behind one of each queue");
    assert_eq!(flood.iter().flatten().count(), 15);
    let page = api_base::metrics::encode(&fairness.metrics());
    assert!(page.contains("\"queue-full\"} 4") && page.contains("\"time-out\"} 6"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_release_their_seats_and_queue_positions() {
    let fairness = with_seats(2);
    assert!(timeout(Duration::from_millis(1500), flood(&fairness, "/a", 9, 1)).await.is_err());
    assert!(api_base::metrics::encode(&fairness.metrics()).contains("\"cancelled\"} 5"));
    assert_eq!(flood(&fairness, "/a", 3, 1).await, [Some(0), Some(0), Some(1)]);
}

#[tokio::test(start_paused = true)]
async fn wide_request_takes_several_seats_but_never_a_whole_priority_level() {
    let fairness = with_seats(20);
    assert_eq!(count_immediate(&flood(&fairness, "/a", 15, 2).await), 10);
    assert_eq!(count_immediate(&flood(&fairness, "/a", 15, 1000).await), 6);
}

#[tokio::test(start_paused = true)]
async fn idle_seats_are_lent_to_other_levels_and_reclaimed_on_demand() {
    let fairness = with_seats(10);
    for (path, seats) in [("/a", 10), ("/a", 15), ("/b", 5), ("/b", 10), ("/a", 10)] {
        assert_eq!(count_immediate(&flood(&fairness, path, 20, 1).await), seats, "{path}");
        fairness.rebalance();
    }
}

#[tokio::test(start_paused = true)]
async fn reconfiguration_keeps_running_and_queued_requests() {
    let fairness = with_seats(1);
    let later = async {
        configure(&fairness);
        request(&fairness, "late", "/a", 1).await
    };
    let waits = tokio::join!(flood(&fairness, "/a", 2, 1), later);
    assert_eq!(waits, (vec![Some(0), Some(1)], Some(2)));
}

proptest! {
    #[test]
    fn lending_preserves_the_total_seats_and_respects_all_limits(
        drawn in prop::collection::vec((0..50u64, 0..50u64, 0..50u64, 0..200u64), 1..9),
    ) {
        let level = |(lower, lendable, borrowable, demand)| {
            let (nominal, upper) = (lower + lendable, lower + lendable + borrowable);
            (LevelSettings { lower, nominal, upper, ..LevelSettings::default() }, demand)
        };
        let levels: Vec<(LevelSettings, u64)> = drawn.into_iter().map(level).collect();
        let seats = shares::divide(&levels);
        let all: u64 = levels.iter().map(|(level, _)| level.nominal).sum();
        prop_assert_eq!(seats.iter().sum::<u64>(), all);
        for ((level, demand), seats) in levels.into_iter().zip(seats) {
            prop_assert!((level.lower..=level.upper).contains(&seats));
            prop_assert!(seats >= demand.min(level.nominal));
        }
    }
}
