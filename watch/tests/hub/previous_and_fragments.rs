//! Tests previous values, and the splitting and merging of responses.

use crate::support::{self, Op, StreamClient, TestHub, all_from, all_names, key};
use engram_watch::Limits;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

fn previous(answers: &[WatchResponse]) -> Vec<Option<Vec<u8>>> {
    let events = answers.iter().flat_map(|answer| &answer.events);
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

fn heard_previous(client: &mut StreamClient) -> Vec<Option<Vec<u8>>> {
    previous(&client.read_all())
}

#[test]
fn previous_values_come_live_and_from_history() {
    let world = TestHub::default();
    let mut live = world.client();
    live.create(with_previous(key("a")));
    live.create(key("a"));
    changes(&world);
    let mut late = world.client();
    late.create(with_previous(all_from(2)));
    let expected: Vec<_> = PREVIOUS.iter().map(|value| value.map(<[u8]>::to_vec)).collect();
    assert_eq!(heard_previous(&mut late), expected);
    let answers = live.read_all();
    let of = |id: i64| -> Vec<WatchResponse> {
        answers.iter().filter(|answer| answer.watch_id == id).cloned().collect()
    };
    assert_eq!(previous(&of(0)), expected);
    assert_eq!(previous(&of(1)), [None, None, None, None]);
}

#[test]
fn a_previous_value_is_the_whole_key_value() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_previous(key("a")));
    world.put("a", "1");
    world.put("a", "2");
    let answers = client.read_all();
    let kv = answers[2].events[0].prev_kv.as_ref().expect("a previous value");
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
    assert_eq!(heard_previous(&mut client), [None, None, Some(b"2".to_vec()), None]);
}

#[test]
fn small_deletes_of_large_values_stay_within_the_bound() {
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
    let heard = heard_previous(&mut stalled);
    assert_eq!(heard.len(), 80);
    assert!(
        heard
            .iter()
            .skip(1)
            .step_by(2)
            .all(|value| value.as_ref().is_some_and(|v| v.len() == 20_000))
    );
}

#[test]
fn large_answers_are_split_for_those_who_asked() {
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
        let answers = client.read_all();
        let (last, others) = answers[1..].split_last().expect("several responses");
        assert!(others.len() >= 2);
        assert!(others.iter().all(|answer| answer.fragment));
        assert!(!last.fragment);
        assert_eq!(all_names(&answers), keys.map(|key| (2, key.to_owned())));
        for answer in &answers {
            assert!(prost::Message::encoded_len(answer) < 600);
        }
    }
    let answers = whole.read_all();
    assert_eq!(answers.len(), 2);
    assert!(!answers[1].fragment);
}

#[test]
fn a_single_event_above_the_bound_is_one_answer() {
    let limits = Limits { fragment_bytes_max: 100, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(fragmented(all_from(0)));
    world.commit(&[Op::Put("a", vec![7; 500])]);
    let answers = client.read_all();
    assert_eq!(answers.len(), 2);
    assert!(!answers[1].fragment);
}

#[test]
fn what_waits_for_a_late_client_comes_in_one_answer_to_each_watcher() {
    let limits = Limits { response_bytes_max: 2048, ..Limits::default() };
    let world = TestHub::new(limits);
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("a"));
    client.read_all();
    for value in ["1", "2", "3"] {
        world.put("a", value);
    }
    let answers = client.read_all();
    let ids: Vec<i64> = answers.iter().map(|answer| answer.watch_id).collect();
    assert_eq!(ids, [0, 1]);
    for answer in &answers {
        let all = [2, 3, 4].map(|revision| (revision, "a".to_owned()));
        assert_eq!((support::names(answer), support::header(answer)), (all.to_vec(), 4));
    }
    // Events beyond the size limit go into further responses.
    for _ in 0..4 {
        world.put("a", &"v".repeat(1000));
    }
    let answers = client.read_all();
    assert!(answers.len() > 2, "{} responses", answers.len());
    assert_eq!(all_names(&answers).len(), 8);
}

#[test]
fn a_watcher_that_came_later_gets_its_part_of_what_waits() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.read_all();
    world.put("a", "1");
    client.create(key("a"));
    world.put("a", "2");
    let answers = client.read_all();
    let of = |id: i64| {
        let own = answers.iter().filter(|answer| answer.watch_id == id);
        own.flat_map(support::names).map(|(at, _)| at).collect::<Vec<_>>()
    };
    assert_eq!((of(0), of(1)), (vec![2, 3], vec![3]));
}

#[test]
fn several_revisions_of_one_entry_come_in_one_answer() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    let put = |value: &str| world.ledger.commit(&[Op::Put("a", value.into())]).expect("a change");
    world.hub.publish(&[put("1"), put("2"), put("3")]);
    let answers = client.read_all();
    assert_eq!(answers.len(), 2);
    assert_eq!(all_names(&answers).len(), 3);
    assert_eq!(support::header(&answers[1]), 4);
}
