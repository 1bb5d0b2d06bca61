//! Tests requested and periodic progress notifications, which must never overtake events or be
//! below a start revision.

use crate::support::{TestHub, all_from, event_keys, header, key};
use engram_watch::Limits;
use proto::etcdserverpb::WatchCreateRequest;

fn with_progress_notify(request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { progress_notify: true, ..request }
}

#[test]
fn progress_request_gets_one_response_for_the_whole_stream() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("b"));
    world.put("c", "1");
    client.read_all();
    client.progress();
    let responses = client.read_all();
    assert_eq!(responses.len(), 1);
    assert_eq!((responses[0].watch_id, header(&responses[0])), (-1, 2));
    assert!(responses[0].events.is_empty() && !responses[0].created && !responses[0].canceled);
}

#[test]
fn progress_request_on_a_stream_without_watchers_gets_no_response() {
    let world = TestHub::default();
    let mut client = world.client();
    client.progress();
    assert!(client.read().is_none());
}

#[test]
fn progress_is_sent_after_the_events_that_it_covers() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    world.put("a", "1");
    client.progress();
    world.put("a", "2");
    let responses = client.read_all();
    let order: Vec<(i64, usize)> =
        responses[1..].iter().map(|response| (header(response), response.events.len())).collect();
    assert_eq!(order, [(2, 1), (2, 0), (3, 1)]);
}

#[test]
fn no_progress_is_sent_while_a_watcher_is_behind() {
    let world = TestHub::default();
    world.put("a", "1");
    let mut client = world.client();
    client.create(key("b"));
    client.create(all_from(2));
    client.progress();
    let responses = client.read_all();
    assert!(responses.iter().all(|response| response.watch_id != -1));
    client.progress();
    assert_eq!(client.read().expect("all are live now").watch_id, -1);
}

#[test]
fn no_progress_is_sent_while_a_watcher_has_a_future_start_revision() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(all_from(2));
    client.create(all_from(4));
    client.read_all();
    world.put("b", "2");
    client.progress();
    assert_eq!(event_keys(&client.read_all()[0]).len(), 1);
    world.put("b", "3");
    client.progress();
    assert!(
        client.read_all().iter().all(|response| response.watch_id != -1),
        "3 is below the start"
    );
    world.put("b", "4");
    client.read_all();
    client.progress();
    let response = client.read().expect("all have started");
    assert_eq!((response.watch_id, header(&response)), (-1, 4));
}

#[test]
fn canceled_watcher_with_a_future_start_does_not_block_progress() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.create(all_from(100));
    client.cancel(1);
    client.read_all();
    client.progress();
    assert_eq!(client.read().expect("a response").watch_id, -1);
}

#[test]
fn queue_overflow_drops_queued_progress_notifications() {
    let world = TestHub::new(Limits { queue_items_max: 2, ..Limits::default() });
    let mut client = world.client();
    client.create(key("a"));
    client.read_all();
    world.put("a", "2");
    client.progress();
    world.put("a", "3");
    world.put("a", "4");
    let responses = client.read_all();
    let mut newest = 0;
    for response in &responses {
        assert!(!response.events.is_empty(), "progress was queued behind events that are gone");
        newest = newest.max(event_keys(response).last().expect("events").0);
    }
    assert_eq!(newest, 4);
}

#[test]
fn periodic_progress_goes_to_idle_watchers_that_requested_it() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_progress_notify(key("a")));
    client.create(key("a"));
    client.read_all();
    world.put("b", "2");
    client.control.tick_progress();
    let responses = client.read_all();
    assert_eq!(responses.len(), 1);
    assert_eq!((responses[0].watch_id, header(&responses[0])), (0, 2));
}

#[test]
fn periodic_progress_is_skipped_after_live_events() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_progress_notify(key("a")));
    world.put("a", "2");
    client.read_all();
    world.hub.tick_progress();
    assert!(client.read().is_none());
    world.hub.tick_progress();
    assert_eq!(header(&client.read().expect("progress")), 2);
}

