//! Clients whose transactions read lists and append to them, several keys at a time.
//!
//! etcd has no append. A client therefore reads all keys of a transaction at once, and then writes
//! the longer lists on the condition that none of those keys has changed.
//!
//! Invariants: an element is appended once; a commit that was not accepted or was rejected counts
//! as aborted, and any other error leaves its outcome unknown.
//!
//! Must not know: which fault is injected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use checkers::list_append::{ListOutcome, ListStep, ListTransaction};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use proto::mvccpb::KeyValue;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;
use tokio::task::JoinHandle;
use tonic::Status;

use super::RECOVERY_DEADLINE;
use super::load::RoundLoad;
use super::outcome::ErrorOutcome;
use super::requests::{CallOptions, mod_revision_equals};
use crate::access::{ClientAccess, ClientChannel};
use crate::pause;

const CLIENTS: usize = 3;
/// How many lists are in use at a time: few, so that transactions conflict.
const LISTS: usize = 5;
/// A list of this length is replaced by a new key, so that reads stay small.
const ELEMENTS_MAX: usize = 24;
const STEPS_MAX: usize = 4;
/// The shortest pause between two transactions of a client.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How the clients isolate their transactions. All but `Strict` are wrong on purpose: they show
/// that the checker finds anomalies on a real server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListIsolation {
    /// Reads are linearizable, and a commit compares every key of the transaction.
    Strict,
    /// A commit compares only the keys that it writes, which allows write skew.
    Snapshot,
    /// A commit compares nothing, which loses updates.
    NoComparison,
    /// Reads are serializable, so a member that lags returns old lists.
    StaleReads,
}

/// The running list-append clients, which finish soon after [`RoundLoad::stop`].
pub(crate) struct ListClients {
    workload: Arc<ListWorkload>,
    tasks: Vec<JoinHandle<Vec<ListTransaction>>>,
}

/// The state that the clients share.
struct ListWorkload {
    load: Arc<RoundLoad>,
    isolation: ListIsolation,
    /// For each list, how often its key was replaced.
    generations: [AtomicU64; LISTS],
    last_element: AtomicU64,
    commits: AtomicU64,
}

/// A list and the revision of its last change; the default is an absent key.
#[derive(Debug, Clone, Default)]
struct StoredList {
    elements: Vec<u64>,
    mod_revision: i64,
}

type StoredLists = BTreeMap<String, StoredList>;

impl ListClients {
    pub(crate) fn start(
        load: &Arc<RoundLoad>,
        endpoints: &[ClientAccess],
        isolation: ListIsolation,
    ) -> Result<Self> {
        let workload = Arc::new(ListWorkload {
            load: Arc::clone(load),
            isolation,
            generations: Default::default(),
            last_element: AtomicU64::new(0),
            commits: AtomicU64::new(0),
        });
        let mut tasks = Vec::new();
        for (client, endpoint) in (0..CLIENTS.max(endpoints.len())).zip(endpoints.iter().cycle()) {
            let kv = KvClient::new(endpoint.connect_lazily()?);
            tasks.push(tokio::spawn(Arc::clone(&workload).run_client(client, kv)));
        }
        Ok(Self { workload, tasks })
    }

    /// Returns how many transactions with appends have committed.
    pub(crate) fn commits(&self) -> u64 {
        self.workload.commits.load(Ordering::Relaxed)
    }

    /// Waits for the clients of a stopped load, and returns their history. The history ends with a
    /// read of all lists from `endpoint`, which shows any acknowledged append that was lost.
    pub(crate) async fn finish(self, endpoint: &ClientAccess) -> Result<Vec<ListTransaction>> {
        let Self { workload, tasks } = self;
        let client = tasks.len();
        let mut history = Vec::new();
        for task in tasks {
            history.extend(task.await?);
        }
        let steps = history.iter().flat_map(|transaction| &transaction.steps);
        let keys: BTreeSet<String> = steps.map(|step| step.key().to_owned()).collect();
        let prefix = workload.load.prefix();
        // `0` is the character after `/`, so this range covers all keys under `lists/`.
        let all = RangeRequest {
            key: format!("{prefix}lists/").into(),
            range_end: format!("{prefix}lists0").into(),
            ..RangeRequest::default()
        };
        let mut kv = KvClient::new(endpoint.connect_lazily()?).max_decoding_message_size(1 << 30);
        let invoked_ns = workload.load.now_ns();
        let mut lists = pause::until("a read of all lists", RECOVERY_DEADLINE, async || {
            workload.read(&mut kv, vec![all.clone()]).await.map_err(|status| status.to_string())
        })
        .await?;
        let outcome = ListOutcome::Committed(workload.load.now_ns());
        let read = |key: String| {
            let list = lists.remove(&key).unwrap_or_default().elements;
            ListStep::Read { key, list }
        };
        let steps = keys.into_iter().map(read).collect();
        history.push(ListTransaction { client, invoked_ns, outcome, steps });
        Ok(history)
    }
}

impl ListWorkload {
    async fn run_client(
        self: Arc<Self>,
        client: usize,
        mut kv: KvClient<ClientChannel>,
    ) -> Vec<ListTransaction> {
        // Count the random streams down from 255, because the single-key clients use the streams
        // from 0 upwards.
        let mut random = self.load.random(usize::from(u8::MAX) - client);
        let mut history = Vec::new();
        while !self.load.is_stopped() {
            history.extend(self.transact(client, &mut kv, &mut random).await);
            pause::pause(PAUSE_MIN.max(self.load.pause() * 4)).await;
        }
        history
    }

