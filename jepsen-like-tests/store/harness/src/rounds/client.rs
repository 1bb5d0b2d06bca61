//! The load generator: clients that read, write, compare-and-swap and delete a few keys, and record
//! the responses.
//!
//! Invariants: a client has one operation in flight at a time; each value is written only once; any
//! error on a request that was sent leaves a write's outcome unknown.
//!
//! Must not know: which fault is active.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, TxnRequest,
};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;
use tokio::task::JoinHandle;
use tonic::{Request, Status};

use crate::access::{ClientAccess, ClientChannel};
use checkers::history::{ClientAction, Operation, ReadValue, SwapOutcome};

/// How long a client waits for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of keys per round, small enough that clients contend for them.
const KEYS: u64 = 12;

/// The state shared by the load clients of a round.
pub(crate) struct RoundLoad {
    seed: u64,
    round: u64,
    /// The prefix of all keys of this load.
    prefix: String,
    started: Instant,
    /// How long a client waits between two operations.
    between: Duration,
    stopped: AtomicBool,
    acknowledged: AtomicU64,
    /// A counter that each fault increments. Operations record the epoch in which they were sent.
    epoch: AtomicU64,
    acknowledged_of_epoch: Mutex<(u64, u64)>,
    errors: Mutex<Vec<RequestError>>,
}

/// A request that ended with an error.
#[derive(Debug)]
pub(crate) struct RequestError {
    pub(crate) at_ns: u64,
    /// Whether the request was a write that may have taken effect.
    pub(crate) is_outcome_unknown: bool,
    pub(crate) message: String,
}

impl RoundLoad {
    pub(crate) fn new(seed: u64, round: u64) -> Self {
        Self::with_prefix("", seed, round, Instant::now())
    }

    /// Creates a load whose keys all start with `prefix` and whose timestamps count from `started`.
    pub(crate) fn with_prefix(prefix: &str, seed: u64, round: u64, started: Instant) -> Self {
        Self {
            seed,
            round,
            prefix: format!("{prefix}r{round}/"),
            started,
            between: Duration::ZERO,
            stopped: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            acknowledged_of_epoch: Mutex::new((0, 0)),
            errors: Mutex::default(),
        }
    }

    /// Returns this load with clients that pause for `between` after each operation.
    pub(crate) fn with_pauses(self, between: Duration) -> Self {
        Self { between, ..self }
    }

    /// Returns how long a client waits between two operations.
    pub(crate) fn pause(&self) -> Duration {
        self.between
    }

    /// Returns the seeded random number generator of one client.
    pub(crate) fn random(&self, stream: usize) -> ChaCha8Rng {
        ChaCha8Rng::seed_from_u64(self.seed ^ (self.round << 16) ^ ((stream as u64) << 48))
    }

    /// Records the error of a request that has just ended.
    pub(crate) fn record_error(&self, status: &Status, is_write: bool) {
        let error = RequestError {
            at_ns: self.now_ns(),
            is_outcome_unknown: is_write && !was_refused(status),
            message: format!("{:?}: {}", status.code(), status.message()),
        };
        self.errors.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(error);
    }

