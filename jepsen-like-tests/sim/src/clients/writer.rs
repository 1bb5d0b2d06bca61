//! A client that reads and writes keys. Its operations on a few registers form the history that is
//! searched for a linearization; all its responses are also checked against the KV model.
//!
//! Invariants: a client has one operation on the registers in flight at a time, and each value is
//! written by only one request. Must not know: which faults are active.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use checkers::history::{ClientAction, Operation, SwapOutcome};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{self as pb, RangeRequest, TxnRequest};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::kv_model::revision_of;
use super::rpc::{CallFailure, Retry, RpcClient};
use super::{SimLoad, log_values, ranges};
use crate::canary::Canary;
use crate::clock;
use crate::features::Feature;
use crate::plan::SimPlan;
use crate::requests;

/// A timeout that exceeds the request timeout of every member.
const LONG_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) struct KeyClient {
    load: Arc<SimLoad>,
    rpc: RpcClient,
    number: usize,
    written: u64,
    lease: Option<i64>,
    /// The last key that this client saw and its value, which the next compare-and-swap expects.
    last_seen: Option<(String, Option<String>)>,
    /// The calls that continue while the client does other work.
    slow_calls: Vec<JoinHandle<Option<usize>>>,
}

impl KeyClient {
    pub(super) fn new(load: &Arc<SimLoad>, rpc: RpcClient, number: usize) -> Self {
        Self {
            load: Arc::clone(load),
            rpc,
            number,
            written: 0,
            lease: None,
            last_seen: None,
            slow_calls: Vec::new(),
        }
    }

    pub(super) async fn work(mut self, plan: SimPlan) {
        let world = Arc::clone(&self.rpc.cluster.world);
        let is_extra = self.number >= plan.clients;
        while self.load.goes_on().await {
            // The pace keeps a run with a fast cluster cheap, and does not slow down other runs.
            let next = Instant::now() + self.rpc.dice.millis(0, if is_extra { 800 } else { 100 });
            let key = format!("k{}", self.rpc.dice.below(plan.keys));
            match self.rpc.dice.below(130) {
                0..40 if is_extra && world.has(Feature::Ranges) => self.use_ranges().await,
                0..60 if is_extra => self.send(Request::RequestRange(requests::range(&key))).await,
                75..87 if world.is_source => {
                    let key = ranges::key(self.rpc.dice.below(ranges::KEYS));
                    let request = pb::DeleteRangeRequest { key, ..Default::default() };
                    self.send(Request::RequestDeleteRange(request)).await;
                }
                60..87 if is_extra => self.write_many().await,
                0..30 => self.read(key).await,
                30..55 => self.write(key).await,
                55..75 => self.swap(key).await,
                75..87 => self.delete(key).await,
                87..92 => self.write_many().await,
                92..96 => self.use_lease().await,
                96..100 if world.has(Feature::Compactions) => self.rpc.compact().await,
                100..122 if world.has(Feature::Ranges) => self.use_ranges().await,
                122..124 if world.has(Feature::Bursts) => self.burst().await,
                124..130 if world.has(Feature::LogValues) => self.write_log_bytes().await,
                _ => {}
            }
            self.rpc.pause(plan.pause_max_ms).await;
            clock::until(next).await;
        }
        // A panic in a call has already been reported.
        drop(futures::future::join_all(self.slow_calls).await);
    }

    fn new_value(&mut self) -> String {
        self.written += 1;
        format!("c{}-{}", self.number, self.written)
    }

    /// Sends a request on a register, and adds it to the history unless it had no effect.
    async fn record(
        &mut self,
        key: String,
        request: Request,
        describe: impl FnOnce(Option<&Response>) -> ClientAction,
    ) {
        let invoked_ns = self.rpc.world().moment();
        let response = match self.load.execute(&mut self.rpc, &request).await {
            Ok(response) => Some(response),
            Err(CallFailure::Unknown) if !matches!(request, Request::RequestRange(_)) => None,
            Err(_) => return,
        };
        let action = describe(response.as_ref());
        let seen = match &action {
            ClientAction::Read { found }
            | ClientAction::Swap { outcome: Some(SwapOutcome::Mismatch(found)), .. } => {
                found.as_ref().map(|found| found.value.clone())
            }
            ClientAction::Write { value } | ClientAction::Swap { value, .. } => Some(value.clone()),
            ClientAction::Delete { .. } => None,
        };
        self.last_seen = response.is_some().then(|| (key.clone(), seen));
        self.load.operations.lock().push(Operation {
            client: self.number,
            key,
            invoked_ns,
            returned_ns: response.is_some().then(|| self.rpc.world().moment()),
            revision: response.as_ref().map_or(0, revision_of),
            action,
        });
    }

    async fn read(&mut self, key: String) {
        let serializable = self.rpc.world().is_planted(Canary::StaleRead);
        let request = Request::RequestRange(RangeRequest { serializable, ..requests::range(&key) });
        self.record(key, request, |response| ClientAction::Read {
            found: response.and_then(requests::first_value),
        })
        .await;
    }

    async fn write(&mut self, key: String) {
        let value = self.new_value();
        let request = Request::RequestPut(requests::put(&key, &value, 0));
        self.record(key, request, |_| ClientAction::Write { value }).await;
    }

