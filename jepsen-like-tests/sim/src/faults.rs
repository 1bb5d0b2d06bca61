//! Injects faults at random times and at events.
//!
//! Invariant: each fault is a task that ends by itself, so any faults can overlap.
//!
//! Must not know: what clients do.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use proto::etcdserverpb::MoveLeaderRequest;
use raft::Lane;
use store::MemberId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::network::LinkConditions;
use crate::plan::{Fault, SimPlan};
use crate::random::Dice;
use crate::rare::RareState;

/// The time to wait for a member to stop after a disk failure is injected. The member may not
/// notice the failure at all, because it may have nothing to write.
const NOTICED_WITHIN: Duration = Duration::from_secs(4);

/// The fault injector.
pub(crate) struct Nemesis {
    cluster: Arc<SimCluster>,
    plan: SimPlan,
    dice: Dice,
    under_way: Vec<JoinHandle<()>>,
}

impl Nemesis {
    pub(crate) fn new(cluster: &Arc<SimCluster>, plan: &SimPlan) -> Self {
        let dice = cluster.world.dice("nemesis");
        Self { cluster: Arc::clone(cluster), plan: plan.clone(), dice, under_way: Vec::new() }
    }

    /// Injects faults until the chaos period ends.
    pub(crate) async fn inject_faults(&mut self) {
        self.cluster.network.set_weather(self.plan.link_conditions);
        let end = Instant::now() + self.plan.chaos;
        let (low, high) = self.plan.between_faults_ms;
        while Instant::now() < end && !self.plan.faults.is_empty() {
            let revision = self.cluster.world.ledger.lock().newest();
            let next = end.min(Instant::now() + self.dice.millis(low, high));
            // A fault causes further events, so only one is triggered in each interval.
            if self.cluster.world.has(Feature::Triggers) {
                drop(timeout_at(next, self.inject_at_event()).await);
            }
            clock::until(next).await;
            if self.dice.chance(600) {
                self.cluster.world.wait_for_progress(revision, end).await;
            }
            let running = self.cluster.running();
            if !running.is_empty() {
                let member = *self.dice.pick(&running);
                self.inject(member);
            }
        }
        clock::until(end).await;
    }

    /// Waits until all faults have ended.
    pub(crate) async fn heal(&mut self) {
        self.cluster.world.note(format_args!("healing"));
        for fault in self.under_way.drain(..) {
            // A panic in the task has already been reported.
            drop(fault.await);
        }
        self.cluster.network.set_weather(LinkConditions::CALM);
        self.cluster.start(&self.cluster.down()).await;
    }

    async fn inject_at_event(&mut self) {
        let world = Arc::clone(&self.cluster.world);
        let mut events = world.events.subscribe();
        loop {
            let Ok((trigger, member)) = events.recv().await else { continue };
            // Frequent events must not crowd out the others.
            let hits = world.reached.lock().get(&trigger.rare_state()).copied().unwrap_or(0);
            if self.dice.chance(500 >> (2 * hits.min(3))) {
                if self.dice.chance(500) {
                    clock::pass(self.dice.millis(1, 30)).await;
                }
                world.note(format_args!("{trigger:?} on m{member} triggers a fault"));
                world.reach(trigger.rare_state());
                return self.inject(member);
            }
        }
    }

    /// Starts a random fault on `member` or on the leader.
    fn inject(&mut self, member: usize) {
        self.under_way.retain(|fault| !fault.is_finished());
        if self.under_way.len() >= 2 {
            self.cluster.world.reach(RareState::ThreeFaultsOverlap);
        }
        self.cluster.sample_voters();
        let injection = Injection {
            cluster: Arc::clone(&self.cluster),
            member: self.cluster.leader().filter(|_| self.dice.chance(350)).unwrap_or(member),
            dice: Dice::new(self.dice.seed(), "fault"),
        };
        let fault = *self.dice.pick(&self.plan.faults);
        self.under_way.push(tokio::spawn(injection.run(fault, self.plan.link_conditions)));
    }
}

/// One fault, from its beginning to its end.
struct Injection {
    cluster: Arc<SimCluster>,
    /// The member that the fault strikes.
    member: usize,
    dice: Dice,
}

impl Injection {
    async fn run(mut self, fault: Fault, usual: LinkConditions) {
        let member = self.member;
        self.cluster.world.note(format_args!("fault {fault:?} on m{member} begins"));
        match fault {
            Fault::OneWay => {
                let links = self.pick_links(500);
                self.cluster.network.cut_for(&links, self.dice.millis(100, 6_000)).await;
            }
            Fault::TwoWay => {
                let other = self.pick_other();
                let links = [(member, other), (other, member)];
                self.cluster.network.cut_for(&links, self.dice.millis(100, 6_000)).await;
            }
            Fault::Isolated => {
                self.cluster.network.isolate_for(member, self.dice.millis(100, 6_000)).await;
            }
            Fault::Storm => self.storm(usual).await,
            Fault::Crash => self.crash(&[member]).await,
            Fault::CrashAll => self.crash(&self.cluster.running()).await,
            Fault::Restart => {
                self.cluster.stop(member).await;
                self.bring_back(&[member]).await;
            }
            Fault::Transfer => self.transfer().await,
            Fault::DiskError => self.break_disk().await,
            Fault::SlowDisk => self.slow_disk().await,
            Fault::Firewall => self.block_calls().await,
            Fault::Unfit => self.make_unfit().await,
            Fault::HeldLane => self.hold_lane().await,
        }
        self.cluster.world.note(format_args!("fault {fault:?} on m{member} ends"));
    }

    /// Picks another member, or the same member if it is alone.
    fn pick_other(&mut self) -> usize {
        let mut others = self.cluster.members_and_added();
        others.retain(|other| *other != self.member);
        if others.is_empty() { self.member } else { *self.dice.pick(&others) }
    }

