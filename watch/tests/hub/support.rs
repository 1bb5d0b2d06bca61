//! Test support: an in-memory history, and clients that read without an async runtime.
//!
//! Invariant: `Ledger` keeps every revision, so that tests can compare against it. A compaction
//! only makes it reject the hub's reads.
#![allow(missing_docs, unreachable_pub)]

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use engram_watch::{History, Hub, Limits, WatchControl, WatchOutput};
use prost::Message;
use proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use proto::mvccpb::KeyValue;
use store::{
    Event, EventKind, EventLimits, LeaseId, ReadError, Revision, RevisionEvents, StorageError,
};

#[derive(Clone, Debug)]
pub enum Op {
    Put(&'static str, Vec<u8>),
    Delete(&'static str),
}

#[derive(Default)]
struct LedgerState {
    revisions: Vec<RevisionEvents>,
    values: BTreeMap<Bytes, Vec<(i64, Option<KeyValue>)>>,
    compacted: i64,
    reads: usize,
}

/// An in-memory history. Revision 1 is empty, as in a new store.
#[derive(Default)]
pub struct Ledger {
    state: Mutex<LedgerState>,
    during_read: Mutex<Vec<DuringRead>>,
    /// Reads of events that start at this revision fail.
    pub broken_at: AtomicI64,
    /// The number of values that have been read.
    pub value_reads: AtomicUsize,
}

/// A hook that runs during a history read.
pub type DuringRead = Box<dyn FnOnce() + Send>;

impl Ledger {
    /// Applies the operations as one revision. Deletes of missing keys change nothing.
    pub fn commit(&self, ops: &[Op]) -> Option<RevisionEvents> {
        let mut state = self.state.lock().expect("the lock is not poisoned");
        let revision = state.revisions.len() as i64 + 2;
        let events: Vec<Event> = ops.iter().filter_map(|op| state.apply(op, revision)).collect();
        if events.is_empty() {
            return None;
        }
        let events = RevisionEvents { revision: Revision(revision), events: events.into() };
        state.revisions.push(events.clone());
        Some(events)
    }

    pub fn compact(&self, revision: i64) {
        let mut state = self.state.lock().expect("the lock is not poisoned");
        state.compacted = state.compacted.max(revision);
    }

    pub fn current(&self) -> i64 {
        self.state.lock().expect("the lock is not poisoned").revisions.len() as i64 + 1
    }

    pub fn compacted(&self) -> i64 {
        self.state.lock().expect("the lock is not poisoned").compacted
    }

    /// Registers a hook to run during the next read of events.
    pub fn during_read(&self, hook: DuringRead) {
        self.during_read.lock().expect("the lock is not poisoned").push(hook);
    }

    /// Returns the number of event reads so far.
    pub fn reads(&self) -> usize {
        self.state.lock().expect("the lock is not poisoned").reads
    }

    /// Returns all events of `from..=to`, ignoring compaction.
    pub fn all(&self, from: i64, to: i64) -> Vec<RevisionEvents> {
        let state = self.state.lock().expect("the lock is not poisoned");
        let wanted = |events: &&RevisionEvents| (from..=to).contains(&events.revision.0);
        state.revisions.iter().filter(wanted).cloned().collect()
    }

    /// Returns the value of a key at a revision, ignoring compaction.
    pub fn value(&self, key: &[u8], revision: i64) -> Option<KeyValue> {
        let state = self.state.lock().expect("the lock is not poisoned");
        let history = state.values.get(key)?;
        let (_, value) = history.iter().rev().find(|(at, _)| *at <= revision)?;
        value.clone()
    }
}

impl LedgerState {
    fn apply(&mut self, op: &Op, revision: i64) -> Option<Event> {
        let key = match op {
            Op::Put(key, _) | Op::Delete(key) => Bytes::from_static(key.as_bytes()),
        };
        let history = self.values.entry(key.clone()).or_default();
        let before = history.last().and_then(|(_, value)| value.clone());
        let (kind, value, stored) = match op {
            Op::Put(_, value) => {
                let create_revision = before.as_ref().map_or(revision, |kv| kv.create_revision);
                let version = before.as_ref().map_or(1, |kv| kv.version + 1);
                let kv = KeyValue {
                    key: key.clone(),
                    value: value.clone().into(),
                    create_revision,
                    mod_revision: revision,
                    version,
                    lease: 0,
                };
                (EventKind::Put, kv.clone(), Some(kv))
            }
            Op::Delete(_) => {
                before.as_ref()?;
                let key = key.clone();
                (
                    EventKind::Delete,
                    KeyValue { key, mod_revision: revision, ..KeyValue::default() },
                    None,
                )
            }
        };
        history.push((revision, stored));
        let created = kind == EventKind::Put && before.is_none();
        Some(Event { kind, key, kv: value.encode_to_vec().into(), created, lease: LeaseId(0) })
    }
}

impl History for Ledger {
    fn revision(&self) -> Revision {
        Revision(self.current())
    }

    fn compacted_revision(&self) -> Revision {
        Revision(self.compacted())
    }

    fn events(
        &self,
        from: Revision,
        to: Revision,
        limits: EventLimits,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        self.state.lock().expect("the lock is not poisoned").reads += 1;
        let compact_revision = self.compacted_revision();
        if from < compact_revision {
            return Err(ReadError::Compacted { compact_revision });
        }
        let hook = std::mem::take(&mut *self.during_read.lock().expect("the lock is not poisoned"));
        hook.into_iter().for_each(|happens| happens());
        if self.broken_at.load(Ordering::SeqCst) == from.0 {
            return Err(StorageError::Injected("a read of history").into());
        }
        let (mut found, mut bytes) = (Vec::new(), 0);
        for events in self.all(from.0, to.0) {
            if found.len() == limits.revisions_max || bytes >= limits.bytes_max {
                break;
            }
            bytes += events.events.iter().map(|event| event.kv.len()).sum::<usize>();
            found.push(events);
        }
        Ok(found)
    }

    fn value_at(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, ReadError> {
        self.value_reads.fetch_add(1, Ordering::SeqCst);
        let compact_revision = self.compacted_revision();
        if revision < compact_revision {
            return Err(ReadError::Compacted { compact_revision });
        }
        Ok(self.value(key, revision.0).map(|kv| kv.encode_to_vec().into()))
    }
}

/// A hub with its in-memory history.
pub struct TestHub {
    pub ledger: Arc<Ledger>,
    pub hub: Hub,
}

impl TestHub {
    pub fn new(limits: Limits) -> Self {
        let ledger = Arc::new(Ledger::default());
        Self { hub: Hub::new(Arc::clone(&ledger) as Arc<dyn History>, limits), ledger }
    }

    /// Applies and publishes one revision, and returns its number.
    pub fn commit(&self, ops: &[Op]) -> i64 {
        let events = self.ledger.commit(ops).expect("the operations change something");
        self.hub.publish(std::slice::from_ref(&events));
        events.revision.0
    }

    pub fn put(&self, key: &'static str, value: &str) -> i64 {
        self.commit(&[Op::Put(key, value.as_bytes().to_vec())])
    }

    pub fn delete(&self, key: &'static str) -> i64 {
        self.commit(&[Op::Delete(key)])
    }

    pub fn client(&self) -> StreamClient {
        StreamClient::open(&self.hub)
    }
}

impl Default for TestHub {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

/// The client side of one watch stream.
pub struct StreamClient {
    pub control: WatchControl,
    pub output: WatchOutput,
    hub: Hub,
}

impl StreamClient {
    pub fn open(hub: &Hub) -> Self {
        let (control, output) = hub.open_stream();
        Self { control, output, hub: hub.clone() }
    }

    pub fn create(&self, request: WatchCreateRequest) {
        poll_until_blocked(self.control.create(request)).expect("a response permit is free");
    }

    pub fn cancel(&self, id: i64) {
        poll_until_blocked(self.control.cancel(id)).expect("a response permit is free");
    }

    pub fn progress(&self) {
        poll_until_blocked(self.control.progress()).expect("a response permit is free");
    }

    /// Returns the next response, and runs the hub's steps for as long as that takes.
    pub fn read(&mut self) -> Option<WatchResponse> {
        loop {
            let response = self.poll();
            if response.is_some() || !(self.hub.scan_step() || self.hub.previous_values_step()) {
                return response;
            }
        }
    }

    /// Returns the next response if it needs no further read of history.
    pub fn poll(&mut self) -> Option<WatchResponse> {
        let spliced = poll_until_blocked(self.output.next())??;
        let bytes = spliced.encode_to_vec();
        assert_eq!(bytes.len(), spliced.encoded_len());
        Some(WatchResponse::decode(&bytes[..]).expect("a response is a plain WatchResponse"))
    }

    pub fn read_all(&mut self) -> Vec<WatchResponse> {
        std::iter::from_fn(|| self.read()).collect()
    }
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Polls a future for as long as it wakes itself. Returns `None` if it is blocked on another task.
pub fn poll_until_blocked<T>(future: impl Future<Output = T>) -> Option<T> {
    let flag = Arc::new(Flag(AtomicBool::new(true)));
    let waker = Waker::from(Arc::clone(&flag));
    let mut future = pin!(future);
    while flag.0.swap(false, Ordering::SeqCst) {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
    }
    None
}

/// Returns a request that watches one key from the current revision.
pub fn key(key: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { key: Bytes::from_static(key.as_bytes()), ..WatchCreateRequest::default() }
}

/// Returns a request that watches `[start, end)` from the current revision.
pub fn range(start: &'static str, end: &'static str) -> WatchCreateRequest {
    WatchCreateRequest { range_end: Bytes::from_static(end.as_bytes()), ..key(start) }
}

/// Returns a request that watches all keys from `start_revision`.
pub fn all_from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..range("\0", "\0") }
}

/// Returns the revision in the response header.
pub fn header(response: &WatchResponse) -> i64 {
    response.header.as_ref().expect("every response has a header").revision
}

/// Returns the mod revision and key of each event in a response.
pub fn event_keys(response: &WatchResponse) -> Vec<(i64, String)> {
    let kvs = response.events.iter().map(|event| event.kv.as_ref().expect("events have a kv"));
    kvs.map(|kv| (kv.mod_revision, String::from_utf8_lossy(&kv.key).into_owned())).collect()
}

/// Returns the mod revision and key of each event in all responses.
pub fn all_event_keys(responses: &[WatchResponse]) -> Vec<(i64, String)> {
    responses.iter().flat_map(event_keys).collect()
}
