//! Tests that a watcher's size and pace cost only that watcher.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use engram_watch::{Hub, Limits};
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use raft_proto::log::{Batch, Command, Mirror};
use store::engine::Memory;
use store::{LogId, ResponseMode, Store, StoreOptions};

use crate::support::{Op, StreamClient, TestHub, all_event_keys, all_from, header, key, range};

fn with_previous(request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { prev_kv: true, ..request }
}

/// Opens a stream with one watcher, and reads its `created` response.
fn watch(world: &TestHub, request: WatchCreateRequest) -> StreamClient {
    let mut client = world.client();
    client.create(request);
    assert!(client.read().expect("a response").created);
    client
}

/// Puts keys with the prefix `k` in one revision, and returns them.
fn put_keys(world: &TestHub, count: usize, value_bytes: usize) -> Vec<&'static str> {
    let keys: Vec<&'static str> = (0..count).map(|at| &*format!("k{at:05}").leak()).collect();
    world.commit(&Vec::from_iter(keys.iter().map(|key| Op::Put(key, vec![7; value_bytes]))));
    keys
}

fn delete_together(world: &TestHub, keys: &[&'static str]) {
    world.commit(&Vec::from_iter(keys.iter().map(|key| Op::Delete(key))));
}

/// Overwrites each key with an empty value in its own revision, and publishes them together.
fn shrink_in_one_entry(world: &TestHub, keys: &[&'static str]) {
    let put = |key: &&'static str| world.ledger.commit(&[Op::Put(key, Vec::new())]);
    world.hub.publish(&Vec::from_iter(keys.iter().filter_map(put)));
}

fn value_reads(world: &TestHub) -> usize {
    world.ledger.value_reads.load(Ordering::SeqCst)
}

fn event_counts(responses: &[WatchResponse]) -> Vec<usize> {
    responses.iter().map(|response| response.events.len()).collect()
}

#[test]
fn a_response_ends_with_the_revision_whose_previous_value_fills_it() {
    let world = TestHub::new(Limits { response_bytes_max: 25_000, ..Limits::default() });
    let keys = put_keys(&world, 8, 10_000);
    let mut live = watch(&world, with_previous(all_from(0)));
    shrink_in_one_entry(&world, &keys);
    let mut resumed = watch(&world, with_previous(all_from(3)));
    for (client, headers) in [(&mut live, [5, 8, 10]), (&mut resumed, [10, 10, 10])] {
        let reads_before = value_reads(&world);
        let mut responses = Vec::from_iter(client.read());
        assert_eq!(value_reads(&world) - reads_before, 3, "no value is read ahead");
        responses.extend(client.read_all());
        assert_eq!(event_counts(&responses), [3, 3, 2]);
        assert_eq!(Vec::from_iter(responses.iter().map(header)), headers);
        let mut events = responses.iter().flat_map(|response| &response.events);
        assert!(events.all(|it| it.prev_kv.as_ref().is_some_and(|kv| kv.value.len() == 10_000)));
    }
}

#[test]
fn previous_values_are_not_read_by_the_task_of_the_stream() {
    for count in [1, 1000] {
        let world = TestHub::default();
        let keys = put_keys(&world, count, 1);
        let mut live = watch(&world, with_previous(all_from(0)));
        delete_together(&world, &keys);
        let mut resumed = watch(&world, with_previous(all_from(3)));
        for client in [&mut live, &mut resumed] {
            let reads_before = value_reads(&world);
            assert!(client.poll().is_none());
            world.hub.scan_step();
            assert!(client.poll().is_none());
            assert_eq!(value_reads(&world), reads_before);
            assert_eq!(event_counts(&client.read_all()), [count]);
        }
    }
}

#[test]
fn streams_that_keep_up_share_previous_values() {
    let world = TestHub::default();
    let keys = put_keys(&world, 32, 8000);
    let mut clients = [(); 3].map(|()| watch(&world, with_previous(all_from(0))));
    shrink_in_one_entry(&world, &keys);
    let responses = clients.each_mut().map(|client| client.read().expect("a response"));
    assert_eq!(event_counts(&responses), [32; 3]);
    assert_eq!(responses[0], responses[2]);
    assert_eq!(value_reads(&world), 32);
}

#[test]
fn streams_share_the_previous_values_of_a_revision_of_any_size() {
    for (count, value_bytes) in [(300, 1), (12, 1 << 20)] {
        let world = TestHub::default();
        let keys = put_keys(&world, count, value_bytes);
        let mut clients = [(); 3].map(|()| watch(&world, with_previous(all_from(0))));
        delete_together(&world, &keys);
        assert!(clients.iter_mut().all(|client| client.poll().is_none()));
        for client in &mut clients {
            assert_eq!(event_counts(&client.read_all()), [count]);
        }
        assert_eq!(value_reads(&world), count);
    }
}

#[test]
fn a_large_deletion_does_not_hold_up_the_previous_values_of_another_stream() {
    let world = TestHub::default();
    let keys = put_keys(&world, 6000, 1);
    let mut large = watch(&world, with_previous(all_from(0)));
    let mut small = watch(&world, with_previous(range("k00000", "k00200")));
    delete_together(&world, &keys);
    assert!(large.poll().is_none() && small.poll().is_none());
    assert!(world.hub.previous_values_step());
    assert_eq!(small.poll().expect("a response").events.len(), 200);
    assert!(large.poll().is_none(), "a step is bounded");
    assert_eq!(event_counts(&large.read_all()), [6000]);
}

#[test]
fn a_stream_that_keeps_up_does_not_wait_behind_many_large_deliveries() {
    let world = TestHub::default();
    let keys = put_keys(&world, 200, 1);
    let mut large = [(); 40].map(|()| watch(&world, with_previous(all_from(0))));
    let mut small = watch(&world, with_previous(key("k00000")));
    delete_together(&world, &keys);
    assert!(large.iter_mut().chain([&mut small]).all(|client| client.poll().is_none()));
    assert!(world.hub.previous_values_step());
    assert_eq!(small.poll().expect("a response").events.len(), 1);
}

#[test]
fn previous_values_are_no_longer_read_for_a_canceled_watcher() {
    let world = TestHub::new(Limits { response_bytes_max: 5000, ..Limits::default() });
    let keys = put_keys(&world, 8, 10_000);
    let mut client = watch(&world, with_previous(all_from(0)));
    shrink_in_one_entry(&world, &keys);
    assert_eq!(client.read().expect("a response").events.len(), 1);
    client.cancel(0);
    assert!(client.read().expect("a response").canceled);
    assert_eq!(value_reads(&world), 1);
}

#[test]
fn queued_deletions_with_previous_values_count_at_their_real_size() {
    let world = TestHub::default();
    let keys = put_keys(&world, 1000, 1);
    let _paused = watch(&world, with_previous(all_from(0)));
    delete_together(&world, &keys);
    let pending_bytes = world.hub.counters().pending_bytes;
    assert!(pending_bytes < 200 * 1000, "{pending_bytes}");
}

#[test]
fn a_full_hub_empties_the_largest_queue_and_not_the_one_that_gets_the_next_event() {
    let world = TestHub::new(Limits { hub_queue_bytes_max: 100_000, ..Limits::default() });
    let (mut large, mut small) = (watch(&world, key("large")), watch(&world, key("small")));
    world.commit(&[Op::Put("large", vec![7; 95_000])]);
    for _ in 0..20 {
        world.commit(&[Op::Put("small", vec![7; 1000])]);
    }
    assert!(world.hub.counters().pending_bytes <= 100_000);
    world.ledger.compact(22);
    assert_eq!(all_event_keys(&small.read_all()).len(), 20);
    assert_eq!(large.read().expect("a response").compact_revision, 22);
}

#[test]
fn a_batch_above_the_limit_of_the_hub_stays_until_the_next_publish_and_displaces_no_other() {
    let world = TestHub::new(Limits { hub_queue_bytes_max: 100_000, ..Limits::default() });
    let [mut reading, mut paused, mut small] =
        ["large", "large", "small"].map(|name| watch(&world, key(name)));
    world.put("small", "");
    world.commit(&[Op::Put("large", vec![7; 200_000])]);
    assert_eq!(reading.poll().expect("the batch is queued").events.len(), 1);
    world.ledger.compact(world.put("small", ""));
    assert_eq!(all_event_keys(&small.read_all()).len(), 2);
    assert_eq!(paused.read().expect("a response").compact_revision, 4);
}

#[test]
fn a_paused_watcher_of_a_future_revision_survives_a_compaction() {
    let world = TestHub::default();
    let mut client = watch(&world, all_from(4));
    let put = |key| world.ledger.commit(&[Op::Put(key, Vec::new())]).expect("a change");
    world.hub.publish(&["a", "b", "c", "d"].map(put));
    world.put("e", "");
    world.ledger.compact(6);
    let expected = [(4, "c"), (5, "d"), (6, "e")].map(|(at, key)| (at, key.to_owned()));
    assert_eq!(all_event_keys(&client.read_all()), expected);
}

#[test]
fn a_watch_from_the_compacted_revision_of_an_incomplete_copy_is_canceled() {
    let mut store = Store::open(Arc::new(Memory::new()), StoreOptions::default()).expect("opens");
    let seeding = FollowState { sequence: 1, phase: Phase::Seeding.into(), ..Default::default() };
    let reset = Mirror { sequence: 1, part: Some(Part::Reset(5)) };
    let commands = [Request::Follow(Box::new(seeding)), Request::Mirror(Box::new(reset))]
        .map(|request| Command { header: None, request: Some(request) });
    let batch = Batch { state_machine_version: 1, commands: commands.into() };
    store.apply(LogId { term: 1, index: 1 }, &batch, ResponseMode::Skip).expect("memory works");
    let hub = Hub::new(Arc::new(store.reader()), Limits::default());
    let mut client = StreamClient::open(&hub);
    client.create(all_from(5));
    assert!(client.poll().expect("a response").created);
    let canceled = client.poll().expect("no scan is needed");
    assert_eq!((canceled.canceled, canceled.compact_revision), (true, 6));
    assert!(!hub.scan_step());
}
