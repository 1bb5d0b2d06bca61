//! Checks random interleavings of all hub operations against the full list of events.
//!
//! Each watcher must receive exactly its matching events from its start revision on, in order and
//! in whole revisions, until it is canceled. A progress notification never covers an undelivered
//! event of a watcher whose cancellation the client has not read yet. Once the clients read again,
//! they all catch up and the hub's queues are empty.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::{self, Ledger, Op, StreamClient, TestHub, header};
use engram_watch::{Counters, Hub, Limits};
use proptest::prelude::*;
use prost::Message;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use proto::mvccpb::{Event, KeyValue};
use store::{EventKind, Revision};

const KEYS: [&str; 6] = ["a", "aa", "ab", "b", "ba", "c"];
const RANGES: [(&str, &str); 8] = [
    ("a", ""),
    ("b", ""),
    ("c", ""),
    ("a", "b"),
    ("aa", "ba"),
    ("b", "\0"),
    ("\0", "\0"),
    ("x", "y"),
];
const STREAMS: usize = 3;

#[derive(Clone, Debug)]
struct WatchSpec {
    /// The requested ID, which may be in use or have been used before. 0 lets the hub choose.
    id: i64,
    range: usize,
    start: Option<i64>,
    prev_kv: bool,
    filter: Option<i32>,
    fragment: bool,
}

#[derive(Clone, Debug)]
enum HubStep {
    /// Applies revisions, and publishes them to the hub now if the flag is set, else later.
    Commit(Vec<Vec<(usize, bool, u8)>>, bool),
    Install(Vec<(usize, bool, u8)>),
    Compact(i64),
    Create(usize, WatchSpec),
    /// Cancels a watcher for its client, right after a progress request if the flag is set.
    Cancel(usize, i64, bool),
    /// Cancels a watcher for the server, as after the loss of a permission.
    Revoke(usize, i64),
    Read(usize, usize),
    /// Reads without running scans, so that rounds stay open during the following steps.
    Poll(usize, usize),
    /// Makes one read of history for the open rounds, and reads some previous values.
    Scan,
    Progress(usize),
    Tick,
    Reopen(usize),
    /// Runs during the next history read: applies and publishes revisions, requests progress on the
    /// stream, and optionally compacts history to this many revisions back.
    DuringRead(Vec<Vec<(usize, bool, u8)>>, usize, Option<i64>),
}

fn revision() -> impl Strategy<Value = Vec<(usize, bool, u8)>> {
    prop::collection::vec((0..KEYS.len(), prop::bool::weighted(0.3), 0u8..120), 1..5)
}

fn watch_spec() -> impl Strategy<Value = WatchSpec> {
    let start = prop_oneof![Just(None), (-16i64..6).prop_map(Some)];
    let filter = prop_oneof![4 => Just(None), 1 => Just(Some(0)), 1 => Just(Some(1))];
    let id = prop_oneof![2 => Just(0), 1 => 1i64..4];
    (id, 0..RANGES.len(), start, any::<bool>(), filter, any::<bool>()).prop_map(
        |(id, range, start, prev_kv, filter, fragment)| WatchSpec {
            id,
            range,
            start,
            prev_kv,
            filter,
            fragment,
        },
    )
}

fn step() -> impl Strategy<Value = HubStep> {
    let commits = prop::collection::vec(revision(), 1..5);
    let meanwhile = prop::collection::vec(revision(), 0..4);
    prop_oneof![
        8 => (commits, prop::bool::weighted(0.8))
            .prop_map(|(all, publish_now)| HubStep::Commit(all, publish_now)),
        1 => revision().prop_map(HubStep::Install),
        1 => (0i64..6).prop_map(HubStep::Compact),
        5 => (0..STREAMS, watch_spec()).prop_map(|(stream, spec)| HubStep::Create(stream, spec)),
        2 => (0..STREAMS, 0i64..4, any::<bool>())
            .prop_map(|(stream, id, after_progress)| HubStep::Cancel(stream, id, after_progress)),
        1 => (0..STREAMS, 0i64..4).prop_map(|(stream, id)| HubStep::Revoke(stream, id)),
        4 => (0..STREAMS, 1usize..6).prop_map(|(stream, count)| HubStep::Read(stream, count)),
        8 => (0..STREAMS, 1usize..6).prop_map(|(stream, count)| HubStep::Poll(stream, count)),
        4 => Just(HubStep::Scan),
        2 => (0..STREAMS).prop_map(HubStep::Progress),
        1 => Just(HubStep::Tick),
        1 => (0..STREAMS).prop_map(HubStep::Reopen),
        4 => (meanwhile, 0..STREAMS, prop::option::weighted(0.2, 0i64..6))
            .prop_map(|(all, stream, back)| HubStep::DuringRead(all, stream, back)),
    ]
}

