//! Clients that read, write, compare-and-swap and delete single keys, and record the responses.
//!
//! A few *steady* clients contend for a few keys, each on its own member. The *crowd* has hundreds
//! of clients on many keys, so the history of each key stays easy to check. They pause for long,
//! but all send at once in a burst, and pile up behind a fault. Only the crowd writes large values,
//! sends invalid writes, cancels requests, and sends transactions that only compare.
//!
//! Invariants: a client has one operation in flight at a time; each value is sent only once.
//!
//! Must not know: which fault is active.

use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use checkers::comparison::Comparison;
use checkers::effects::FailedWrite;
use checkers::history::{ClientAction, Operation, ReadValue};
use proto::etcdserverpb::PutRequest;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;
use tonic::Status;

use super::load::RoundLoad;
use super::outcome::ErrorOutcome;
use super::requests::{CallOptions, KeyCaller, RoundResponse, put, recorded_value};
use crate::access::ClientAccess;
use crate::pause::pause;

/// The number of keys of the steady clients.
const KEYS: usize = 12;
/// The numbers of the crowd's clients. They differ from those of all other clients.
const CROWD: Range<usize> = 1000..1300;
const CROWD_KEYS: usize = 150;
/// The pause of a client of the crowd. The crowd sends about 400 requests a second.
const CROWD_PAUSE_MS: Range<u64> = 0..1500;
/// The deadline of most requests of the crowd, which outlasts the server's own timeout of 7 s.
const CROWD_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadlines of the requests that the crowd cancels early, and their share.
const CANCEL_AFTER_MS: Range<u64> = 1..500;
const CANCEL_ONE_IN: u32 = 20;
/// The sizes of the crowd's large values, and their share.
const LARGE_BYTES: Range<usize> = 32 << 10..768 << 10;
const LARGE_ONE_IN: u32 = 200;
/// The share in a large burst, whose values fill several batches of a server's queue.
const LARGE_ONE_IN_BURST: u32 = 6;
/// How long the crowd waits for its last responses after the load has stopped.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A third of the padding repeats, so that a server stores and sends it compressed.
static PADDING: LazyLock<Bytes> = LazyLock::new(|| {
    let text = random_text(&mut ChaCha8Rng::seed_from_u64(0), LARGE_BYTES.end);
    text.as_chunks::<200>()
        .0
        .iter()
        .flat_map(|part| [part.as_slice(), &part[..100]].concat())
        .collect()
});

/// The requests of some clients, with their results.
#[derive(Debug, Default)]
pub(crate) struct KeyHistory {
    pub(crate) operations: Vec<Operation>,
    /// The writes that were not accepted or were rejected.
    pub(crate) failed: Vec<FailedWrite>,
    /// The number of rejected writes in `failed`.
    pub(crate) rejected: usize,
    pub(crate) comparisons: Vec<Comparison>,
    /// The number of acknowledged writes of large values.
    pub(crate) large_writes: usize,
}

/// The running clients, which finish soon after [`RoundLoad::stop`].
pub(crate) struct KeyClients(Vec<JoinHandle<KeyHistory>>);

impl KeyClients {
    /// Starts `count` steady clients.
    pub(crate) fn start(
        load: &Arc<RoundLoad>,
        endpoints: &[ClientAccess],
        count: usize,
    ) -> Result<Self> {
        let mut tasks = Vec::new();
        for (number, endpoint) in (0..count).zip(endpoints.iter().cycle()) {
            let members = vec![KeyCaller::new(endpoint.connect_lazily()?)];
            tasks.push(tokio::spawn(RoundClient::new(load, number, members).work()));
        }
        Ok(Self(tasks))
    }

    /// Starts the crowd, whose clients share one connection to each member.
    pub(crate) fn add_crowd(
        &mut self,
        load: &Arc<RoundLoad>,
        endpoints: &[ClientAccess],
    ) -> Result<()> {
        let members = endpoints.iter().map(|it| it.connect_lazily().map(KeyCaller::new));
        let members = members.collect::<Result<Vec<_>>>()?;
        let clients = CROWD.map(|number| RoundClient::new(load, number, members.clone()));
        self.0.extend(clients.map(|client| tokio::spawn(client.work())));
        Ok(())
    }

    /// Waits for the clients of a stopped load, and returns their history.
    pub(crate) async fn finish(&mut self) -> Result<KeyHistory> {
        let mut all = KeyHistory::default();
        for task in self.0.drain(..) {
            let history = task.await?;
            all.operations.extend(history.operations);
            all.failed.extend(history.failed);
            all.rejected += history.rejected;
            all.comparisons.extend(history.comparisons);
            all.large_writes += history.large_writes;
        }
        Ok(all)
    }
}