    /// Removes and returns the recorded errors.
    pub(crate) fn take_errors(&self) -> Vec<RequestError> {
        std::mem::take(&mut self.errors.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Returns the prefix of this load's keys.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the number of writes acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Starts a new epoch and returns its number. Writes sent afterwards are counted for that
    /// epoch.
    pub(crate) fn next_epoch(&self) -> u64 {
        let epoch = self.epoch.fetch_add(1, Ordering::AcqRel) + 1;
        *self.of_epoch() = (epoch, 0);
        epoch
    }

    /// Returns the number of acknowledged writes that were sent in `epoch`.
    pub(crate) fn acknowledged_in(&self, epoch: u64) -> u64 {
        let (current, count) = *self.of_epoch();
        if current == epoch { count } else { 0 }
    }

    fn acknowledge(&self, sent_in: u64) {
        self.acknowledged.fetch_add(1, Ordering::AcqRel);
        let mut of_epoch = self.of_epoch();
        if of_epoch.0 == sent_in {
            of_epoch.1 += 1;
        }
    }

    fn of_epoch(&self) -> std::sync::MutexGuard<'_, (u64, u64)> {
        self.acknowledged_of_epoch.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns the nanoseconds elapsed since the load's start time.
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Starts the clients. Each task returns its recorded operations soon after [`RoundLoad::stop`].
pub(crate) fn start(
    load: &Arc<RoundLoad>,
    endpoints: &[ClientAccess],
    clients: usize,
) -> Result<Vec<JoinHandle<Vec<Operation>>>> {
    (0..clients)
        .map(|number| {
            let kv = KvClient::new(endpoints[number % endpoints.len()].connect_lazily()?);
            Ok(tokio::spawn(RoundClient::new(Arc::clone(load), number).work(kv)))
        })
        .collect()
}

/// Returns random ASCII text, which a server cannot compress much.
pub(crate) fn random_text(random: &mut ChaCha8Rng, bytes: usize) -> bytes::Bytes {
    random.sample_iter(rand::distr::Alphanumeric).take(bytes).collect()
}

struct RoundClient {
    load: Arc<RoundLoad>,
    number: usize,
    random: ChaCha8Rng,
    written: u64,
    operations: Vec<Operation>,
}

/// The revision of a response and the action that it confirms.
pub(crate) type RoundResponse = (i64, ClientAction);

impl RoundClient {
    fn new(load: Arc<RoundLoad>, number: usize) -> Self {
        let random = load.random(number);
        Self { load, number, random, written: 0, operations: Vec::new() }
    }

    async fn work(mut self, mut kv: KvClient<ClientChannel>) -> Vec<Operation> {
        while !self.load.is_stopped() {
            let between = self.load.between;
            if !self.run_operation(&mut kv).await {
                // A member that is down refuses connections immediately, so pause to avoid a busy
                // loop.
                crate::pause::pause(between.max(Duration::from_millis(5))).await;
            } else if !between.is_zero() {
                crate::pause::pause(between).await;
            }
        }
        self.operations
    }

    /// Runs one random operation. Returns false if the request failed.
    async fn run_operation(&mut self, kv: &mut KvClient<ClientChannel>) -> bool {
        let key = self.key();
        let (sent_in, invoked_ns) = (self.load.epoch.load(Ordering::Acquire), self.load.now_ns());
        let kind = self.random.random_range(0..10);
        let (unknown, reply) = match kind {
            0..3 => (None, read(kv, &key).await),
            3..7 => {
                let value = self.value();
                let unknown = ClientAction::Write { value: value.clone() };
                (Some(unknown), write(kv, &key, value).await)
            }
            7 => return self.pair(kv, key).await,
            8 => return self.swap(kv, key).await,
            _ => (Some(ClientAction::Delete { existed: None }), delete(kv, &key).await),
        };
        self.record(key, invoked_ns, sent_in, unknown, reply)
    }

    fn key(&mut self) -> String {
        format!("{}k{}", self.load.prefix, self.random.random_range(0..KEYS))
    }

    /// Writes two keys in one transaction, and records two operations with the same revision.
    async fn pair(&mut self, kv: &mut KvClient<ClientChannel>, key: String) -> bool {
        let (sent_in, invoked_ns) = (self.load.epoch.load(Ordering::Acquire), self.load.now_ns());
        let mut other = self.key();
        while other == key {
            other = self.key();
        }
        let pair = [(key, self.value()), (other, self.value())];
        let reply = write_pair(kv, &pair).await;
        for (key, value) in pair {
            let write = ClientAction::Write { value };
            let reply = reply.clone().map(|revision| (revision, write.clone()));
            self.record(key, invoked_ns, sent_in, Some(write), reply);
        }
        reply.is_ok()
    }

    /// Reads a key and then compare-and-swaps the value that was read, and records both operations.
    async fn swap(&mut self, kv: &mut KvClient<ClientChannel>, key: String) -> bool {
        let invoked_ns = self.load.now_ns();
        let reply = read(kv, &key).await;
        let Ok((revision, ClientAction::Read { found })) = reply else {
            return self.record(key, invoked_ns, u64::MAX, None, reply);
        };
        let action = ClientAction::Read { found: found.clone() };
        self.record(key.clone(), invoked_ns, u64::MAX, None, Ok((revision, action)));
        let (sent_in, invoked_ns) = (self.load.epoch.load(Ordering::Acquire), self.load.now_ns());
        let value = self.value();
        let expected = found.as_ref().map(|found| found.value.clone());
        let unknown = ClientAction::Swap { expected, value: value.clone(), outcome: None };
        let reply = swap(kv, &key, found, value).await;
        self.record(key, invoked_ns, sent_in, Some(unknown), reply)
    }

    fn value(&mut self) -> String {
        self.written += 1;
        format!("r{}c{}n{}", self.load.round, self.number, self.written)
    }

    fn record(
        &mut self,
        key: String,
        invoked_ns: u64,
        sent_in: u64,
        unknown: Option<ClientAction>,
        reply: Result<RoundResponse, Status>,
    ) -> bool {
        let client = self.number;
        if let Err(status) = &reply {
            self.load.record_error(status, unknown.is_some());
        }
        match (reply, unknown) {
            (Ok((revision, action)), _) => {
                if action.writes() {
                    self.load.acknowledge(sent_in);
                }
                let returned_ns = Some(self.load.now_ns());
                self.operations.push(Operation {
                    client,
                    key,
                    invoked_ns,
                    returned_ns,
                    revision,
                    action,
                });
                true
            }
            // The connection was refused, so nothing was sent.
            (Err(status), Some(_)) if was_refused(&status) => false,
            (Err(_), Some(action)) => {
                let (returned_ns, revision) = (None, 0);
                self.operations.push(Operation {
                    client,
                    key,
                    invoked_ns,
                    returned_ns,
                    revision,
                    action,
                });
                false
            }
            // A failed read gives no information, so it is not recorded.
            (Err(_), None) => false,
        }
    }
}

/// Returns whether the connection was refused, which means that the request was never sent.
fn was_refused(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        let refused = error
            .downcast_ref::<std::io::Error>()
            .is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
        if refused {
            return true;
        }
        cause = error.source();
    }
    false
}

pub(super) fn with_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(RESPONSE_TIMEOUT);
    request
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn found(range: &RangeResponse) -> Option<ReadValue> {
    range.kvs.first().map(|kv| ReadValue {
        value: String::from_utf8_lossy(&kv.value).into_owned(),
        mod_revision: kv.mod_revision,
    })
}

pub(crate) async fn read(
    kv: &mut KvClient<ClientChannel>,
    key: &str,
) -> Result<RoundResponse, Status> {
    let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    let response = kv.range(with_timeout(request)).await?.into_inner();
    Ok((revision(response.header.as_ref()), ClientAction::Read { found: found(&response) }))
}

pub(crate) async fn write(
    kv: &mut KvClient<ClientChannel>,
    key: &str,
    value: String,
) -> Result<RoundResponse, Status> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: value.clone().into(),
        ..PutRequest::default()
    };
    let response = kv.put(with_timeout(request)).await?.into_inner();
    Ok((revision(response.header.as_ref()), ClientAction::Write { value }))
}

