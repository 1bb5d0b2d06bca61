//! Tests watchers that start in the past or fall behind, and must read history.

use crate::support::{
    Op, StreamClient, TestHub, all_event_keys, all_from, event_keys, header, key, range,
};
use engram_watch::Limits;
use proto::etcdserverpb::WatchCreateRequest;

fn hub_with_history(last: i64, limits: Limits) -> TestHub {
    let world = TestHub::new(limits);
    for revision in 2..=last {
        world.put(if revision % 2 == 0 { "even" } else { "odd" }, &revision.to_string());
    }
    world
}

fn revisions(responses: &[proto::etcdserverpb::WatchResponse]) -> Vec<i64> {
    all_event_keys(responses).into_iter().map(|(revision, _)| revision).collect()
}

#[test]
fn past_start_revision_replays_all_events_with_the_current_header_revision() {
    let world = hub_with_history(10, Limits::default());
    let mut client = world.client();
    client.create(all_from(4));
    let responses = client.read_all();
    assert!(responses[0].created);
    assert_eq!(header(&responses[0]), 10);
    assert_eq!(revisions(&responses), (4..=10).collect::<Vec<_>>());
    assert!(responses[1..].iter().all(|response| header(response) == 10));
    world.put("even", "11");
    let live = client.read_all();
    assert_eq!((revisions(&live), header(&live[0])), (vec![11], 11));
    assert_eq!(world.hub.counters().slow_watchers, 0);
}

#[test]
fn catch_up_response_respects_the_revision_limit() {
    let limits = Limits { catch_up_revisions_max: 1000, ..Limits::default() };
    let world = hub_with_history(2501, limits);
    let mut client = world.client();
    client.create(all_from(1));
    let responses = client.read_all();
    let sizes: Vec<usize> = responses[1..].iter().map(|response| response.events.len()).collect();
    assert!(sizes.iter().all(|size| *size <= 1000), "{sizes:?}");
    assert_eq!(revisions(&responses), (2..=2501).collect::<Vec<_>>());
}

#[test]
fn the_compact_revision_itself_can_be_watched() {
    let world = hub_with_history(10, Limits::default());
    world.ledger.compact(6);
    let mut client = world.client();
    client.create(all_from(6));
    assert_eq!(revisions(&client.read_all()), [6, 7, 8, 9, 10]);
}

#[test]
fn watch_from_a_compacted_revision_is_created_and_then_canceled() {
    let world = hub_with_history(10, Limits::default());
    world.ledger.compact(6);
    let mut client = world.client();
    client.create(all_from(5));
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    assert!(responses[0].created && !responses[0].canceled);
    assert_eq!((responses[0].watch_id, header(&responses[0])), (0, 10));
    let canceled = &responses[1];
    assert!(canceled.canceled && !canceled.created && canceled.cancel_reason.is_empty());
    assert_eq!((canceled.watch_id, canceled.compact_revision, header(canceled)), (0, 6, 0));
    client.cancel(0);
    assert!(client.read().is_none(), "it is gone");
    assert_eq!(world.hub.counters().watchers, 0);
}

#[test]
fn a_compacted_watcher_does_not_disturb_others_of_its_stream() {
    let world = hub_with_history(10, Limits::default());
    world.ledger.compact(6);
    let mut client = world.client();
    client.create(all_from(9));
    client.create(all_from(2));
    client.create(all_from(7));
    let responses = client.read_all();
    let of = |id| responses.iter().filter(move |response| response.watch_id == id).cloned();
    assert_eq!(revisions(&of(0).collect::<Vec<_>>()), [9, 10]);
    assert_eq!(of(1).next_back().expect("a response").compact_revision, 6);
    assert_eq!(revisions(&of(2).collect::<Vec<_>>()), [7, 8, 9, 10]);
}

#[test]
fn a_start_at_the_next_revision_is_live_at_once() {
    let world = hub_with_history(5, Limits::default());
    let mut client = world.client();
    client.create(all_from(6));
    assert_eq!(world.hub.counters().slow_watchers, 0);
    world.put("even", "6");
    assert_eq!(revisions(&client.read_all()), [6]);
    assert_eq!(world.ledger.reads(), 0);
}

#[test]
fn events_published_during_catch_up_arrive_in_order_after_it() {
    let limits = Limits { catch_up_revisions_max: 3, ..Limits::default() };
    let world = hub_with_history(12, limits);
    let mut client = world.client();
    client.create(all_from(2));
    let mut responses = Vec::new();
    for _ in 0..60 {
        responses.extend(client.read());
        if world.ledger.current() < 30 {
            world.put("odd", "more");
        }
    }
    responses.extend(client.read_all());
    assert_eq!(revisions(&responses), (2..=30).collect::<Vec<_>>());
}

#[test]
fn many_watchers_catch_up_with_a_bounded_number_of_history_reads() {
    let world = hub_with_history(50, Limits::default());
    let mut client = world.client();
    for _ in 0..100 {
        client.create(all_from(2));
    }
    let responses = client.read_all();
    assert_eq!(all_event_keys(&responses).len(), 100 * 49);
    assert!(world.ledger.reads() <= 101, "{} reads", world.ledger.reads());
    let mut idle = world.client();
    idle.create(all_from(2));
    idle.create(range("e", "f"));
    idle.read_all();
}

