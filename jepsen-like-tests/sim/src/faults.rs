//! Injects faults during a run.
//!
//! Invariants: faults may overlap, and each ends by itself or at the latest in [`Nemesis::heal`]. A
//! member that stops without an injected cause is a finding.
//!
//! Must not know: what clients do.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::network::LinkConditions;
use crate::plan::{Fault, SimPlan};
use crate::random::Dice;

/// The fault injector.
pub(crate) struct Nemesis {
    cluster: Arc<SimCluster>,
    plan: SimPlan,
    dice: Dice,
    /// The tasks that restart members and restore links after a delay.
    under_way: Vec<JoinHandle<()>>,
}

/// The time to wait for a member to stop after a disk failure is injected. The member may not
/// notice the failure at all, because it may have nothing to write.
const NOTICED_WITHIN: Duration = Duration::from_secs(4);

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
        while Instant::now() < end {
            clock::pass(self.dice.millis(low, high)).await;
            self.notice_the_dead();
            if !self.plan.faults.is_empty() {
                let fault = *self.dice.pick(&self.plan.faults);
                self.inject(fault).await;
            }
        }
    }

    /// Ends all faults, restores the links and restarts every member that is down.
    pub(crate) async fn heal(&mut self) {
        self.cluster.world.note(format_args!("healing"));
        for back in self.under_way.drain(..) {
            // A panic in a recovery task has already been reported.
            drop(back.await);
        }
        self.cluster.network.set_weather(LinkConditions::CALM);
        self.cluster.network.restore_all_links();
        self.notice_the_dead();
        let down = self.cluster.down();
        self.cluster.start(&down).await;
    }

    fn notice_the_dead(&self) {
        for member in self.cluster.running() {
            let process = self.cluster.process(member);
            let process = process.filter(|it| !it.has_stopped_empty());
            if process.is_some_and(|process| !process.consensus().metrics().is_running) {
                self.cluster.world.report(format_args!("m{member} stopped by itself"));
            }
        }
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::OneWay => {
                let (one, other) = self.two();
                self.cut(vec![(one, other)]);
            }
            Fault::TwoWay => {
                let (one, other) = self.two();
                self.cut(vec![(one, other), (other, one)]);
            }
            Fault::Isolated => {
                let one = self.dice.below(self.cluster.size());
                let others = (0..self.cluster.size()).filter(|other| *other != one);
                self.cut(others.flat_map(|other| [(one, other), (other, one)]).collect());
            }
            Fault::Storm => self.storm(),
            Fault::Crash => self.crash_one().await,
            Fault::CrashAll => {
                for member in self.cluster.running() {
                    self.cluster.crash(member, &mut self.dice).await;
                    self.bring_back(member);
                }
            }
            Fault::Restart => {
                if let Some(member) = self.one_running() {
                    self.cluster.stop(member).await;
                    self.bring_back(member);
                }
            }
            Fault::Transfer => self.transfer(),
            Fault::DiskError => {
                if let Some(member) = self.one_running() {
                    self.disk_error(member).await;
                }
            }
            Fault::SlowDisk => self.slow_disk().await,
            Fault::Firewall => self.firewall(),
            Fault::Unfit => self.unfit(),
        }
    }

    fn firewall(&mut self) {
        let Some(member) = self.leader_or_any() else { return };
        let is_inbound = self.dice.chance(700);
        let others = (0..self.cluster.size()).filter(|other| *other != member);
        let calls: Vec<_> = others
            .filter(|_| self.dice.chance(800))
            .map(|other| if is_inbound { (other, member) } else { (member, other) })
            .collect();
        let network = self.cluster.network.clone();
        calls.iter().for_each(|(from, to)| network.set_blocked(*from, *to, true));
        let span = self.dice.millis(500, 8_000);
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            calls.iter().for_each(|(from, to)| network.set_blocked(*from, *to, false));
        }));
    }

    fn unfit(&mut self) {
        let Some(process) = self.leader_or_any().and_then(|member| self.cluster.process(member))
        else {
            return;
        };
        self.cluster.world.note(format_args!("{} is unfit to lead", process.observer.process));
        process.consensus().set_unfit_to_lead(true);
        let span = self.dice.millis(100, 6_000);
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            process.consensus().set_unfit_to_lead(false);
        }));
    }

    /// Picks the leader half of the time, and otherwise any running member.
    fn leader_or_any(&mut self) -> Option<usize> {
        let leader = self.cluster.leader().filter(|_| self.dice.chance(500));
        leader.or_else(|| self.one_running())
    }

    fn two(&mut self) -> (usize, usize) {
        let one = self.dice.below(self.cluster.size());
        let step = 1 + self.dice.below(self.cluster.size() - 1);
        (one, (one + step) % self.cluster.size())
    }

    fn one_running(&mut self) -> Option<usize> {
        let running = self.cluster.running();
        (!running.is_empty()).then(|| *self.dice.pick(&running))
    }

    fn cut(&mut self, links: Vec<(usize, usize)>) {
        for (from, to) in &links {
            self.cluster.network.set_cut(*from, *to, true);
        }
        let span = self.dice.millis(100, 6_000);
        let network = self.cluster.network.clone();
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            for (from, to) in links {
                network.set_cut(from, to, false);
            }
        }));
    }

    fn storm(&mut self) {
        let weather = LinkConditions {
            latency_ms: (1, self.dice.between(50, 400)),
            lost: self.dice.between(0, 300) as u32,
            repeated: 100,
            reset: self.dice.between(0, 50) as u32,
        };
        self.cluster.network.set_weather(weather);
        let (span, usual) = (self.dice.millis(200, 4_000), self.plan.link_conditions);
        let network = self.cluster.network.clone();
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            network.set_weather(usual);
        }));
    }

    async fn crash_one(&mut self) {
        let Some(member) = self.leader_or_any() else { return };
        self.cluster.crash(member, &mut self.dice).await;
        self.bring_back(member);
    }

    /// Restarts a member in the background after a random delay.
    fn bring_back(&mut self, member: usize) {
        let longest = *self.dice.pick(&[100, 3_000, 8_000]);
        let span = self.dice.millis(1, longest);
        let cluster = Arc::clone(&self.cluster);
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            cluster.start(&[member]).await;
        }));
    }

    fn transfer(&mut self) {
        let Some(process) = self.cluster.leader().and_then(|leader| self.cluster.process(leader))
        else {
            return;
        };
        let to = self.dice.below(self.cluster.size());
        let to = self.dice.chance(700).then(|| self.cluster.id(to));
        let world = Arc::clone(&self.cluster.world);
        self.under_way.push(tokio::spawn(async move {
            let outcome = process.consensus().transfer_leader(to).await;
            world.note(format_args!("{} handed over: {outcome:?}", process.observer.process));
        }));
    }

    async fn slow_disk(&mut self) {
        let Some(member) = self.one_running() else { return };
        self.cluster.slow_disk(member, self.dice.millis(50, 2_000));
        let span = self.dice.millis(500, 6_000);
        if self.dice.chance(250) {
            clock::pass(span / 4).await;
            return self.disk_error(member).await;
        }
        let cluster = Arc::clone(&self.cluster);
        self.under_way.push(tokio::spawn(async move {
            clock::pass(span).await;
            cluster.recover_disk(member);
        }));
    }

    async fn disk_error(&mut self, member: usize) {
        self.cluster.break_disk(member, &mut self.dice);
        let stopped = self.cluster.stopped_by_itself(member, NOTICED_WITHIN).await;
        self.cluster.world.note(format_args!("m{member} noticed: {stopped}"));
        self.cluster.crash(member, &mut self.dice).await;
        self.bring_back(member);
    }
}