pub(crate) async fn delete(
    kv: &mut KvClient<ClientChannel>,
    key: &str,
) -> Result<RoundResponse, Status> {
    let request =
        DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
    let response = kv.delete_range(with_timeout(request)).await?.into_inner();
    let existed = Some(response.deleted == 1);
    Ok((revision(response.header.as_ref()), ClientAction::Delete { existed }))
}

/// Puts two keys in one transaction and returns its revision.
async fn write_pair(
    kv: &mut KvClient<ClientChannel>,
    pair: &[(String, String); 2],
) -> Result<i64, Status> {
    let put = |(key, value): &(String, String)| {
        let (key, value) = (key.clone().into(), value.clone().into());
        Op::RequestPut(PutRequest { key, value, ..PutRequest::default() })
    };
    let success = pair.iter().map(|one| RequestOp { request: Some(put(one)) }).collect();
    let response =
        kv.txn(with_timeout(TxnRequest { success, ..TxnRequest::default() })).await?.into_inner();
    Ok(revision(response.header.as_ref()))
}

/// Performs a Kubernetes-style update: puts the value if the key's mod revision is unchanged, and
/// reads the key otherwise.
async fn swap(
    kv: &mut KvClient<ClientChannel>,
    key: &str,
    seen: Option<ReadValue>,
    value: String,
) -> Result<RoundResponse, Status> {
    let mod_revision = seen.as_ref().map_or(0, |found| found.mod_revision);
    let key = bytes::Bytes::copy_from_slice(key.as_bytes());
    let put = PutRequest { key: key.clone(), value: value.clone().into(), ..PutRequest::default() };
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let request = TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key,
            target_union: Some(TargetUnion::ModRevision(mod_revision)),
            ..Compare::default()
        }],
        success: vec![RequestOp { request: Some(Op::RequestPut(put)) }],
        failure: vec![RequestOp { request: Some(Op::RequestRange(range)) }],
    };
    let response = kv.txn(with_timeout(request)).await?.into_inner();
    let outcome = if response.succeeded {
        SwapOutcome::Done
    } else {
        match response.responses.first().and_then(|operation| operation.response.as_ref()) {
            Some(OpResponse::ResponseRange(range)) => SwapOutcome::Mismatch(found(range)),
            other => {
                return Err(Status::internal(format!("expected a range response, got {other:?}")));
            }
        }
    };
    let expected = seen.map(|found| found.value);
    let revision = revision(response.header.as_ref());
    Ok((revision, ClientAction::Swap { expected, value, outcome: Some(outcome) }))
}