#[test]
fn revision_larger_than_every_limit_is_sent_in_one_response() {
    let limits = Limits {
        catch_up_bytes_max: 64,
        response_bytes_max: 64,
        queue_bytes_max: 64,
        ..Limits::default()
    };
    let world = TestHub::new(limits);
    let keys = ["a", "b", "c", "d", "e"];
    let large: Vec<Op> = keys.iter().map(|key| Op::Put(key, vec![7; 100])).collect();
    let mut live = world.client();
    live.create(all_from(0));
    world.commit(&large);
    world.commit(&large);
    let mut late = world.client();
    late.create(all_from(2));
    for client in [&mut live, &mut late] {
        let responses = client.read_all();
        let sizes: Vec<usize> =
            responses[1..].iter().map(|response| response.events.len()).collect();
        assert_eq!(sizes, [5, 5]);
    }
}

fn drain_slowly(client: &mut StreamClient) -> Vec<i64> {
    let mut received = Vec::new();
    while let Some(response) = client.read() {
        received.extend(event_keys(&response).into_iter().map(|(revision, _)| revision));
    }
    received
}

#[test]
fn slow_client_has_a_bounded_queue_and_misses_no_events() {
    let limits = Limits { queue_bytes_max: 4096, ..Limits::default() };
    let world = TestHub::new(limits.clone());
    let mut client = world.client();
    client.create(all_from(0));
    for _ in 0..5000 {
        world.put("a", "some value");
        assert!(world.hub.counters().pending_bytes <= limits.queue_bytes_max as u64);
    }
    assert_eq!(world.hub.counters().slow_watchers, 1);
    assert_eq!(world.hub.counters().overflows_total, 1, "a slow client overflows only once");
    assert_eq!(drain_slowly(&mut client), (2..=5001).collect::<Vec<_>>());
    assert_eq!(world.hub.counters().slow_watchers, 0);
}

#[test]
fn a_slow_reader_overtaken_by_compaction_is_canceled() {
    let limits = Limits { queue_items_max: 2, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(all_from(0));
    for _ in 0..10 {
        world.put("a", "v");
    }
    world.ledger.compact(11);
    let responses = client.read_all();
    assert!(responses[0].created);
    assert!(responses[1].canceled && responses[1].compact_revision == 11);
    assert_eq!(responses.len(), 2);
}

#[test]
fn queued_events_are_shared_between_streams_and_survive_compaction() {
    let world = TestHub::default();
    let mut clients: Vec<StreamClient> = (0..200).map(|_| world.client()).collect();
    clients.iter().for_each(|client| client.create(all_from(0)));
    for _ in 0..60 {
        world.commit(&[Op::Put("a", vec![7; 100_000])]);
    }
    world.ledger.compact(61);
    let counters = world.hub.counters();
    assert_eq!(counters.slow_watchers, 0);
    assert!(counters.pending_bytes < 10_000_000, "{counters:?}");
    assert_eq!(revisions(&clients[199].read_all()), (2..=61).collect::<Vec<_>>());
    clients.clear();
    assert_eq!(world.hub.counters().pending_bytes, 0);
}

#[test]
fn a_watcher_that_missed_nothing_survives_compaction() {
    let limits = Limits { queue_items_max: 2, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(key("quiet"));
    client.create(key("noisy"));
    client.read_all();
    for _ in 0..2 {
        world.put("noisy", "v");
    }
    world.ledger.compact(3);
    // The queue overflows and both watchers fall behind. The quiet watcher resumes at this
    // revision, the first that it loses.
    let both = world.commit(&[Op::Put("noisy", vec![]), Op::Put("quiet", vec![])]);
    let responses = client.read_all();
    let quiet: Vec<_> = responses.iter().filter(|response| response.watch_id == 0).collect();
    assert_eq!(quiet.len(), 1);
    assert_eq!(event_keys(quiet[0]), [(both, "quiet".into())]);
}

#[test]
fn a_thousand_stalled_streams_do_not_grow_the_queues() {
    let limits =
        Limits { queue_bytes_max: 8 * 1024, hub_queue_bytes_max: 1024 * 1024, ..Limits::default() };
    let world = TestHub::new(limits.clone());
    let stalled: Vec<StreamClient> = (0..1000).map(|_| world.client()).collect();
    stalled.iter().for_each(|client| client.create(all_from(0)));
    let mut reader = world.client();
    reader.create(all_from(0));
    reader.read();
    for _ in 0..200 {
        let revision = world.put("a", "a value of some bytes");
        assert_eq!(revisions(&reader.read_all()), [revision], "an active client is not delayed");
        let pending = world.hub.counters().pending_bytes as usize;
        assert!(pending <= limits.hub_queue_bytes_max + limits.queue_bytes_max, "{pending}");
    }
    assert_eq!(world.hub.counters().slow_watchers, 1000);
    assert_eq!(world.hub.counters().pending_events, 0);
}

#[test]
fn one_batch_delivers_an_event_to_all_watchers_of_a_stream() {
    let world = TestHub::default();
    let mut client = world.client();
    for _ in 0..1000 {
        client.create(key("a"));
        assert!(client.read().expect("created").created);
    }
    world.put("a", "v");
    assert_eq!(world.hub.counters().pending_events, 1, "one queued batch serves all of them");
    let responses = client.read_all();
    assert_eq!(responses.len(), 1000);
    assert_eq!(world.hub.counters().events_total, 1000);
}

#[test]
fn catch_up_does_not_starve_live_watchers_on_the_same_stream() {
    let limits = Limits { catch_up_revisions_max: 2, ..Limits::default() };
    let world = hub_with_history(100, limits);
    let mut client = world.client();
    client.create(key("live"));
    client.create(WatchCreateRequest { start_revision: 2, ..key("even") });
    client.read();
    client.read();
    let live = world.put("live", "v");
    let received: Vec<i64> =
        (0..4).flat_map(|_| client.read()).flat_map(|response| revisions(&[response])).collect();
    assert!(received.contains(&live), "{received:?}");
}
