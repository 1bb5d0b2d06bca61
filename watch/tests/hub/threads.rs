//! A multi-threaded stress test with a writer that never waits, readers of different speeds, and
//! short-lived watchers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::support::{self, Ledger, Op, TestHub, all_from, key};
use engram_watch::{Hub, Limits, WatchOutput};
use tokio::sync::oneshot;

const REVISIONS: i64 = 4000;
const DEADLINE: Duration = Duration::from_secs(60);

/// Reads until the last revision, and checks that none is missing.
async fn follow(mut output: WatchOutput, from: i64, pause_every: i64) {
    let mut next = from;
    while next <= REVISIONS {
        let response = output.next().await.expect("history can be read");
        for event in response.events.decode().expect("encoded events") {
            assert_eq!(event.kv.expect("a kv").mod_revision, next);
            next += 1;
            if next % pause_every == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Runs a future on a thread of its own, with a deadline.
fn spawn_with_deadline(task: impl Future<Output = ()> + Send + 'static) -> thread::JoinHandle<()> {
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime starts");
        runtime.block_on(async {
            tokio::time::timeout(DEADLINE, task).await.expect("done before the deadline");
        });
    })
}

fn follower(hub: &Hub, pause_every: i64) -> thread::JoinHandle<()> {
    let hub = hub.clone();
    spawn_with_deadline(async move {
        let (control, output) = hub.open_stream();
        control.create(all_from(2)).await;
        follow(output, 2, pause_every).await;
    })
}

/// Opens and drops streams until all revisions are published.
fn churn_streams(hub: &Hub) -> thread::JoinHandle<()> {
    let hub = hub.clone();
    spawn_with_deadline(async move {
        while hub.published().0 < REVISIONS {
            let (control, mut output) = hub.open_stream();
            for start in [2, 0, REVISIONS] {
                control.create(all_from(start)).await;
                control.create(key("a")).await;
            }
            output.next().await.expect("created");
            control.progress().await;
            control.cancel(2).await;
            hub.tick_progress();
        }
    })
}

/// Runs the hub's scans until the sender of `stopped` is dropped.
fn scanner(hub: &Hub, mut stopped: oneshot::Receiver<()>) -> thread::JoinHandle<()> {
    let hub = hub.clone();
    spawn_with_deadline(async move {
        loop {
            tokio::select! {
                _ = &mut stopped => return,
                () = hub.wait_for_scans() => hub.scan_step(),
            };
        }
    })
}

#[test]
fn concurrent_watchers_miss_no_events_and_never_deadlock() {
    let ledger = Arc::new(Ledger::default());
    let limits = Limits {
        queue_bytes_max: 4096,
        catch_up_revisions_max: 50,
        catch_up_bytes_max: 2000,
        ..Limits::default()
    };
    let hub = Hub::new(Arc::clone(&ledger) as Arc<dyn engram_watch::History>, limits);
    let mut threads: Vec<_> = [1, 7, 100, 5000].map(|pace| follower(&hub, pace)).into();
    threads.push(churn_streams(&hub));
    let (stop_scanner, stopped) = oneshot::channel();
    let scanner = scanner(&hub, stopped);
    let (stalled, stalled_output) = hub.open_stream();
    support::poll_until_blocked(stalled.create(all_from(2))).expect("a permit is free");
    while ledger.current() < REVISIONS {
        let events = ledger.commit(&[Op::Put("a", vec![1; 20])]).expect("a change");
        hub.publish(&[events]);
    }
    for thread in threads {
        thread.join().expect("no thread panics");
    }
    drop(stop_scanner);
    scanner.join().expect("no thread panics");
    drop(stalled_output);
    let counters = hub.counters();
    assert_eq!((counters.streams, counters.watchers, counters.pending_bytes), (0, 0, 0));
}

/// Closes a stream with many watchers, and returns the number of distinct counts of watchers that
/// another user of the hub's lock sees meanwhile.
fn count_turns_during_close(watchers: usize) -> usize {
    let test = TestHub::default();
    let mut client = test.client();
    for _ in 0..watchers {
        client.create(key("a"));
        client.read().expect("created");
    }
    let closing = thread::spawn(move || drop(client));
    let mut seen = BTreeSet::new();
    while !closing.is_finished() {
        test.hub.published();
        seen.insert(test.hub.counters().watchers);
    }
    seen.len()
}

mod alone {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_closing_stream_lets_others_take_the_lock_after_each_slice() {
        // The stream has 32 slices. A thread without a CPU misses turns, so one good round counts.
        let began = Instant::now();
        while count_turns_during_close(32 * 256) < 28 {
            assert!(began.elapsed() < DEADLINE, "the closing stream keeps the lock");
        }
    }
}