#[test]
fn periodic_progress_is_skipped_after_events_from_history() {
    let world = TestHub::default();
    world.put("a", "2");
    let mut client = world.client();
    client.create(with_progress_notify(all_from(2)));
    client.read_all();
    world.hub.tick_progress();
    assert!(client.read().is_none());
    world.hub.tick_progress();
    assert_eq!(header(&client.read().expect("progress")), 2);
}

#[test]
fn periodic_progress_does_not_pile_up_for_a_client_that_does_not_read() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(with_progress_notify(key("a")));
    client.read_all();
    (0..100).for_each(|_| world.hub.tick_progress());
    assert_eq!(client.read_all().len(), 1);
    world.hub.tick_progress();
    assert_eq!(client.read_all().len(), 1);
}

#[test]
fn periodic_progress_skips_watchers_that_are_behind_or_not_started() {
    let world = TestHub::default();
    world.put("a", "2");
    let mut client = world.client();
    client.create(with_progress_notify(all_from(2)));
    client.create(with_progress_notify(all_from(3)));
    client.create(with_progress_notify(all_from(9)));
    client.control.tick_progress();
    let responses = client.read_all();
    assert!(responses.iter().all(|response| response.created || !response.events.is_empty()));
}

#[test]
fn reused_watch_id_does_not_receive_progress_of_the_canceled_watcher() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(WatchCreateRequest { watch_id: 5, ..with_progress_notify(key("a")) });
    client.read_all();
    client.control.tick_progress();
    client.cancel(5);
    client.create(WatchCreateRequest { watch_id: 5, ..with_progress_notify(key("a")) });
    let responses = client.read_all();
    assert_eq!(responses.len(), 2);
    assert!(responses[0].canceled && responses[1].created);
}

#[test]
fn progress_follows_the_response_to_a_cancel_that_drops_events() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(key("a"));
    client.create(key("b"));
    client.read_all();
    world.put("a", "2");
    client.progress();
    world.put("b", "3");
    client.cancel(0);
    let responses = client.read_all();
    let order: Vec<_> = responses.iter().map(|it| (it.watch_id, it.canceled, header(it))).collect();
    assert_eq!(order, [(1, false, 3), (0, true, 3), (-1, false, 3)]);
}

#[test]
fn progress_does_not_cover_the_history_that_a_canceled_watcher_was_reading() {
    let world = TestHub::default();
    world.put("a", "2");
    let mut client = world.client();
    client.create(all_from(2));
    assert!(client.poll().expect("a response").created);
    assert!(client.poll().is_none(), "the watcher waits for its history");
    client.progress();
    client.cancel(0);
    let responses = client.read_all();
    assert!(matches!(&responses[..], [only] if only.canceled), "{responses:?}");
}

#[test]
fn cancellation_by_the_server_precedes_progress_and_ends_the_events() {
    let world = TestHub::default();
    world.put("a", "2");
    let mut client = world.client();
    client.create(WatchCreateRequest { prev_kv: true, ..key("a") });
    client.create(key("b"));
    client.read_all();
    world.put("a", "3");
    client.progress();
    assert!(client.poll().is_none(), "the event waits for its previous value");
    client.output.cancel(0);
    let order: Vec<_> = client.read_all().iter().map(|it| (it.watch_id, it.canceled)).collect();
    assert_eq!(order, [(0, true), (-1, false)]);
}

#[test]
fn cancellation_by_the_server_spares_a_later_watcher_with_the_same_id() {
    let world = TestHub::default();
    let mut client = world.client();
    client.create(WatchCreateRequest { watch_id: 5, ..key("a") });
    client.read_all();
    client.cancel(5);
    client.create(WatchCreateRequest { watch_id: 5, ..key("b") });
    client.output.cancel(5);
    world.put("b", "2");
    let responses = client.read_all();
    let order: Vec<_> = responses.iter().map(|it| (it.canceled, it.events.len())).collect();
    assert_eq!(order, [(true, 0), (false, 0), (false, 1)]);
}
