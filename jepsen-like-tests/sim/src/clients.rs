//! The simulated workload: clients in the members' processes that call the public API, and check
//! the responses against models.
//!
//! Invariant: a response counts only if the member's process is alive when the response arrives.
//!
//! Must not know: which faults are active.

mod accounts;
mod inspector;
mod kv;
mod kv_model;
mod leases;
mod limits;
mod locks;
mod log_values;
mod ranges;
mod rpc;
mod watch_streams;
mod writer;

use std::sync::Arc;

use checkers::history::Operation;
use parking_lot::Mutex;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;

use crate::cluster::{ROOT, SimCluster, SimProcess, WORKER};
use crate::features::Feature;
use crate::plan::SimPlan;
use crate::requests::LIMITED;
pub(crate) use leases::{check_renewals_are_answered, renew_once};
pub use rpc::rpc_name;
use rpc::{CallFailure, Retry, RpcClient};
use writer::KeyClient;

/// The number of clients that compete for the lock.
const LOCKERS: usize = 5;
/// The number of clients that stay out of the searched history, whose cost grows exponentially with
/// its clients. They keep the cluster busy while others wait for a faulty member.
const EXTRA_KEY_CLIENTS: usize = 8;
/// The numbers of the extra clients that call the source.
const DIRECT_KEY_CLIENTS: [usize; 3] = [100, 101, 102];

/// The state shared by the clients of a run.
pub(crate) struct SimLoad {
    cluster: Arc<SimCluster>,
    phase: channel::Sender<LoadPhase>,
    operations: Mutex<Vec<Operation>>,
    /// The values of writes that were definitely rejected, which must never be observed.
    rejected: Mutex<Vec<String>>,
}

/// Whether the clients start further operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadPhase {
    Running,
    Paused,
    Stopped,
}

impl SimLoad {
    pub(crate) fn new(cluster: &Arc<SimCluster>) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            phase: channel::Sender::new(LoadPhase::Running),
            operations: Mutex::default(),
            rejected: Mutex::default(),
        })
    }

    /// Runs the clients until the load is stopped, and each client has finished its operation.
    pub(crate) async fn run(self: Arc<Self>, plan: SimPlan) {
        let has = |feature| self.cluster.world.has(feature);
        let connect = |name: &str, user| RpcClient::new(&self.cluster, name, user);
        let user = |number| if number == 0 && has(Feature::RateLimits) { LIMITED } else { WORKER };
        let load = || Arc::clone(&self);
        let mut clients = Vec::new();
        for number in 0..plan.clients + EXTRA_KEY_CLIENTS {
            let rpc = connect(&format!("c{number}"), user(number));
            clients.push(tokio::spawn(KeyClient::new(&self, rpc, number).work(plan.clone())));
        }
        if has(Feature::Locks) {
            for number in 0..LOCKERS {
                let rpc = connect(&format!("locker{number}"), user(number));
                clients.push(tokio::spawn(locks::compete(load(), rpc)));
            }
        }
        clients.extend(self.start_others(connect, has(Feature::Users)));
        clients.extend(self.start_at_source(&plan));
        for client in clients {
            // A client's panic has already been reported.
            drop(client.await);
        }
    }

    /// Starts the clients that call the source directly. They share keys and the lock with the
    /// cluster's clients, and their models use the source's ledger.
    fn start_at_source(self: &Arc<Self>, plan: &SimPlan) -> Vec<JoinHandle<()>> {
        let Some(source) = self.cluster.fenced_source() else { return Vec::new() };
        let has = |feature| source.world.has(feature);
        let connect = |name: &str, user| RpcClient::new(source, &format!("direct {name}"), user);
        let load = || Arc::clone(self);
        let mut clients = Vec::new();
        for number in DIRECT_KEY_CLIENTS {
            let rpc = connect(&format!("c{number}"), WORKER);
            clients.push(tokio::spawn(KeyClient::new(self, rpc, number).work(plan.clone())));
        }
        if has(Feature::Locks) {
            clients.push(tokio::spawn(locks::compete(load(), connect("locker", WORKER))));
        }
        let changes_users = self.cluster.source.as_ref().is_some_and(|it| it.changes_users);
        clients.extend(self.start_others(connect, changes_users));
        clients
    }

    /// Starts the clients of which either side of a move has one.
    fn start_others(
        self: &Arc<Self>,
        connect: impl Fn(&str, &'static str) -> RpcClient,
        changes_users: bool,
    ) -> Vec<JoinHandle<()>> {
        let has = |feature| self.cluster.world.has(feature);
        let load = || Arc::clone(self);
        let mut clients = Vec::new();
        if has(Feature::Locks) {
            clients.push(tokio::spawn(locks::observe(load(), connect("elector", WORKER))));
        }
        if has(Feature::WatchStreams) {
            clients.push(tokio::spawn(watch_streams::run(load(), connect("streams", WORKER))));
        }
        if changes_users {
            clients.push(tokio::spawn(accounts::run(load(), connect("accounts", ROOT))));
        }
        if has(Feature::Inspections) {
            clients.push(tokio::spawn(inspector::run(load(), connect("inspector", ROOT))));
        }
        if has(Feature::RateLimits) {
            clients.push(tokio::spawn(limits::run(load(), connect("limiter", ROOT))));
        }
        clients
    }

    pub(crate) fn enter(&self, phase: LoadPhase) {
        self.phase.send_replace(phase);
    }

    /// Writes a new value through a process, at once or a moment later.
    pub(crate) async fn write_once(self: Arc<Self>, process: Arc<SimProcess>) {
        let name = format!("writer-{}", self.cluster.world.moment());
        let mut rpc = RpcClient::new(&self.cluster, &name, WORKER);
        rpc.pinned = Some(process);
        let longest_ms = *rpc.dice.pick(&[0, 10, 100]);
        rpc.pause(longest_ms).await;
        let number = rpc.dice.below(ranges::KEYS);
        let put = ranges::put(&mut rpc.dice, number, &name.into());
        drop(self.execute(&mut rpc, &put).await);
    }

    /// Returns the recorded operations. Call it after all clients have finished.
    pub(crate) fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }

    /// Returns the values of rejected writes, which must never be observed.
    pub(crate) fn rejected(&self) -> Vec<String> {
        self.rejected.lock().clone()
    }

    /// Waits while the load is paused, and returns false once it is stopped.
    pub(crate) async fn goes_on(&self) -> bool {
        let mut phases = self.phase.subscribe();
        let phase = phases.wait_for(|phase| *phase != LoadPhase::Paused).await;
        phase.is_ok_and(|phase| *phase == LoadPhase::Running)
    }

    /// Sends a request whose values are unique, and records them if it certainly had no effect.
    async fn execute(
        &self,
        rpc: &mut RpcClient,
        request: &Request,
    ) -> Result<Response, CallFailure> {
        let reply = rpc.execute(request, Retry::IfNotAccepted).await;
        if reply.result.is_err() && !reply.is_unknown() {
            self.record_rejection(request);
        }
        reply.result
    }

    fn record_rejection(&self, request: &Request) {
        match request {
            Request::RequestPut(put) => {
                self.rejected.lock().push(String::from_utf8_lossy(&put.value).into_owned());
            }
            Request::RequestTxn(txn) => {
                let parts = txn.success.iter().chain(&txn.failure);
                parts.flat_map(|part| &part.request).for_each(|part| self.record_rejection(part));
            }
            _ => {}
        }
    }
}