fn limits() -> impl Strategy<Value = Limits> {
    let queues = (1usize..6, 300usize..3000, 300usize..9000);
    (queues, 1usize..6, 1usize..600, 1usize..4, 1usize..1200).prop_map(
        |((queue_items_max, queue_bytes_max, hub), revisions, bytes, watchers, response)| Limits {
            hub_queue_bytes_max: hub,
            queue_items_max,
            queue_bytes_max,
            catch_up_revisions_max: revisions,
            catch_up_bytes_max: bytes,
            catch_up_watchers_max: watchers,
            response_bytes_max: response,
            fragment_bytes_max: 300,
            ..Limits::default()
        },
    )
}

/// The client's record of which events a watcher should receive next.
struct ExpectedEvents {
    spec: WatchSpec,
    start: i64,
    /// The first revision that has not been received yet.
    next: i64,
    pieces: Vec<Event>,
}

struct ModelStream {
    client: StreamClient,
    /// The create requests whose `created` response has not been read yet, in order, each with its
    /// effective start revision.
    pending_creates: Vec<(WatchSpec, i64)>,
    watchers: BTreeMap<i64, ExpectedEvents>,
    /// The canceled watchers whose cancellation has not been read yet.
    canceling: Vec<i64>,
}

impl ModelStream {
    fn new(world: &TestHub) -> Self {
        Self {
            client: world.client(),
            pending_creates: Vec::new(),
            watchers: BTreeMap::new(),
            canceling: Vec::new(),
        }
    }

    fn create(&mut self, world: &TestHub, spec: WatchSpec) {
        let start = match spec.start {
            None => 0,
            Some(distance) => (world.ledger.current() + distance).max(1),
        };
        let (key, end) = RANGES[spec.range];
        self.client.create(WatchCreateRequest {
            watch_id: spec.id,
            start_revision: start,
            prev_kv: spec.prev_kv,
            filters: spec.filter.into_iter().collect(),
            fragment: spec.fragment,
            progress_notify: true,
            ..support::range(key, end)
        });
        let published = world.hub.published().0;
        let next = if start == 0 { published + 1 } else { start };
        self.pending_creates.push((spec, next));
    }

    fn cancel(&mut self, hub: &Hub, id: i64, after_progress: bool) {
        if after_progress {
            self.client.progress();
        }
        let before = hub.counters().watchers;
        self.client.cancel(id);
        if hub.counters().watchers < before {
            self.canceling.push(id);
        }
    }

    fn revoke(&mut self, hub: &Hub, id: i64) {
        let before = hub.counters().watchers;
        self.client.output.cancel(id);
        if hub.counters().watchers < before {
            let is_known = self.watchers.contains_key(&id) && !self.canceling.contains(&id);
            assert!(is_known, "the server canceled a watcher that it has not announced");
            self.canceling.push(id);
        }
    }

    fn receive(&mut self, ledger: &Ledger, response: &WatchResponse) {
        let id = response.watch_id;
        if response.created && response.canceled {
            let (spec, _) = self.pending_creates.remove(0);
            assert_ne!(spec.id, 0, "only an ID that is in use is rejected");
        } else if response.created {
            let (spec, start) = self.pending_creates.remove(0);
            let pieces = Vec::new();
            let known =
                self.watchers.insert(id, ExpectedEvents { spec, start, next: start, pieces });
            assert!(known.is_none(), "id {id} is used twice");
        } else if response.compact_revision != 0 {
            let expected = self.watchers.remove(&id).expect("a known watcher");
            assert!(response.canceled && header(response) == 0);
            assert!(expected.next < response.compact_revision, "nothing it needs was compacted");
            assert!(response.compact_revision <= ledger.compacted());
        } else if response.canceled {
            self.watchers.remove(&id).expect("a known watcher");
            let place =
                self.canceling.iter().position(|own| *own == id).expect("cancel was requested");
            self.canceling.remove(place);
        } else if response.events.is_empty() {
            self.receive_progress(ledger, response);
        } else {
            self.watchers.get_mut(&id).expect("a known watcher").receive(ledger, response);
        }
    }