/// Returns random ASCII text, which a server cannot compress much.
pub(crate) fn random_text(random: &mut ChaCha8Rng, bytes: usize) -> Bytes {
    random.sample_iter(rand::distr::Alphanumeric).take(bytes).collect()
}

struct RoundClient {
    load: Arc<RoundLoad>,
    number: usize,
    /// The members among which the client chooses for each request.
    members: Vec<KeyCaller>,
    random: ChaCha8Rng,
    written: u64,
    /// Whether the last request has failed.
    has_failed: bool,
    /// Whether the current operation belongs to a burst with many large values.
    is_in_large_burst: bool,
    history: KeyHistory,
}

/// A request that has ended.
#[derive(Clone)]
struct Exchange<T> {
    invoked_ns: u64,
    /// The load's epoch at the time of the request.
    epoch: u64,
    reply: Result<T, Status>,
}

impl RoundClient {
    fn new(load: &Arc<RoundLoad>, number: usize, members: Vec<KeyCaller>) -> Self {
        Self {
            load: Arc::clone(load),
            number,
            members,
            random: load.random(number),
            written: 0,
            has_failed: false,
            is_in_large_burst: false,
            history: KeyHistory::default(),
        }
    }

    fn is_of_crowd(&self) -> bool {
        CROWD.contains(&self.number)
    }

    async fn work(mut self) -> KeyHistory {
        loop {
            self.pause().await;
            if self.load.is_stopped() {
                return self.history;
            }
            self.run_operation().await;
        }
    }

    async fn pause(&mut self) {
        if self.is_of_crowd() {
            let length = Duration::from_millis(self.random.random_range(CROWD_PAUSE_MS));
            self.is_in_large_burst = tokio::select! {
                () = pause(length) => false,
                is_large = self.load.wait_for_burst() => is_large,
                () = self.load.wait_until_stopped() => false,
            };
        } else if self.has_failed {
            // A member that is down refuses connections immediately, so pause to avoid a busy loop.
            pause(self.load.pause().max(Duration::from_millis(5))).await;
        } else if !self.load.pause().is_zero() {
            pause(self.load.pause()).await;
        }
    }

    async fn run_operation(&mut self) {
        let key = self.draw_key();
        let kinds = if self.is_of_crowd() { 12 } else { 10 };
        match self.random.random_range(0..kinds) {
            0..3 => drop(self.read(&key).await),
            7 => self.write_pair(key).await,
            8 => self.swap(key).await,
            9 => {
                let mut member = self.draw_member();
                let exchange = self.send(member.delete(&key)).await;
                self.record(key, ClientAction::Delete { existed: None }, exchange);
            }
            10 => self.compare(key).await,
            11 if self.random.random_ratio(1, 4) => self.write_invalid_pair(key).await,
            _ => self.write(key).await,
        }
    }

    /// Returns the key's state, unless the read has failed.
    async fn read(&mut self, key: &str) -> Option<Option<ReadValue>> {
        let mut member = self.draw_member();
        let exchange = self.send(member.read(key)).await;
        let found = match &exchange.reply {
            Ok((_, ClientAction::Read { found })) => Some(found.clone()),
            _ => None,
        };
        self.record(key.to_owned(), ClientAction::Read { found: None }, exchange);
        found
    }

    async fn write(&mut self, key: String) {
        let mut member = self.draw_member();
        let value = self.draw_value();
        let exchange = self.send(member.write(&key, value.clone())).await;
        let is_large = value.len() >= LARGE_BYTES.start;
        self.history.large_writes += usize::from(is_large && exchange.reply.is_ok());
        self.record(key, ClientAction::Write { value: recorded_value(&value) }, exchange);
    }

    /// Writes two keys in one transaction, and records two operations with the same revision.
    async fn write_pair(&mut self, key: String) {
        let mut other = self.draw_key();
        while other == key {
            other = self.draw_key();
        }
        let puts = [put(&key, self.draw_value()), put(&other, self.draw_value())];
        let mut member = self.draw_member();
        let exchange = self.send(member.write_pair(puts.clone())).await;
        for (key, put) in [key, other].into_iter().zip(puts) {
            self.record_put(key, &put, exchange.clone());
        }
    }

    /// Sends a transaction whose second put is invalid, so that its first put must have no effect.
    async fn write_invalid_pair(&mut self, key: String) {
        let valid = put(&key, self.draw_value());
        let absent = put(&format!("{}absent", self.load.prefix()), Bytes::new());
        let invalid = match self.random.random_range(0..3) {
            0 => valid.clone(),
            1 => PutRequest { ignore_value: true, ..absent },
            _ => PutRequest { lease: 1, ..absent },
        };
        let mut member = self.draw_member();
        let exchange = self.send(member.write_pair([valid.clone(), invalid])).await;
        self.record_put(key, &valid, exchange);
    }

