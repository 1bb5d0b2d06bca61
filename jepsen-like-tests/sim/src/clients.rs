//! The simulated workload: clients in the members' processes that read, write, compare-and-swap and
//! delete a few keys, and record the responses.
//!
//! Invariants: a client runs one operation at a time; each value is written only once; a response
//! counts only if the member's process is alive when the response arrives. The revision of every
//! response is checked to have been published to watchers already.
//!
//! Must not know: which faults are active.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use checkers::history::{ClientAction, Operation, ReadValue, SwapOutcome};
use parking_lot::Mutex;
use proto::etcdserverpb::RangeRequest;
use raft_proto::log::command::Request;

use crate::canary::Canary;
use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::requests::{self, ErrorClass, ResponsePayload, SimResponse};
use crate::world::SimWorld;

/// The state shared by the clients of a run.
pub(crate) struct SimLoad {
    cluster: Arc<SimCluster>,
    stopped: AtomicBool,
    operations: Mutex<Vec<Operation>>,
    /// The values of writes that were definitely rejected, which must never be observed.
    rejected: Mutex<Vec<String>>,
}

impl SimLoad {
    pub(crate) fn new(cluster: &Arc<SimCluster>) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            stopped: AtomicBool::new(false),
            operations: Mutex::default(),
            rejected: Mutex::default(),
        })
    }

    /// Runs the clients until [`SimLoad::stop`] is called. Each client then finishes its current
    /// operation.
    pub(crate) async fn run(self: Arc<Self>, plan: SimPlan) {
        let clients = (0..plan.clients).map(|number| {
            let dice = self.cluster.world.dice(&format!("client {number}"));
            let client = SimClient {
                load: Arc::clone(&self),
                number,
                dice,
                plan: plan.clone(),
                written: 0,
                lease: None,
                last_seen: None,
            };
            tokio::spawn(client.work())
        });
        // Order: spawn all clients before waiting for the first.
        let clients: Vec<_> = clients.collect();
        for client in clients {
            // A client's panic has already been reported.
            drop(client.await);
        }
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the recorded operations. Call it after all clients have finished.
    pub(crate) fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }

    /// Returns the values of rejected writes, which must never be observed.
    pub(crate) fn rejected(&self) -> Vec<String> {
        self.rejected.lock().clone()
    }
}

struct SimClient {
    load: Arc<SimLoad>,
    number: usize,
    dice: Dice,
    plan: SimPlan,
    written: u64,
    lease: Option<i64>,
    /// The last key that this client saw and its value, which the next compare-and-swap expects.
    last_seen: Option<(String, Option<String>)>,
}

/// The outcome of a request.
enum RequestOutcome {
    Completed(SimResponse),
    /// The request may have taken effect, or may still do so.
    Unknown,
    /// The request definitely had no effect.
    Rejected,
}

impl SimClient {
    fn world(&self) -> &SimWorld {
        &self.load.cluster.world
    }

    async fn work(mut self) {
        while !self.load.stopped.load(Ordering::Relaxed) {
            let member = self.dice.below(self.load.cluster.size());
            match self.load.cluster.process(member) {
                Some(process) => self.one(&process).await,
                None => clock::pass(self.dice.millis(1, 20)).await,
            }
            clock::pass(self.dice.millis(0, self.plan.pause_max_ms)).await;
        }
    }

    async fn one(&mut self, process: &Arc<SimProcess>) {
        let key = format!("k{}", self.dice.below(self.plan.keys));
        match self.dice.below(100) {
            0..30 => self.read(process, key).await,
            30..55 => self.write(process, key).await,
            55..75 => self.swap(process, key).await,
            75..87 => self.delete(process, key).await,
            87..93 => self.write_many(process).await,
            93..97 => self.use_lease(process).await,
            _ => self.compact(process).await,
        }
    }

    fn new_value(&mut self) -> String {
        self.written += 1;
        format!("c{}-{}", self.number, self.written)
    }

    /// Sends a request, and waits until the response arrives, the process dies or the client times
    /// out.
    async fn propose(&mut self, process: &SimProcess, request: Request) -> RequestOutcome {
        let name = name_of(&request);
        let reply = requests::send(process, request);
        let reply = self.await_response(process, reply).await;
        let (result, text) = match reply {
            None => (RequestOutcome::Unknown, "unknown".to_owned()),
            Some(Ok(response)) => {
                self.check_published(process, response.0);
                let text = format!("ok at revision {}", response.0);
                (RequestOutcome::Completed(response), text)
            }
            Some(Err(status)) => {
                let error_class = requests::classify_error(&status);
                let result = if error_class == ErrorClass::Unknown {
                    RequestOutcome::Unknown
                } else {
                    RequestOutcome::Rejected
                };
                (result, format!("{error_class:?}: {}", status.message()))
            }
        };
        let (number, process) = (self.number, process.observer.process);
        self.world().note(format_args!("c{number} {process} {name} {text}"));
        result
    }

    async fn await_response<T>(
        &mut self,
        process: &SimProcess,
        reply: impl Future<Output = T>,
    ) -> Option<T> {
        process.await_response(self.dice.millis(200, 9_000), reply).await
    }

    /// Checks that a revision was published to watchers before a response reported it.
    fn check_published(&self, process: &SimProcess, revision: i64) {
        let published = process.observer.published();
        // A member with a full disk returns the outcome of a write that it has not applied.
        let may_lag = process.observer.was_short.load(std::sync::atomic::Ordering::Relaxed);
        if published < revision && !may_lag {
            let process = process.observer.process;
            self.world().report(format_args!(
                "{process} responded with revision {revision}, but has published {published}"
            ));
        }
    }

