//! Tests that streams that are behind share their history reads.

use std::sync::atomic::Ordering;

use engram_watch::Limits;
use proto::etcdserverpb::WatchCreateRequest;

use crate::support::{StreamClient, TestHub, all_event_keys, event_keys, key};

/// One pass over the history of [`busy_hub`] takes this many reads.
const READS_PER_PASS: usize = 51;
/// The revision of the only change of the key `quiet`.
const QUIET_REVISION: i64 = 502;

fn busy_hub() -> TestHub {
    let world = TestHub::new(Limits { catch_up_revisions_max: 10, ..Limits::default() });
    for _ in 0..500 {
        world.put("busy", "v");
    }
    assert_eq!(world.put("quiet", "v"), QUIET_REVISION);
    world
}

/// Opens a stream whose scan is submitted but has not started.
fn resume(world: &TestHub, name: &'static str, start_revision: i64) -> StreamClient {
    let mut client = world.client();
    client.create(WatchCreateRequest { start_revision, ..key(name) });
    assert!(client.poll().expect("a response").created);
    assert!(client.poll().is_none());
    client
}

fn assert_all_get_the_quiet_event(clients: &mut [StreamClient]) {
    for client in clients {
        assert_eq!(all_event_keys(&client.read_all()), [(QUIET_REVISION, "quiet".into())]);
    }
}

#[test]
fn thousands_of_streams_share_one_pass_over_history() {
    let world = busy_hub();
    let mut clients: Vec<_> = (0..2000).map(|_| resume(&world, "quiet", 2)).collect();
    assert_eq!(world.ledger.reads(), 0, "the tasks of streams do not read history");
    assert_all_get_the_quiet_event(&mut clients);
    assert_eq!(world.ledger.reads(), READS_PER_PASS);
    assert_eq!(world.hub.counters().slow_watchers, 0);
}

#[test]
fn streams_resuming_from_different_revisions_share_history_reads() {
    let world = busy_hub();
    let mut clients = Vec::new();
    for number in 0..500 {
        clients.push(resume(&world, "quiet", 2 + number * 37 % 400));
        if number % 20 == 0 {
            world.hub.scan_step();
        }
    }
    assert_all_get_the_quiet_event(&mut clients);
    assert!(world.ledger.reads() <= 3 * READS_PER_PASS, "{} reads", world.ledger.reads());
}

#[test]
fn a_stream_that_is_nearly_up_to_date_does_not_wait_for_a_long_pass() {
    let world = busy_hub();
    let _far: Vec<_> = (0..20).map(|number| resume(&world, "quiet", 2 + number * 20)).collect();
    let mut near = resume(&world, "quiet", QUIET_REVISION - 1);
    assert_eq!(event_keys(&near.read().expect("the event")).len(), 1);
    assert!(world.ledger.reads() <= 3, "{} reads", world.ledger.reads());
}

#[test]
fn new_streams_from_far_behind_do_not_starve_an_earlier_one() {
    let world = busy_hub();
    let mut earlier = resume(&world, "quiet", 450);
    let mut later = Vec::new();
    let event = (0..100).find_map(|_| {
        later.push(resume(&world, "quiet", 2));
        world.hub.scan_step();
        earlier.poll()
    });
    assert_eq!(event_keys(&event.expect("the event")).len(), 1);
}

#[test]
fn live_watchers_of_a_stream_are_served_during_its_scan() {
    let world = busy_hub();
    let mut client = resume(&world, "quiet", 2);
    client.create(key("live"));
    let revision = world.put("live", "v");
    assert!(client.poll().expect("a response").created);
    assert_eq!(event_keys(&client.poll().expect("the event")), [(revision, "live".into())]);
}

#[test]
fn a_scan_delivers_nothing_to_a_new_watcher_with_the_same_id() {
    let world = busy_hub();
    let mut client = world.client();
    client.create(WatchCreateRequest { watch_id: 7, start_revision: 2, ..key("quiet") });
    while client.poll().is_some() {}
    client.cancel(7);
    client.create(WatchCreateRequest { watch_id: 7, ..key("other") });
    assert_eq!(all_event_keys(&client.read_all()), []);
}

#[test]
fn closing_a_stream_cancels_its_history_scan() {
    let world = busy_hub();
    drop(resume(&world, "quiet", 2));
    assert!(!world.hub.scan_step());
    assert_eq!(world.ledger.reads(), 0);
}

#[test]
fn a_compaction_cancels_only_the_watchers_whose_scans_it_overtakes() {
    let world = busy_hub();
    let (mut overtaken, mut ahead) = (resume(&world, "quiet", 2), [resume(&world, "quiet", 300)]);
    world.hub.scan_step();
    world.ledger.compact(300);
    assert_eq!(overtaken.read().expect("a response").compact_revision, 300);
    assert_all_get_the_quiet_event(&mut ahead);
}

#[test]
fn a_failed_read_ends_only_the_streams_that_need_it() {
    let world = busy_hub();
    world.ledger.broken_at.store(2, Ordering::SeqCst);
    let (mut failed, mut other) = (resume(&world, "quiet", 2), [resume(&world, "quiet", 300)]);
    assert_all_get_the_quiet_event(&mut other);
    assert!(failed.read().is_none() && failed.output.failure().is_some());
}

#[test]
fn a_fast_writer_does_not_outrun_a_watcher_of_a_quiet_key() {
    let world = busy_hub();
    let mut client = resume(&world, "quiet", 400);
    for _ in 0..2 {
        while world.hub.scan_step() {}
        for _ in 0..50 {
            world.put("busy", "v");
        }
        while client.poll().is_some() {}
    }
    assert_eq!(world.hub.counters().slow_watchers, 0);
}