    /// Reads a key, and then compare-and-swaps the value that was read.
    async fn swap(&mut self, key: String) {
        let Some(found) = self.read(&key).await else { return };
        let mut member = self.draw_member();
        let value = self.draw_value();
        let expected = found.as_ref().map(|found| found.value.clone());
        let request = ClientAction::Swap { expected, value: recorded_value(&value), outcome: None };
        let exchange = self.send(member.swap(&key, found, value)).await;
        self.record(key, request, exchange);
    }

    /// Reads a key, and then asks any member whether the key is unchanged.
    async fn compare(&mut self, key: String) {
        let Some(found) = self.read(&key).await else { return };
        let mod_revision = found.map_or(0, |found| found.mod_revision);
        let mut member = self.draw_member();
        let Exchange { invoked_ns, reply, .. } =
            self.send(member.compare(&key, mod_revision)).await;
        match reply {
            Ok((revision, succeeded)) => self.history.comparisons.push(Comparison {
                client: self.number,
                key,
                mod_revision,
                invoked_ns,
                revision,
                succeeded,
            }),
            Err(status) => self.load.record_error(&status, false),
        }
    }

    fn draw_key(&mut self) -> String {
        let (name, keys) = if self.is_of_crowd() { ("crowd/", CROWD_KEYS) } else { ("k", KEYS) };
        format!("{}{name}{}", self.load.prefix(), self.random.random_range(0..keys))
    }

    fn draw_value(&mut self) -> Bytes {
        self.written += 1;
        let mut value = format!("r{}c{}n{}", self.load.round(), self.number, self.written);
        let one_in = if self.is_in_large_burst { LARGE_ONE_IN_BURST } else { LARGE_ONE_IN };
        if !self.is_of_crowd() || !self.random.random_ratio(1, one_in) {
            return value.into();
        }
        value.push(' ');
        [value.as_bytes(), &PADDING[..self.random.random_range(LARGE_BYTES)]].concat().into()
    }

    fn draw_member(&mut self) -> KeyCaller {
        let mut member = self.members.choose(&mut self.random).expect("there is a member").clone();
        if self.is_of_crowd() {
            let timeout = match self.random.random_ratio(1, CANCEL_ONE_IN) {
                true => Duration::from_millis(self.random.random_range(CANCEL_AFTER_MS)),
                false => CROWD_TIMEOUT,
            };
            member.options = CallOptions { timeout, requires_leader: self.random.random_bool(0.5) };
        }
        member
    }

    async fn send<T>(&mut self, request: impl Future<Output = Result<T, Status>>) -> Exchange<T> {
        let load = &self.load;
        let is_of_crowd = self.is_of_crowd();
        let epoch = load.epoch();
        let invoked_ns = load.now_ns();
        let give_up = async {
            load.wait_until_stopped().await;
            pause(LAST_RESPONSE_TIMEOUT).await;
        };
        let until_the_end = async {
            tokio::select! {
                reply = request => reply,
                () = give_up, if is_of_crowd => Err(Status::cancelled("the round has ended")),
            }
        };
        let reply = load.count_in_flight(until_the_end).await;
        self.has_failed = reply.is_err();
        Exchange { invoked_ns, epoch, reply }
    }

    fn record_put(&mut self, key: String, put: &PutRequest, exchange: Exchange<i64>) {
        let Exchange { invoked_ns, epoch, reply } = exchange;
        let write = ClientAction::Write { value: recorded_value(&put.value) };
        let reply = reply.map(|revision| (revision, write.clone()));
        self.record(key, write, Exchange { invoked_ns, epoch, reply });
    }

    /// Adds an operation to the history. `request` describes it if it has no response.
    fn record(&mut self, key: String, request: ClientAction, exchange: Exchange<RoundResponse>) {
        let Exchange { invoked_ns, epoch, reply } = exchange;
        let is_write = request.writes();
        let operation = Operation {
            client: self.number,
            key,
            invoked_ns,
            returned_ns: None,
            revision: 0,
            action: request,
        };
        let status = match reply {
            Ok((revision, action)) => {
                if action.writes() {
                    self.load.acknowledge(epoch);
                }
                let returned_ns = Some(self.load.now_ns());
                let completed = Operation { returned_ns, revision, action, ..operation };
                return self.history.operations.push(completed);
            }
            Err(status) => status,
        };
        self.load.record_error(&status, is_write);
        match ErrorOutcome::of(&status) {
            // A failed read gives no information.
            _ if !is_write => {}
            ErrorOutcome::NotSent => {}
            ErrorOutcome::Unknown => self.history.operations.push(operation),
            outcome @ (ErrorOutcome::NotAccepted | ErrorOutcome::Rejected) => {
                self.history.rejected += usize::from(outcome == ErrorOutcome::Rejected);
                let error = status.message().to_owned();
                self.history.failed.push(FailedWrite { operation, error });
            }
        }
    }
}