    fn note(&self, key: String, invoked: u64, acked: Option<i64>, action: ClientAction) {
        let operation = Operation {
            client: self.number,
            key,
            invoked_ns: invoked,
            returned_ns: acked.map(|_| self.world().moment()),
            revision: acked.unwrap_or(0),
            action,
        };
        self.load.operations.lock().push(operation);
    }

    fn saw(&mut self, key: &str, value: Option<String>) {
        self.last_seen = Some((key.to_owned(), value));
    }

    async fn read(&mut self, process: &SimProcess, key: String) {
        let invoked = self.world().moment();
        let serializable = self.world().is_planted(Canary::StaleRead);
        let request = RangeRequest { serializable, ..requests::range(&key) };
        let mut kv = process.kv();
        let reply = self.await_response(process, kv.range(request)).await;
        let response = match reply {
            Some(Ok(response)) => response.into_inner(),
            Some(Err(status)) => return process.observer.check_error(&status),
            None => return,
        };
        let revision = response.header.map_or(0, |header| header.revision);
        let found = requests::first_value(&response);
        let (number, name) = (self.number, process.observer.process);
        self.world().note(format_args!("c{number} {name} read {key} {revision} {found:?}"));
        self.check_published(process, revision);
        self.saw(&key, found.as_ref().map(|found| found.value.clone()));
        self.note(key, invoked, Some(revision), ClientAction::Read { found });
    }

    async fn write(&mut self, process: &SimProcess, key: String) {
        let value = self.new_value();
        let invoked = self.world().moment();
        let result = self.propose(process, Request::Put(requests::put(&key, &value, 0))).await;
        let revision = match result {
            RequestOutcome::Completed((revision, _)) => Some(revision),
            RequestOutcome::Unknown => None,
            RequestOutcome::Rejected => return self.load.rejected.lock().push(value),
        };
        if revision.is_some() {
            self.saw(&key, Some(value.clone()));
        }
        self.note(key, invoked, revision, ClientAction::Write { value });
    }

    async fn swap(&mut self, process: &SimProcess, key: String) {
        // Without an earlier observation the client guesses that the key is missing, which usually
        // fails.
        let (key, expected) = self.last_seen.take().unwrap_or((key, None));
        let value = self.new_value();
        let invoked = self.world().moment();
        let result = self.propose(process, requests::swap(&key, expected.as_deref(), &value)).await;
        let (revision, outcome) = match result {
            RequestOutcome::Completed((revision, reply)) => {
                (Some(revision), Some(self.swapped(reply)))
            }
            RequestOutcome::Unknown => (None, None),
            RequestOutcome::Rejected => return self.load.rejected.lock().push(value),
        };
        match &outcome {
            Some(SwapOutcome::Done) => self.saw(&key, Some(value.clone())),
            Some(SwapOutcome::Mismatch(found)) => {
                self.saw(&key, found.as_ref().map(|found: &ReadValue| found.value.clone()));
            }
            None => {}
        }
        self.note(key, invoked, revision, ClientAction::Swap { expected, value, outcome });
    }

    fn swapped(&self, reply: ResponsePayload) -> SwapOutcome {
        match reply {
            ResponsePayload::Txn(response) if response.succeeded => SwapOutcome::Done,
            ResponsePayload::Txn(response) => {
                SwapOutcome::Mismatch(requests::failed_swap_value(&response))
            }
            other => {
                self.world().report(format_args!("a swap returned {other:?}"));
                SwapOutcome::Mismatch(None)
            }
        }
    }

    async fn delete(&mut self, process: &SimProcess, key: String) {
        let invoked = self.world().moment();
        let result = self.propose(process, requests::delete(&key)).await;
        let (revision, existed) = match result {
            RequestOutcome::Completed((revision, ResponsePayload::Deleted(deleted))) => {
                (Some(revision), Some(deleted > 0))
            }
            RequestOutcome::Completed(other) => {
                return self.world().report(format_args!("a delete returned {other:?}"));
            }
            RequestOutcome::Unknown => (None, None),
            RequestOutcome::Rejected => return,
        };
        self.note(key, invoked, revision, ClientAction::Delete { existed });
    }

    async fn write_many(&mut self, process: &SimProcess) {
        let value = self.new_value();
        let keys: Vec<String> = (0..self.dice.between(2, 6)).map(|n| format!("many{n}")).collect();
        drop(self.propose(process, requests::put_many(&keys, &value)).await);
    }

    async fn use_lease(&mut self, process: &SimProcess) {
        match self.lease {
            Some(lease) if self.dice.chance(300) => {
                self.lease = None;
                drop(self.propose(process, requests::revoke(lease)).await);
            }
            Some(lease) => {
                let key = format!("leased{}", self.dice.below(4));
                let value = self.new_value();
                let put = requests::put(&key, &value, lease);
                drop(self.propose(process, Request::Put(put)).await);
            }
            None => {
                let lease = self.dice.between(1, 1_000_000) as i64;
                if let RequestOutcome::Completed(_) =
                    self.propose(process, requests::grant(lease, 3600)).await
                {
                    self.lease = Some(lease);
                }
            }
        }
    }

    async fn compact(&mut self, process: &SimProcess) {
        let back = self.dice.between(0, 30) as i64;
        let revision = (process.reader().revision().0 - back).max(1);
        drop(self.propose(process, requests::compact(revision)).await);
    }
}

fn name_of(request: &Request) -> &'static str {
    match request {
        Request::Put(_) => "put",
        Request::DeleteRange(_) => "delete",
        Request::Txn(_) => "txn",
        Request::Compaction(_) => "compact",
        _ => "lease",
    }
}