    /// Picks one link to or from the member, and a share of the other links in that direction.
    fn pick_links(&mut self, per_mille: u32) -> Vec<(usize, usize)> {
        let (member, first) = (self.member, self.pick_other());
        let is_inbound = self.dice.chance(600);
        (0..self.cluster.size())
            .filter(|other| *other != member && (*other == first || self.dice.chance(per_mille)))
            .map(|other| if is_inbound { (other, member) } else { (member, other) })
            .collect()
    }

    async fn block_calls(&mut self) {
        let calls = self.pick_links(700);
        let network = &self.cluster.network;
        calls.iter().for_each(|(from, to)| network.set_blocked(*from, *to, true));
        clock::pass(self.dice.millis(500, 8_000)).await;
        calls.iter().for_each(|(from, to)| network.set_blocked(*from, *to, false));
    }

    async fn hold_lane(&mut self) {
        let lanes = [Lane::Log, Lane::Log, Lane::Heartbeat, Lane::Requests, Lane::Snapshot];
        let lane = *self.dice.pick(&lanes);
        let links = self.pick_links(700).into_iter();
        let gates =
            Vec::from_iter(links.map(|(from, to)| self.cluster.network.hold(from, to, lane)));
        clock::pass(self.dice.millis(100, 4_000)).await;
        let pause_max_ms = *self.dice.pick(&[10, 100, 400]);
        for gate in gates.iter().cycle().take(self.dice.below(20)) {
            gate.release_one();
            clock::pass(self.dice.millis(1, pause_max_ms)).await;
        }
        gates.iter().for_each(|gate| gate.open());
    }

    async fn storm(&mut self, usual: LinkConditions) {
        self.cluster.network.set_weather(LinkConditions {
            latency_ms: (1, self.dice.between(50, 400)),
            lost: self.dice.between(0, 300) as u32,
            repeated: 100,
            reset: self.dice.between(0, 50) as u32,
        });
        clock::pass(self.dice.millis(200, 4_000)).await;
        self.cluster.network.set_weather(usual);
    }

    async fn make_unfit(&mut self) {
        let Some(process) = self.cluster.process(self.member) else { return };
        process.consensus().set_unfit_to_lead(true);
        clock::pass(self.dice.millis(100, 6_000)).await;
        process.consensus().set_unfit_to_lead(false);
    }

    async fn crash(&mut self, members: &[usize]) {
        for member in members {
            self.cluster.crash(*member, &mut self.dice).await;
        }
        self.bring_back(members).await;
    }

    /// Restarts each member after a random delay.
    async fn bring_back(&mut self, members: &[usize]) {
        let cluster = &self.cluster;
        let mut starts = Vec::new();
        for &member in members {
            let longest = *self.dice.pick(&[100, 3_000, 8_000]);
            let span = self.dice.millis(1, longest);
            starts.push(async move {
                clock::pass(span).await;
                cluster.start(&[member]).await;
            });
        }
        futures::future::join_all(starts).await;
    }

    /// Lets the leader choose its successor, or calls `MoveLeader` and cancels some of the calls.
    async fn transfer(&mut self) {
        self.member = self.cluster.leader().unwrap_or(self.member);
        let Some(process) = self.cluster.process(self.member) else { return };
        if self.dice.chance(200) {
            let schedule = &process.observer.schedule;
            let outcome = schedule.run(Box::pin(process.consensus().transfer_leader(None)));
            let outcome = process.await_response(Duration::from_secs(10), outcome).await;
            let name = process.observer.process;
            return self.cluster.world.note(format_args!("{name} handed over: {outcome:?}"));
        }
        let other = self.pick_other();
        let target = self.cluster.id(other);
        let term = process.member.leadership().term;
        let timeout_max_ms = *self.dice.pick(&[20, 600, 10_000, 10_000]);
        let mut client = process.maintenance();
        let call = client.move_leader(MoveLeaderRequest { target_id: target.0 });
        match process.await_response(self.dice.millis(1, timeout_max_ms), call).await {
            Some(Ok(_)) if other != self.member => {
                let outcome = self.check_has_led(other, target, term);
                self.cluster.world.check_response("Maintenance/MoveLeader", outcome);
            }
            Some(Ok(_)) => {}
            Some(Err(status)) => process.observer.check_error(&status),
            None => self.cluster.world.reach(RareState::TransferCancelled),
        }
    }

    fn check_has_led(&self, member: usize, id: MemberId, since_term: u64) -> Result<()> {
        let process = self.cluster.process(member);
        let leads = process.is_some_and(|it| it.member.leadership().leader == Some(id));
        let has_led = self.cluster.network.last_term_led_by(id) >= Some(since_term);
        ensure!(leads || has_led, "m{member} has not led since term {since_term}");
        Ok(())
    }

    async fn slow_disk(&mut self) {
        self.cluster.slow_disk(self.member, self.dice.millis(50, 2_000));
        let span = self.dice.millis(500, 6_000);
        if self.dice.chance(250) {
            clock::pass(span / 4).await;
            self.break_disk().await;
        } else {
            clock::pass(span).await;
        }
        self.cluster.recover_disk(self.member);
    }

    async fn break_disk(&mut self) {
        let member = self.member;
        let Some(process) = self.cluster.process(member).filter(|it| it.claim()) else { return };
        self.cluster.break_disk(member, &mut self.dice);
        let stopped = timeout(NOTICED_WITHIN, process.consensus().stopped()).await.is_ok();
        self.cluster.world.note(format_args!("m{member} noticed: {stopped}"));
        if !process.observer.is_dead() {
            self.crash(&[member]).await;
        }
    }
}