    fn receive_progress(&mut self, ledger: &Ledger, response: &WatchResponse) {
        let revision = header(response);
        let concerned = |id: &i64| response.watch_id == -1 || *id == response.watch_id;
        for (id, expected) in &mut self.watchers {
            if !concerned(id) {
                continue;
            }
            assert!(expected.start <= revision + 1, "progress below the start");
            assert!(expected.next <= revision + 1, "progress below an earlier response");
            assert!(expected.pieces.is_empty(), "progress within a revision");
            let missed = expected.wanted(ledger, revision);
            assert!(missed.is_empty(), "progress {revision} ahead of {missed:?}");
            expected.next = revision + 1;
        }
    }
}

impl ExpectedEvents {
    fn receive(&mut self, ledger: &Ledger, response: &WatchResponse) {
        self.pieces.extend(response.events.iter().cloned());
        assert!(self.spec.fragment || !response.fragment, "fragments were not requested");
        if response.fragment {
            return;
        }
        let received = std::mem::take(&mut self.pieces);
        let newest =
            received.last().and_then(|event| event.kv.as_ref()).expect("a kv").mod_revision;
        assert!((newest..=ledger.current()).contains(&header(response)));
        let wanted = self.wanted(ledger, newest);
        assert_eq!(received.len(), wanted.len(), "got {received:?} instead of {wanted:?}");
        for (received, (revision, wanted)) in received.iter().zip(wanted) {
            self.compare(ledger, received, revision, &wanted);
        }
        self.next = newest + 1;
    }

    fn compare(&self, ledger: &Ledger, received: &Event, revision: i64, wanted: &store::Event) {
        assert_eq!(received.kv.as_ref().expect("a kv").encode_to_vec(), wanted.kv);
        assert_eq!(received.r#type, i32::from(wanted.kind == EventKind::Delete));
        let previous: Option<KeyValue> = match self.spec.prev_kv && !wanted.created {
            true => ledger.value(&wanted.key, revision - 1),
            false => None,
        };
        if received.prev_kv.is_none() && revision - 1 < ledger.compacted() {
            return;
        }
        assert_eq!(received.prev_kv, previous);
    }

    /// Returns the events in `next..=to` that match this watcher, each with its revision.
    fn wanted(&self, ledger: &Ledger, to: i64) -> Vec<(i64, store::Event)> {
        let (key, end) = RANGES[self.spec.range];
        let wants = |event: &store::Event| {
            let in_range = match end {
                "" => event.key == key,
                "\0" => &event.key[..] >= key.as_bytes(),
                end => (key.as_bytes()..end.as_bytes()).contains(&&event.key[..]),
            };
            let kind = i32::from(event.kind == EventKind::Delete);
            in_range && self.spec.filter != Some(kind)
        };
        let all = ledger.all(self.next, to);
        let named = all.iter().flat_map(|revision| {
            revision.events.iter().map(move |event| (revision.revision.0, event.clone()))
        });
        named.filter(|(_, event)| wants(event)).collect()
    }
}

struct HubRun {
    world: TestHub,
    streams: Vec<ModelStream>,
    queue_bytes_bound: usize,
}

impl HubRun {
    fn new(limits: Limits) -> Self {
        // Beyond the limit, a queue may hold one batch that is alone too large.
        let queue_bytes_bound = STREAMS * (limits.queue_bytes_max + 64 * 1024);
        let world = TestHub::new(limits);
        let streams = (0..STREAMS).map(|_| ModelStream::new(&world)).collect();
        Self { world, streams, queue_bytes_bound }
    }

