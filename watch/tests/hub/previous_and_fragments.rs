//! Tests previous values, and the splitting and merging of responses.

use crate::support::{self, Op, StreamClient, TestHub, all_event_keys, all_from, key};
use engram_watch::Limits;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

fn previous(responses: &[WatchResponse]) -> Vec<Option<Vec<u8>>> {
    let events = responses.iter().flat_map(|response| &response.events);
    events.map(|event| event.prev_kv.as_ref().map(|kv| kv.value.to_vec())).collect()
}

fn with_previous(request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { prev_kv: true, ..request }
}

fn fragmented(request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { fragment: true, ..request }
}

fn changes(world: &TestHub) {
    world.put("a", "1");
    world.put("a", "2");
    world.delete("a");
    world.put("a", "3");
}

const PREVIOUS: [Option<&[u8]>; 4] = [None, Some(b"1"), Some(b"2"), None];

fn received_previous_values(client: &mut StreamClient) -> Vec<Option<Vec<u8>>> {
    previous(&client.read_all())
}

#[test]
fn previous_values_are_sent_for_both_live_and_past_events() {
    let world = TestHub::default();
    let mut live = world.client();
    live.create(with_previous(key("a")));
    live.create(key("a"));
    changes(&world);
    let mut late = world.client();
    late.create(with_previous(all_from(2)));
    let expected: Vec<_> = PREVIOUS.iter().map(|value| value.map(<[u8]>::to_vec)).collect();
    assert_eq!(received_previous_values(&mut late), expected);
    let responses = live.read_all();
    let of = |id: i64| -> Vec<WatchResponse> {
        responses.iter().filter(|response| response.watch_id == id).cloned().collect()
    };
    assert_eq!(previous(&of(0)), expected);
    assert_eq!(previous(&of(1)), [None, None, None, None]);
}

#[test]
fn previous_value_includes_revisions_and_version() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_previous(key("a")));
    world.put("a", "1");
    world.put("a", "2");
    let responses = client.read_all();
    let kv = responses[1].events[1].prev_kv.as_ref().expect("a previous value");
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (2, 2, 1));
}

#[test]
fn a_compacted_previous_value_is_left_out() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_previous(key("a")));
    changes(&world);
    world.ledger.compact(3);
    // The value before revision 3 is compacted. The value before revision 4 is at the compacted
    // revision, so it is still available.
    assert_eq!(received_previous_values(&mut client), [None, None, Some(b"2".to_vec()), None]);
}

#[test]
fn deletes_with_large_previous_values_stay_within_the_queue_limit() {
    let limits = Limits { queue_bytes_max: 64 * 1024, ..Limits::default() };
    let world = TestHub::new(limits.clone());
    let (mut reader, mut stalled) = (world.client(), world.client());
    for client in [&reader, &stalled] {
        client.create(with_previous(key("a")));
    }
    for _ in 0..40 {
        world.commit(&[Op::Put("a", vec![1; 20_000])]);
        world.delete("a");
        assert!(world.hub.counters().pending_bytes <= 2 * limits.queue_bytes_max as u64);
        reader.read_all();
    }
    let received = received_previous_values(&mut stalled);
    assert_eq!(received.len(), 80);
    assert!(
        received
            .iter()
            .skip(1)
            .step_by(2)
            .all(|value| value.as_ref().is_some_and(|v| v.len() == 20_000))
    );
}

#[test]
fn large_responses_are_fragmented_only_for_watchers_that_request_it() {
    let limits = Limits { fragment_bytes_max: 600, ..Limits::default() };
    let world = TestHub::new(limits);
    let (mut live, mut late, mut whole) = (world.client(), world.client(), world.client());
    live.create(fragmented(all_from(0)));
    whole.create(all_from(0));
    let keys = ["a", "b", "c", "d", "e", "f", "g"];
    let large: Vec<Op> = keys.iter().map(|key| Op::Put(key, vec![7; 150])).collect();
    world.commit(&large);
    late.create(fragmented(all_from(2)));
    for client in [&mut live, &mut late] {
        let responses = client.read_all();
        let (last, others) = responses[1..].split_last().expect("several responses");
        assert!(others.len() >= 2);
        assert!(others.iter().all(|response| response.fragment));
        assert!(!last.fragment);
        assert_eq!(all_event_keys(&responses), keys.map(|key| (2, key.to_owned())));
        for response in &responses {
            assert!(prost::Message::encoded_len(response) < 600);
        }
    }
    let responses = whole.read_all();
    assert_eq!(responses.len(), 2);
    assert!(!responses[1].fragment);
}

#[test]
fn single_event_above_the_fragment_limit_is_not_split() {
    let limits = Limits { fragment_bytes_max: 100, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(fragmented(all_from(0)));
    world.commit(&[Op::Put("a", vec![7; 500])]);
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    assert!(!responses[1].fragment);
}

#[test]
fn queued_events_are_merged_into_one_response_per_watcher() {
    let limits = Limits { response_bytes_max: 2048, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("a"));
    client.read_all();
    for value in ["1", "2", "3"] {
        world.put("a", value);
    }
    let responses = client.read_all();
    let ids: Vec<i64> = responses.iter().map(|response| response.watch_id).collect();
    assert_eq!(ids, [0, 1]);
    for response in &responses {
        let all = [2, 3, 4].map(|revision| (revision, "a".to_owned()));
        assert_eq!((support::event_keys(response), support::header(response)), (all.to_vec(), 4));
    }
    // Events beyond the size limit go into further responses.
    for _ in 0..4 {
        world.put("a", &"v".repeat(1000));
    }
    let responses = client.read_all();
    assert!(responses.len() > 2, "{} responses", responses.len());
    assert_eq!(all_event_keys(&responses).len(), 8);
}

#[test]
fn newer_watcher_receives_only_events_queued_after_its_creation() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.read_all();
    world.put("a", "1");
    client.create(key("a"));
    world.put("a", "2");
    let responses = client.read_all();
    let of = |id: i64| {
        let own = responses.iter().filter(|response| response.watch_id == id);
        own.flat_map(support::event_keys).map(|(at, _)| at).collect::<Vec<_>>()
    };
    assert_eq!((of(0), of(1)), (vec![2, 3], vec![3]));
}

#[test]
fn revisions_of_one_log_entry_arrive_in_one_response() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    let put = |value: &str| world.ledger.commit(&[Op::Put("a", value.into())]).expect("a change");
    world.hub.publish(&[put("1"), put("2"), put("3")]);
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    assert_eq!(all_event_keys(&responses).len(), 3);
    assert_eq!(support::header(&responses[1]), 4);
}