    async fn swap(&mut self, key: String) {
        // Without an earlier observation the client guesses that the key is missing, which usually
        // fails.
        let (key, expected) = self.last_seen.take().unwrap_or((key, None));
        let value = self.new_value();
        let request = requests::swap(&key, expected.as_deref(), &value);
        self.record(key, request, |response| {
            let outcome = response.map(|response| match response {
                Response::ResponseTxn(txn) if txn.succeeded => SwapOutcome::Done,
                failed => SwapOutcome::Mismatch(requests::first_value(failed)),
            });
            ClientAction::Swap { expected, value, outcome }
        })
        .await;
    }

    async fn delete(&mut self, key: String) {
        let request = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
        let existed =
            |it: &Response| matches!(it, Response::ResponseDeleteRange(it) if it.deleted > 0);
        self.record(key, Request::RequestDeleteRange(request), |response| ClientAction::Delete {
            existed: response.map(existed),
        })
        .await;
    }

    /// Sends a request, and turns to another member if the response is slow. The call continues, so
    /// a faulty member collects pending requests while the other members stay busy.
    async fn send(&mut self, request: Request) {
        let load = Arc::clone(&self.load);
        let mut rpc = self.rpc.fork();
        rpc.timeout = Some(LONG_TIMEOUT);
        let mut call = tokio::spawn(async move {
            drop(load.execute(&mut rpc, &request).await);
            rpc.responsive
        });
        let ended = timeout(self.rpc.dice.millis(200, 1_000), &mut call).await;
        if ended.is_err() {
            self.slow_calls.push(call);
        }
        self.rpc.responsive = ended.ok().and_then(Result::ok).flatten();
    }

    async fn write_many(&mut self) {
        let value = Bytes::from(self.new_value());
        let dice = &mut self.rpc.dice;
        let first = dice.below(ranges::KEYS);
        let numbers = (first..first + 2 + dice.below(5)).map(|number| number % ranges::KEYS);
        let success = requests::operations(numbers.map(|number| ranges::put(dice, number, &value)));
        self.send(Request::RequestTxn(TxnRequest { success, ..Default::default() })).await;
    }

    async fn use_lease(&mut self) {
        match self.lease {
            Some(lease) if self.rpc.dice.chance(300) => {
                self.lease = None;
                self.rpc.revoke(lease).await;
            }
            Some(lease) => {
                let key = format!("leased{}", self.rpc.dice.below(4));
                let put = requests::put(&key, &self.new_value(), lease);
                // The call must end before the client revokes the lease.
                drop(self.load.execute(&mut self.rpc, &Request::RequestPut(put)).await);
            }
            None => self.lease = self.rpc.grant().await,
        }
    }

    async fn use_ranges(&mut self) {
        let value = Bytes::from(self.new_value());
        let number = self.rpc.dice.below(ranges::KEYS);
        let (newest, last_change) = {
            let ledger = self.rpc.world().ledger.lock();
            let current = ledger.get(&ranges::key(number), ledger.newest());
            (ledger.newest(), current.map(|kv| kv.mod_revision))
        };
        let dice = &mut self.rpc.dice;
        let revision = if dice.chance(300) { ranges::revision_near(dice, newest) } else { 0 };
        let request = match (dice.below(10), last_change) {
            (0 | 1, _) => {
                let range = RangeRequest { revision, ..ranges::streamable_range(dice) };
                return self.rpc.stream_range(range).await;
            }
            (2, Some(mod_revision)) => {
                let request = ranges::guarded_put(dice, number, mod_revision, &value);
                return drop(self.rpc.execute(&request, Retry::Always).await);
            }
            (3..6, _) => {
                Request::RequestRange(RangeRequest { revision, ..ranges::range(dice, newest) })
            }
            _ => ranges::txn(dice, newest, &value),
        };
        self.send(request).await;
    }

    /// Sends many requests to one member without waiting for their responses.
    async fn burst(&mut self) {
        let process = self.rpc.fork().pin().await;
        let spread_ms = *self.rpc.dice.pick(&[0, 5, 100]);
        let mut calls = Vec::new();
        for number in 0..*self.rpc.dice.pick(&[6, 16, 40]) {
            let value = Bytes::from(self.new_value());
            let mut rpc = self.rpc.fork();
            rpc.pinned = Some(Arc::clone(&process));
            let request = match rpc.dice.chance(750) {
                true => ranges::put(&mut rpc.dice, number % ranges::KEYS, &value),
                false => Request::RequestRange(requests::range("k0")),
            };
            let load = Arc::clone(&self.load);
            calls.push(async move {
                rpc.pause(spread_ms).await;
                drop(load.execute(&mut rpc, &request).await);
            });
        }
        futures::future::join_all(calls).await;
        self.rpc.pause(2_000).await;
    }

    async fn write_log_bytes(&mut self) {
        let member = self.rpc.dice.below(self.rpc.cluster.size());
        let files = self.rpc.cluster.disks.0[member].files.lock().clone();
        let mut value = self.new_value().into_bytes();
        let world = &self.rpc.cluster.world;
        value.extend(log_values::imitate_groups(world, &files, &mut self.rpc.dice));
        let put = pb::PutRequest { key: "log".into(), value: value.into(), ..Default::default() };
        self.send(Request::RequestPut(put)).await;
    }
}
