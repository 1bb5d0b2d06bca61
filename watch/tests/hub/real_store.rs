//! Tests the hub on top of an in-memory store: watchers must receive exactly the applied changes.

use std::sync::Arc;

use crate::support::{StreamClient, all_event_keys, all_from, key};
use bytes::Bytes;
use engram_watch::{Hub, Limits};
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, WatchCreateRequest, WatchResponse,
};
use raft_proto::log::command::Request;
use raft_proto::log::{Batch, Command};
use store::engine::Memory;
use store::{CompactProgress, LogId, ResponseMode, Store, StoreOptions};

struct WatchedStore {
    store: Store,
    hub: Hub,
    index: u64,
}

impl WatchedStore {
    fn new() -> Self {
        let store =
            Store::open(Arc::new(Memory::new()), StoreOptions::default()).expect("memory works");
        let hub = Hub::new(Arc::new(store.reader()), Limits::default());
        Self { store, hub, index: 0 }
    }

    /// Applies one entry with these requests, and publishes it.
    fn apply(&mut self, requests: Vec<Request>) {
        self.index += 1;
        let command = |request| Command { header: None, request: Some(request) };
        let commands = requests.into_iter().map(command).collect();
        let batch = Batch { state_machine_version: 1, commands };
        let at = LogId { term: 1, index: self.index };
        let applied = self.store.apply(at, &batch, ResponseMode::Skip).expect("memory works");
        self.hub.publish(&applied.events);
    }

    /// Compacts the store, both logically and physically.
    fn compact(&mut self, revision: i64) {
        self.apply(vec![Request::Compaction(CompactionRequest { revision, physical: false })]);
        while self.store.compact_step(1).expect("memory works") != CompactProgress::Idle {}
    }

    fn client(&self) -> StreamClient {
        StreamClient::open(&self.hub)
    }
}

fn put(key: &'static str, value: &'static str) -> Request {
    let (key, value) = (Bytes::from_static(key.as_bytes()), Bytes::from_static(value.as_bytes()));
    Request::Put(PutRequest { key, value, ..PutRequest::default() })
}

fn delete(key: &'static str) -> Request {
    let key = Bytes::from_static(key.as_bytes());
    Request::DeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

fn with_previous(request: WatchCreateRequest) -> WatchCreateRequest {
    WatchCreateRequest { prev_kv: true, ..request }
}

fn events(responses: &[WatchResponse]) -> Vec<proto::mvccpb::Event> {
    responses.iter().flat_map(|response| response.events.clone()).collect()
}

#[test]
fn live_and_catching_up_watchers_receive_the_same_events() {
    let mut member = WatchedStore::new();
    let mut live = member.client();
    live.create(with_previous(all_from(0)));
    member.apply(vec![put("a", "1"), put("b", "1"), put("a", "2")]);
    member.apply(vec![delete("a"), delete("nothing"), put("c", "1")]);
    let mut late = member.client();
    late.create(with_previous(all_from(1)));
    let (live, late) = (events(&live.read_all()), events(&late.read_all()));
    assert_eq!(live.len(), 5);
    assert_eq!(live, late);
    let previous = |place: usize| live[place].prev_kv.as_ref().map(|kv| kv.value.to_vec());
    assert_eq!((previous(2), previous(3)), (Some(b"1".to_vec()), Some(b"2".to_vec())));
    assert_eq!((previous(0), previous(4)), (None, None));
}

#[test]
fn watch_from_the_compacted_revision_receives_a_delete_at_that_revision() {
    let mut member = WatchedStore::new();
    member.apply(vec![put("a", "1"), put("b", "1")]);
    member.apply(vec![delete("a"), put("b", "2")]);
    member.compact(4);
    let mut client = member.client();
    client.create(all_from(4));
    client.create(all_from(3));
    let responses = client.read_all();
    let received: Vec<_> =
        responses.iter().filter(|response| response.watch_id == 0).cloned().collect();
    assert_eq!(all_event_keys(&received), [(4, "a".into()), (5, "b".into())]);
    let canceled = responses.iter().find(|response| response.watch_id == 1 && response.canceled);
    assert_eq!(canceled.expect("3 is compacted").compact_revision, 4);
}

#[test]
fn watchers_catch_up_after_a_snapshot_install() {
    let mut behind = WatchedStore::new();
    behind.apply(vec![put("a", "1")]);
    let mut client = behind.client();
    client.create(key("a"));
    client.create(WatchCreateRequest { start_revision: 6, ..key("a") });
    client.read_all();
    let engine = Arc::new(Memory::new());
    let mut ahead = Store::open(engine.clone(), StoreOptions::default()).expect("memory works");
    for index in 1..=4 {
        let commands = vec![Command { header: None, request: Some(put("a", "again")) }];
        let batch = Batch { state_machine_version: 1, commands };
        ahead.apply(LogId { term: 1, index }, &batch, ResponseMode::Skip).expect("memory works");
    }
    drop(ahead);
    behind.store.install(engine).expect("memory works");
    behind.hub.snapshot_installed(behind.store.reader().revision());
    let responses = client.read_all();
    assert!(responses.iter().all(|response| response.watch_id == 0));
    let revisions: Vec<i64> = all_event_keys(&responses).into_iter().map(|(at, _)| at).collect();
    assert_eq!(revisions, [3, 4, 5]);
}