    fn step(&mut self, step: HubStep) {
        match step {
            HubStep::Commit(revisions, publish_now) => {
                commit(&self.world.ledger, &revisions);
                if publish_now {
                    publish_pending(&self.world.ledger, &self.world.hub);
                }
            }
            HubStep::Install(ops) => {
                self.world.ledger.commit(&unique(&ops));
                self.world.hub.snapshot_installed(Revision(self.world.ledger.current()));
            }
            HubStep::Compact(back) => {
                self.world.ledger.compact(self.world.hub.published().0 - back);
            }
            HubStep::Create(stream, spec) => self.streams[stream].create(&self.world, spec),
            HubStep::Cancel(stream, id, after_progress) => {
                self.streams[stream].cancel(&self.world.hub, id, after_progress);
            }
            HubStep::Revoke(stream, id) => self.streams[stream].revoke(&self.world.hub, id),
            HubStep::Read(stream, count) => (0..count).for_each(|_| {
                self.read(stream);
            }),
            HubStep::Poll(stream, count) => {
                let stream = &mut self.streams[stream];
                for _ in 0..count {
                    let Some(response) = stream.client.poll() else { break };
                    stream.receive(&self.world.ledger, &response);
                }
            }
            HubStep::Scan => {
                self.world.hub.scan_step();
                self.world.hub.previous_values_step();
            }
            HubStep::Progress(stream) => self.streams[stream].client.progress(),
            HubStep::Tick => self.world.hub.tick_progress(),
            HubStep::Reopen(stream) => self.streams[stream] = ModelStream::new(&self.world),
            HubStep::DuringRead(revisions, stream, back) => {
                let (ledger, hub) = (Arc::clone(&self.world.ledger), self.world.hub.clone());
                let control = self.streams[stream].client.control.clone();
                self.world.ledger.during_read(Box::new(move || {
                    commit(&ledger, &revisions);
                    publish_pending(&ledger, &hub);
                    support::poll_until_blocked(control.progress()).expect("a permit is free");
                    if let Some(back) = back {
                        ledger.compact(hub.published().0 - back);
                    }
                }));
            }
        }
        let pending = self.world.hub.counters().pending_bytes as usize;
        assert!(pending <= self.queue_bytes_bound, "{pending} bytes are queued");
    }

    fn read(&mut self, stream: usize) -> bool {
        let stream = &mut self.streams[stream];
        let Some(response) = stream.client.read() else { return false };
        stream.receive(&self.world.ledger, &response);
        true
    }

    /// Lets all clients read until they are idle, then asserts that every expected event was
    /// received.
    fn finish(mut self) {
        publish_pending(&self.world.ledger, &self.world.hub);
        // Any read, even an empty one, can run a hook that commits revisions for other streams, so
        // repeat until nothing changes.
        let mut before = 0;
        while before < self.world.ledger.current() {
            before = self.world.ledger.current();
            (0..STREAMS).for_each(|place| while self.read(place) {});
        }
        let published = self.world.hub.published().0;
        assert_eq!(published, self.world.ledger.current());
        for place in 0..STREAMS {
            let stream = &mut self.streams[place];
            assert!(stream.pending_creates.is_empty() && stream.canceling.is_empty());
            for expected in stream.watchers.values() {
                let missed = expected.wanted(&self.world.ledger, published);
                assert!(missed.is_empty(), "never received {missed:?}");
            }
            stream.client.progress();
            let due = !stream.watchers.is_empty()
                && stream.watchers.values().all(|expected| expected.start <= published);
            assert!(!due || stream.client.read().is_some(), "all are live but no progress came");
        }
        let counters = self.world.hub.counters();
        assert_eq!((counters.slow_watchers, counters.pending_events), (0, 0));
        self.streams.clear();
        let Counters { events_total, overflows_total, jumps_total, .. } = counters;
        let idle = Counters { events_total, overflows_total, jumps_total, ..Counters::default() };
        assert_eq!(self.world.hub.counters(), idle);
    }
}

fn commit(ledger: &Ledger, revisions: &[Vec<(usize, bool, u8)>]) {
    for ops in revisions {
        ledger.commit(&unique(ops));
    }
}

/// Publishes all revisions that have not been published yet.
fn publish_pending(ledger: &Ledger, hub: &Hub) {
    hub.publish(&ledger.all(hub.published().0 + 1, ledger.current()));
}

fn unique(ops: &[(usize, bool, u8)]) -> Vec<Op> {
    let by_key: BTreeMap<usize, (bool, u8)> =
        ops.iter().map(|(key, deletes, size)| (*key, (*deletes, *size))).collect();
    let op = |(key, (deletes, size)): (usize, (bool, u8))| match deletes {
        true => Op::Delete(KEYS[key]),
        false => Op::Put(KEYS[key], vec![size; usize::from(size)]),
    };
    by_key.into_iter().map(op).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    #[test]
    fn every_watcher_receives_exactly_its_matching_events(
        limits in limits(),
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut run = HubRun::new(limits);
        steps.into_iter().for_each(|step| run.step(step));
        run.finish();
    }
}
