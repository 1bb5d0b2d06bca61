//! Tests that the responses to create and cancel requests match etcd's messages and order.

use crate::support::{
    self, Op, TestHub, all_from, event_keys, header, key, poll_until_blocked, range,
};
use bytes::Bytes;
use engram_watch::Limits;
use proto::etcdserverpb::WatchCreateRequest;

fn with_start_revision(start_revision: i64, request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..request }
}

fn with_id(watch_id: i64, request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { watch_id, ..request }
}

#[test]
fn created_response_is_sent_before_any_events() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    world.put("a", "1");
    world.put("b", "1");
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    assert!(responses[0].created && !responses[0].canceled && responses[0].events.is_empty());
    assert_eq!((responses[0].watch_id, header(&responses[0])), (0, 1));
    assert_eq!((event_keys(&responses[1]), header(&responses[1])), (vec![(2, "a".into())], 2));
    assert!(!responses[1].created && !responses[1].fragment);
}

#[test]
fn automatic_ids_start_at_zero_and_skip_taken_ones() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.create(with_id(1, key("a")));
    client.create(key("a"));
    client.create(with_id(7, key("a")));
    client.create(key("a"));
    let ids: Vec<i64> = client.read_all().iter().map(|response| response.watch_id).collect();
    assert_eq!(ids, [0, 1, 2, 7, 3]);
}

#[test]
fn duplicate_watch_id_is_rejected() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_id(5, key("a")));
    client.create(with_id(5, key("b")));
    let response = &client.read_all()[1];
    assert!(response.created && response.canceled);
    assert_eq!(response.watch_id, -1);
    assert_eq!(response.cancel_reason, "mvcc: duplicate watch ID provided on the WatchStream");
    assert_eq!(header(response), 1);
}

#[test]
fn watch_on_an_empty_range_is_rejected() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(range("b", "a"));
    client.create(range("b", "b"));
    for response in client.read_all() {
        assert!(response.created && response.canceled);
        assert_eq!((response.watch_id, response.compact_revision), (-1, 0));
        assert_eq!(response.cancel_reason, "mvcc: watcher range is empty");
    }
}

#[test]
fn negative_start_revision_is_rejected_as_compacted() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_start_revision(-1, key("a")));
    let response = client.read().expect("a response");
    assert!(response.created && response.canceled);
    assert_eq!((response.watch_id, response.compact_revision, header(&response)), (-1, 0, 1));
    let reason = "etcdserver: mvcc: required revision has been compacted";
    assert_eq!(response.cancel_reason, reason);
}

#[test]
fn empty_key_watches_the_zero_byte_key() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key(""));
    client.read_all();
    world.put("a", "1");
    world.put("\0", "1");
    assert_eq!(event_keys(&client.read_all()[0]), [(3, "\0".into())]);
}

#[test]
fn zero_byte_range_end_means_no_upper_bound() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(range("b", "\0"));
    client.read_all();
    world.commit(&[Op::Put("a", vec![]), Op::Put("b", vec![]), Op::Put("zz", vec![])]);
    assert_eq!(event_keys(&client.read_all()[0]), [(2, "b".into()), (2, "zz".into())]);
}

#[test]
fn range_end_is_exclusive() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(range("a", "c"));
    client.read_all();
    world.commit(&[Op::Put("a", vec![]), Op::Put("b", vec![]), Op::Put("c", vec![])]);
    assert_eq!(event_keys(&client.read_all()[0]), [(2, "a".into()), (2, "b".into())]);
}

#[test]
fn cancel_is_confirmed_and_stops_further_events() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.cancel(0);
    world.put("a", "1");
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    let canceled = &responses[1];
    assert!(canceled.canceled && !canceled.created && canceled.cancel_reason.is_empty());
    assert_eq!((canceled.watch_id, header(canceled), canceled.compact_revision), (0, 1, 0));
}

#[test]
fn cancel_of_an_unknown_id_gets_no_response() {
    let world = TestHub::default();
    let mut client = world.client();
    client.cancel(3);
    assert!(client.read().is_none());
}

#[test]
fn reused_watch_id_does_not_receive_events_of_the_canceled_watcher() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_id(5, key("a")));
    world.put("a", "1");
    client.cancel(5);
    client.create(with_id(5, key("a")));
    world.put("a", "2");
    let responses = client.read_all();
    let last_created =
        responses.iter().rposition(|response| response.created).expect("two of them");
    assert!(responses[..last_created].iter().all(|response| response.events.is_empty()));
    assert_eq!(event_keys(&responses[last_created + 1]), [(3, "a".into())]);
}

#[test]
fn watcher_receives_no_events_before_its_future_start_revision() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_start_revision(4, key("a")));
    client.read_all();
    world.put("a", "2");
    world.put("a", "3");
    assert!(client.read().is_none());
    world.put("a", "4");
    let response = client.read().expect("revision 4");
    assert_eq!(event_keys(&response), [(4, "a".into())]);
}

#[test]
fn watcher_starting_inside_a_batch_skips_the_earlier_revisions() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_start_revision(4, key("a")));
    client.read_all();
    let put = |value: &str| world.ledger.commit(&[Op::Put("a", value.into())]).expect("a change");
    world.hub.publish(&[put("2"), put("3"), put("4"), put("5")]);
    let received = support::all_event_keys(&client.read_all());
    assert_eq!(received, [(4, "a".into()), (5, "a".into())]);
}

