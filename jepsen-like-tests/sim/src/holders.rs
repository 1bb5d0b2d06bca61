//! Simulated clients that use leases. Each client obtains a lease, attaches keys to it, renews it
//! over keep-alive streams, and finally revokes it or lets it expire.
//!
//! Invariants: lease IDs are never reused; a client's keys are written under its lease and are
//! deleted only with the lease. The granted TTLs and the members' responses are recorded in the
//! lease book, which checks them.
//!
//! Must not know: which faults are active.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures::stream;
use proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use raft_proto::log::command::Request;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clients::{SimLoad, renew_once};
use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::features::Feature;
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::requests;
use crate::world::SimWorld;

/// The background tasks of the simulated clients that obtain, renew and revoke leases.
pub(crate) struct Holders {
    stopped: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Holders {
    pub(crate) fn start(cluster: &Arc<SimCluster>, load: &Arc<SimLoad>, plan: &SimPlan) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let tasks = (0..plan.holders).map(|number| {
            let holder = Holder {
                cluster: Arc::clone(cluster),
                stopped: Arc::clone(&stopped),
                number,
                taken: 0,
                dice: cluster.world.dice(&format!("holder {number}")),
            };
            tokio::spawn(holder.work(Arc::clone(load)))
        });
        let tasks = tasks.collect();
        Self { stopped, tasks }
    }

    /// Stops the holders, so that no more leases are granted or renewed.
    pub(crate) async fn stop(self) {
        self.stopped.store(true, Ordering::Relaxed);
        for task in self.tasks {
            // A holder's panic has already been reported.
            drop(task.await);
        }
    }
}

struct Holder {
    cluster: Arc<SimCluster>,
    stopped: Arc<AtomicBool>,
    number: usize,
    taken: i64,
    dice: Dice,
}

/// A lease that was granted to a simulated client.
#[derive(Clone, Copy)]
struct HeldLease {
    id: i64,
    ttl: Duration,
}

/// A client's decision whether to keep renewing its lease.
#[derive(PartialEq, Eq)]
enum After {
    Renew,
    LetGo,
}

impl Holder {
    fn world(&self) -> &SimWorld {
        &self.cluster.world
    }

    fn election_timeout_max(&self) -> Duration {
        let of_source = self.cluster.source.as_ref().map(|it| it.cluster.election_timeout_max());
        self.cluster.election_timeout_max().max(of_source.unwrap_or_default())
    }

    fn goes_on(&self) -> bool {
        !self.stopped.load(Ordering::Relaxed)
    }

    /// Holds one lease after another. While the load is paused, the holder obtains no new lease.
    async fn work(mut self, load: Arc<SimLoad>) {
        while load.goes_on().await {
            clock::pass(self.dice.millis(0, 500)).await;
            let Some(held) = self.take().await else { continue };
            for key in 0..self.dice.below(4) {
                self.attach(held, key).await;
            }
            while self.goes_on() && self.renew(held).await == After::Renew {}
            if self.dice.chance(200) {
                self.give_up(held).await;
            }
            if self.goes_on() && self.dice.chance(150) {
                clock::pass(held.ttl * *self.dice.pick(&[0, 9, 11]) / 10).await;
                self.check_remaining_ttl(held).await;
            }
        }
    }

    /// Waits for a randomly chosen running member.
    async fn member(&mut self) -> Arc<SimProcess> {
        loop {
            let member = self.dice.below(self.cluster.size());
            if let Some(process) = self.cluster.process(member) {
                return process;
            }
            clock::pass(self.dice.millis(1, 20)).await;
        }
    }

    /// Like [`Self::member`], but at times returns a member of the source, whatever its role.
    async fn member_of_either_side(&mut self) -> Arc<SimProcess> {
        let source = self.cluster.fenced_source().filter(|_| self.dice.chance(300));
        match source.and_then(|it| it.process(self.dice.below(it.size()))) {
            Some(process) => process,
            None => self.member().await,
        }
    }

    async fn await_response<T>(
        &mut self,
        process: &SimProcess,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let cancels = self.world().has(Feature::Cancellations) && self.dice.chance(100);
        let timeout = if cancels { self.dice.millis(0, 30) } else { self.dice.millis(200, 9_000) };
        let response = process.await_response(timeout, response).await;
        response.filter(|_| !process.observer.is_disregarded())
    }

    fn trace(&self, process: &SimProcess, what: std::fmt::Arguments<'_>) {
        self.world().note(format_args!("h{} {} {what}", self.number, process.observer.process));
    }