    /// Runs one random transaction. Returns its read of all keys, and its commit if it appends.
    async fn transact(
        &self,
        client: usize,
        kv: &mut KvClient<ClientChannel>,
        random: &mut ChaCha8Rng,
    ) -> Vec<ListTransaction> {
        let generations = self.generations.each_ref().map(|it| it.load(Ordering::Relaxed));
        let key_of = |list| format!("{}lists/{list}-{}", self.load.prefix(), generations[list]);
        let plan: Vec<(usize, bool)> = (0..random.random_range(2..=STEPS_MAX))
            .map(|_| (random.random_range(0..LISTS), random.random_bool(0.5)))
            .collect();
        let keys: BTreeSet<String> = plan.iter().map(|(list, _)| key_of(*list)).collect();
        let range = |key: &String| RangeRequest { key: key.clone().into(), ..Default::default() };

        let invoked_ns = self.load.now_ns();
        let mut lists = match self.read(kv, keys.iter().map(range).collect()).await {
            Ok(lists) => lists,
            Err(status) => {
                self.load.record_error(&status, false);
                return Vec::new();
            }
        };
        let outcome = ListOutcome::Committed(self.load.now_ns());
        let read = |key: String| {
            let list = lists.entry(key.clone()).or_default().elements.clone();
            ListStep::Read { key, list }
        };
        let steps = keys.into_iter().map(read).collect();
        let mut history = vec![ListTransaction { client, invoked_ns, outcome, steps }];

        let (mut steps, mut written) = (Vec::new(), BTreeSet::new());
        for (list, appends) in plan {
            let key = key_of(list);
            let elements = &mut lists.entry(key.clone()).or_default().elements;
            if elements.len() >= ELEMENTS_MAX {
                self.generations[list].fetch_max(generations[list] + 1, Ordering::Relaxed);
            }
            if appends {
                let element = self.last_element.fetch_add(1, Ordering::Relaxed) + 1;
                elements.push(element);
                written.insert(key.clone());
                steps.push(ListStep::Append { key, element });
            } else {
                steps.push(ListStep::Read { key, list: elements.clone() });
            }
        }
        if !written.is_empty() {
            let invoked_ns = self.load.now_ns();
            let outcome = self.commit(kv, &lists, &written).await;
            history.push(ListTransaction { client, invoked_ns, outcome, steps });
        }
        history
    }

    /// Reads the ranges in one request.
    async fn read(
        &self,
        kv: &mut KvClient<ClientChannel>,
        ranges: Vec<RangeRequest>,
    ) -> Result<StoredLists, Status> {
        let serializable = self.isolation == ListIsolation::StaleReads;
        let read = |range| Some(Op::RequestRange(RangeRequest { serializable, ..range }));
        let success = ranges.into_iter().map(|range| RequestOp { request: read(range) }).collect();
        let response = kv
            .txn(CallOptions::PLAIN.request(TxnRequest { success, ..Default::default() }))
            .await?;
        let mut lists = StoredLists::new();
        for operation in response.into_inner().responses {
            if let Some(OpResponse::ResponseRange(range)) = operation.response {
                lists.extend(range.kvs.iter().map(parse_list));
            }
        }
        Ok(lists)
    }

    /// Stores the `written` lists if no list has changed since it was read.
    async fn commit(
        &self,
        kv: &mut KvClient<ClientChannel>,
        lists: &StoredLists,
        written: &BTreeSet<String>,
    ) -> ListOutcome {
        let mut request = TxnRequest::default();
        for (key, list) in lists {
            let is_compared = match self.isolation {
                ListIsolation::Strict | ListIsolation::StaleReads => true,
                ListIsolation::Snapshot => written.contains(key),
                ListIsolation::NoComparison => false,
            };
            request
                .compare
                .extend(is_compared.then(|| mod_revision_equals(key, list.mod_revision)));
            if written.contains(key) {
                let elements: Vec<String> = list.elements.iter().map(u64::to_string).collect();
                let (key, value) = (key.clone().into(), elements.join(",").into());
                let put = PutRequest { key, value, ..PutRequest::default() };
                request.success.push(RequestOp { request: Some(Op::RequestPut(put)) });
            }
        }
        match kv.txn(CallOptions::PLAIN.request(request)).await {
            Ok(response) if response.get_ref().succeeded => {
                self.commits.fetch_add(1, Ordering::Relaxed);
                ListOutcome::Committed(self.load.now_ns())
            }
            Ok(_) => ListOutcome::Aborted(self.load.now_ns()),
            Err(status) => {
                self.load.record_error(&status, true);
                match ErrorOutcome::of(&status) {
                    ErrorOutcome::Unknown => ListOutcome::Unknown,
                    _ => ListOutcome::Aborted(self.load.now_ns()),
                }
            }
        }
    }
}

/// Parses a stored list. A damaged element becomes 0, which no client appends.
fn parse_list(stored: &KeyValue) -> (String, StoredList) {
    let value = String::from_utf8_lossy(&stored.value);
    let elements = value.split(',').map(|element| element.parse().unwrap_or(0)).collect();
    let list = StoredList { elements, mod_revision: stored.mod_revision };
    (String::from_utf8_lossy(&stored.key).into_owned(), list)
}