#[test]
fn snapshot_install_sends_no_events_below_a_future_start_revision() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_start_revision(6, key("a")));
    client.create(key("a"));
    client.read_all();
    for value in ["2", "3", "4"] {
        world.ledger.commit(&[Op::Put("a", value.into())]);
    }
    world.hub.snapshot_installed(store::Revision(4));
    let responses = client.read_all();
    assert!(
        responses.iter().all(|response| response.watch_id == 1),
        "only watcher 1 receives events"
    );
    assert_eq!(support::all_event_keys(&responses).len(), 3);
    world.put("a", "5");
    world.put("a", "6");
    let responses = client.read_all();
    let future: Vec<_> = responses.iter().filter(|response| response.watch_id == 0).collect();
    assert_eq!(future.len(), 1);
    assert_eq!(event_keys(future[0]), [(6, "a".into())]);
}

#[test]
fn snapshot_install_does_not_resend_delivered_events() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(all_from(0));
    world.put("a", "2");
    assert_eq!(support::all_event_keys(&client.read_all()).len(), 1);
    world.ledger.commit(&[Op::Put("a", b"3".to_vec())]);
    world.hub.snapshot_installed(store::Revision(3));
    world.put("a", "4");
    let received = support::all_event_keys(&client.read_all());
    assert_eq!(received, [(3, "a".into()), (4, "a".into())]);
}

#[test]
fn a_missed_batch_is_read_from_history() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(all_from(0));
    client.read_all();
    world.ledger.commit(&[Op::Put("a", b"2".to_vec())]);
    world.put("a", "3");
    let received = support::all_event_keys(&client.read_all());
    assert_eq!(received, [(2, "a".into()), (3, "a".into())]);
    assert_eq!(world.hub.counters().jumps_total, 1);
}

#[test]
fn batch_published_twice_is_delivered_once() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(all_from(0));
    let events = world.ledger.commit(&[Op::Put("a", vec![])]).expect("a change");
    world.hub.publish(std::slice::from_ref(&events));
    world.hub.publish(&[events]);
    assert_eq!(support::all_event_keys(&client.read_all()), [(2, "a".into())]);
}

#[test]
fn filters_drop_event_types_without_sending_empty_responses() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(WatchCreateRequest { filters: vec![0], ..key("a") });
    client.create(WatchCreateRequest { filters: vec![1], ..key("a") });
    client.create(WatchCreateRequest { filters: vec![0, 1], ..key("a") });
    client.read_all();
    world.put("a", "2");
    world.delete("a");
    let received: Vec<_> = client
        .read_all()
        .iter()
        .map(|response| (response.watch_id, event_keys(response)))
        .collect();
    assert_eq!(received, [(1, vec![(2, "a".into())]), (0, vec![(3, "a".into())])]);
}

#[test]
fn delete_event_has_only_the_key_and_mod_revision() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    world.put("a", "2");
    world.delete("a");
    let response = client.read_all().pop().expect("the delete");
    let event = &response.events[1];
    let kv = event.kv.as_ref().expect("a kv");
    assert_eq!(event.r#type, 1);
    assert_eq!((&kv.key[..], kv.mod_revision), (&b"a"[..], 3));
    assert_eq!((kv.create_revision, kv.version, kv.value.len()), (0, 0, 0));
}

#[test]
fn watcher_beyond_the_per_stream_limit_is_rejected() {
    let world = TestHub::new(Limits { watchers_per_stream_max: 1, ..Limits::default() });
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("a"));
    let response = &client.read_all()[1];
    assert!(response.created && response.canceled && response.watch_id == -1);
    assert_eq!(response.cancel_reason, "etcdserver: too many requests");
}

#[test]
fn rejection_carries_the_reason_given_by_the_caller() {
    let world = TestHub::default();
    let mut client = world.client();
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    poll_until_blocked(client.control.reject(reason)).expect("a free permit");
    let response = client.read().expect("a response");
    assert!(response.created && response.canceled && response.watch_id == -1);
    assert_eq!(response.cancel_reason, reason);
}

#[test]
fn requests_block_while_the_client_has_too_many_unread_responses() {
    let world = TestHub::new(Limits { control_responses_max: 2, ..Limits::default() });
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("a"));
    assert!(poll_until_blocked(client.control.create(key("a"))).is_none());
    assert_eq!(world.hub.counters().watchers, 2, "a request that waits has no effect");
    client.read().expect("the first created");
    client.create(key("a"));
    assert!(poll_until_blocked(client.control.progress()).is_none());
    assert_eq!(client.read_all().len(), 2);
    // A request that gets no response releases its permit.
    (0..9).for_each(|_| client.cancel(99));
    assert!(client.read().is_none());
}

#[test]
fn dropping_the_output_releases_all_watchers_and_queued_events() {
    let world = TestHub::new(Limits { control_responses_max: 1, ..Limits::default() });
    let client = world.client();
    client.create(WatchCreateRequest { key: Bytes::from_static(b"a"), ..all_from(9) });
    world.put("a", "1");
    let other = world.client();
    other.create(all_from(0));
    world.put("a", "2");
    assert!(world.hub.counters().pending_bytes > 0);
    let control = other.control.clone();
    drop((client, other));
    let counters = world.hub.counters();
    assert_eq!((counters.streams, counters.watchers, counters.slow_watchers), (0, 0, 0));
    assert_eq!((counters.pending_events, counters.pending_bytes), (0, 0));
    poll_until_blocked(control.create(key("a"))).expect("a closed stream returns immediately");
    assert_eq!(world.hub.counters().watchers, 0);
    world.put("a", "3");
}

#[test]
fn dropping_the_control_keeps_the_watchers_running() {
    let world = TestHub::default();
    let support::StreamClient { control, mut output, .. } = world.client();
    poll_until_blocked(control.create(key("a"))).expect("a free permit");
    drop(control);
    world.put("a", "1");
    assert!(poll_until_blocked(output.next()).flatten().expect("created").created);
    assert!(!poll_until_blocked(output.next()).flatten().expect("events").events.is_empty());
}