    fn check(&self, process: &SimProcess, outcome: Result<()>) {
        self.world().check(process.observer.process, outcome);
    }

    async fn take(&mut self) -> Option<HeldLease> {
        self.taken += 1;
        let id = 1_000_000_000 * (self.number as i64 + 1) + self.taken;
        // A member raises a TTL that is below one and a half of its election timeouts.
        let shortest_s = (self.election_timeout_max() * 3 / 2).as_millis().div_ceil(1_000);
        let ttl_s = self.dice.between(shortest_s as u64, 9);
        let held = HeldLease { id, ttl: Duration::from_secs(ttl_s) };
        let process = self.member().await;
        self.world().leases.lock().record_grant_request(id, held.ttl);
        let grant = requests::send(&process, requests::grant(id, ttl_s as i64));
        let response = self.await_response(&process, grant).await;
        self.trace(&process, format_args!("grant {id} for {ttl_s} s: {}", text(&response)));
        matches!(response, Some(Ok(_))).then_some(held)
    }

    async fn attach(&mut self, held: HeldLease, key: usize) {
        let process = self.member().await;
        let put = requests::put(&format!("held/{}/{key}", held.id), "held", held.id);
        let put = requests::send(&process, Request::Put(put));
        let response = self.await_response(&process, put).await;
        self.trace(&process, format_args!("attach {key} to {}: {}", held.id, text(&response)));
    }

    async fn give_up(&mut self, held: HeldLease) {
        let process = self.member().await;
        self.world().leases.lock().record_revoke_request(held.id);
        let revoke = requests::send(&process, requests::revoke(held.id));
        let response = self.await_response(&process, revoke).await;
        self.trace(&process, format_args!("revoke {}: {}", held.id, text(&response)));
    }

    /// Renews the lease over one stream, until the stream fails or the holder decides to stop.
    async fn renew(&mut self, held: HeldLease) -> After {
        let process = self.member_of_either_side().await;
        let (sender, requests) = mpsc::unbounded_channel();
        let requests = stream::unfold(requests, |mut requests| async move {
            requests.recv().await.map(|request| (request, requests))
        });
        let mut leases = process.leases();
        let opened = self.await_response(&process, leases.lease_keep_alive(requests)).await;
        let Some(Ok(responses)) = opened else {
            clock::pass(self.dice.millis(1, 100)).await;
            return After::Renew;
        };
        let mut responses = responses.into_inner();
        while self.goes_on() {
            // Renew mostly in time, but sometimes so late that the lease may have expired.
            let part = *self.dice.pick(&[10, 30, 50, 90, 99, 110]);
            let wait = held.ttl * part / 100;
            clock::pass(wait).await;
            if self.dice.chance(300) {
                self.renew_elsewhere(held);
            }
            let sent = Instant::now();
            let mut leadership = process.consensus().leadership_changes();
            let reaches_leader =
                leadership.borrow_and_update().is_leader && !self.world().delays_tasks();
            // A member batches the renewals that arrive together.
            let ahead = *self.dice.pick(&[None, None, Some(held.id), Some(NEVER_GRANTED)]);
            let ids = Vec::from_iter(ahead.into_iter().chain([held.id]));
            if ids.iter().any(|&id| sender.send(LeaseKeepAliveRequest { id }).is_err()) {
                return After::Renew;
            }
            let Some(response) = self.await_renewals(&process, &mut responses, &ids).await else {
                self.trace(&process, format_args!("renewal of {} got no response", held.id));
                return After::Renew;
            };
            self.trace(&process, format_args!("renewed {} for {} s", held.id, response.ttl));
            if response.ttl <= 0 {
                let checked = self.world().leases.lock().reported_gone(held.id);
                self.check(&process, checked);
                if reaches_leader && matches!(leadership.has_changed(), Ok(false)) {
                    let checked = self.world().leases.lock().check_renewal_was_late(held.id, sent);
                    self.check(&process, checked);
                }
                return After::LetGo;
            }
            let ttl = Duration::from_secs(response.ttl.unsigned_abs());
            let noted = self.world().leases.lock().renewed(held.id, sent, ttl);
            process.observer.world.check_response("Lease/LeaseKeepAlive", noted);
            match self.dice.below(10) {
                0 => return After::LetGo,
                1 | 2 => return After::Renew,
                3..6 => self.check_remaining_ttl(held).await,
                _ => {}
            }
        }
        After::LetGo
    }

    /// Sends a second renewal through any member, as a client does that has reconnected.
    fn renew_elsewhere(&mut self, held: HeldLease) {
        let Some(process) = self.cluster.process(self.dice.below(self.cluster.size())) else {
            return;
        };
        let world = Arc::clone(&self.cluster.world);
        let delay = self.dice.millis(0, 10);
        tokio::spawn(async move {
            clock::pass(delay).await;
            let sent = Instant::now();
            let renewal = process.await_response(held.ttl, renew_once(&process, held.id)).await;
            let renewal = renewal.filter(|_| !process.observer.is_disregarded());
            if let Some(Ok(LeaseKeepAliveResponse { ttl: ttl @ 1.., .. })) = renewal {
                let ttl = Duration::from_secs(ttl.unsigned_abs());
                let noted = world.leases.lock().renewed(held.id, sent, ttl);
                world.check_response("Lease/LeaseKeepAlive", noted);
            }
        });
    }

    /// Checks that the responses match the requests for `ids`, and returns the last response.
    async fn await_renewals(
        &mut self,
        process: &SimProcess,
        responses: &mut tonic::Streaming<LeaseKeepAliveResponse>,
        ids: &[i64],
    ) -> Option<LeaseKeepAliveResponse> {
        let mut last = None;
        for &id in ids {
            let response = self.await_response(process, responses.message()).await?.ok()??;
            if response.id != id || (id == NEVER_GRANTED && response.ttl != 0) {
                self.check(process, Err(anyhow!("the renewal of lease {id} got {response:?}")));
            }
            last = Some(response);
        }
        last
    }

    /// Queries the lease's remaining TTL, and checks that it does not exceed the granted TTL plus a
    /// new leader's extension.
    async fn check_remaining_ttl(&mut self, held: HeldLease) {
        let process = self.member_of_either_side().await;
        let floor = self.world().ledger.lock().newest();
        let request = LeaseTimeToLiveRequest { id: held.id, keys: true };
        let mut leases = process.leases();
        let response = self.await_response(&process, leases.lease_time_to_live(request)).await;
        let Some(Ok(response)) = response.map(|response| response.map(tonic::Response::into_inner))
        else {
            return;
        };
        let (rest, keys) = (response.ttl, response.keys.len());
        self.trace(&process, format_args!("{} has {rest} s and {keys} keys", held.id));
        // The replay reaches a former primary late, and grants an ended lease there for a minute.
        let reader = process.reader();
        let is_unreplayed = rest < 0 || response.granted_ttl == 60;
        let may_be_former = reader.follow_state().sequence > 0 || !reader.alarms().is_empty();
        if process.observer.world.is_source && may_be_former && is_unreplayed {
            return;
        }
        if rest < 0 {
            let checked = self.world().leases.lock().reported_gone(held.id);
            return self.check(&process, checked);
        }
        let checked = self.check_live_lease(held, floor, &response);
        process.observer.world.check_response("Lease/LeaseTimeToLive", checked);
    }

    fn check_live_lease(
        &self,
        held: HeldLease,
        floor: i64,
        response: &LeaseTimeToLiveResponse,
    ) -> Result<()> {
        let most = held.ttl + self.election_timeout_max();
        ensure!(response.ttl.unsigned_abs() <= most.as_secs(), "{response:?} exceeds {most:?}");
        let granted = Duration::from_secs(response.granted_ttl.unsigned_abs());
        ensure!(granted == held.ttl, "{response:?} was granted {:?}", held.ttl);
        let ledger = self.world().ledger.lock();
        let [start, end] = ['/', '0'].map(|last| format!("held/{}{last}", held.id));
        let has_keys = |revision| {
            let kvs = ledger.range(start.as_bytes(), end.as_bytes(), revision);
            kvs.len() == response.keys.len() && kvs.iter().all(|kv| response.keys.contains(&kv.key))
        };
        // A source may list keys that the ledger does not have yet.
        let is_right = self.cluster.source.is_some() || (floor..=ledger.newest()).any(has_keys);
        ensure!(is_right, "{response:?} has the wrong keys");
        Ok(())
    }
}

/// The ID of a lease that no client requests.
const NEVER_GRANTED: i64 = -1;

fn text(response: &Option<Result<i64, tonic::Status>>) -> String {
    match response {
        None => "no response".to_owned(),
        Some(Ok(revision)) => format!("ok at {revision}"),
        Some(Err(status)) => status.message().to_owned(),
    }
}
