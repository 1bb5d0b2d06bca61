//! Runs fault injection rounds on a cluster that the harness starts, for `check` and for `rounds`.
//! A round sends traffic, injects faults, heals them, sends more traffic, and runs every checker.
//!
//! Invariants: the first rounds begin with each selected fault once. A cluster that served and then
//! stops serving is a finding, not a harness error.
//!
//! Must not know: how a checker decides.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use checkers::finding::{Finding, Promise};
use clap::ValueEnum as _;
use proto::etcdserverpb::DeleteRangeRequest;
use rand::SeedableRng as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;

use super::faults::ClusterFault;
use super::leader_track::LeaderTrack;
use super::lock_clients::LockPlan;
use super::own_cluster::{ClusterPlan, OwnCluster};
use super::rare_states::{RareState, RareStates};
use super::report::{CheckReport, RoundReport};
use super::schedule::Schedule;
use super::traffic::{self, Evidence, Traffic, TrafficPlan};
use super::{injector, judge};
use crate::rounds::load::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, wait_for_acknowledged, wait_for_new_write};
use crate::{digest, pause};

/// The number of steady clients that read and write, and the pause of each between two operations.
const CLIENTS: (usize, Duration) = (6, Duration::from_millis(10));
/// The number of writes that must be acknowledged before a fault, and again after it is healed.
const WRITES_AROUND_FAULT: u64 = 100;
/// The minimum duration of a round, so that leases expire during it.
const ROUND_MIN: Duration = Duration::from_secs(4);
/// The store is emptied after this many rounds, so that large values never fill its quota.
const ROUNDS_PER_CLEARING: u64 = 20;

/// The guarantees that Engram gives and etcd does not.
///
/// *Source*: in etcd 3.7.3, `IsTxnSerializable` in `server/etcdserver/txn/txn.go` is true for a
/// transaction without operations, so a member compares its own old state. `Mutex.Lock` in
/// `client/v3/concurrency/mutex.go`, which serves `Lock`, deletes its key after a failed wait
/// without any condition, even if a repeated call holds the lock with that key by then. `recvLoop`
/// in `server/etcdserver/api/v3rpc/watch.go` reads the revision after it has added the watch.
const NOT_PROMISED_BY_ETCD: [Promise; 3] = [
    Promise::ComparisonIsCurrent,
    Promise::RepeatedLockExclusive,
    Promise::WatchBeginsAfterCreation,
];

/// The cluster to start and the faults to inject into it.
#[derive(Debug, Clone)]
pub(super) struct FaultInjectionPlan {
    pub(super) cluster: ClusterPlan,
    pub(super) seed: u64,
    pub(super) rounds: Option<u64>,
    /// The faults to inject. An empty list means the default faults.
    pub(super) faults: Vec<ClusterFault>,
}

impl FaultInjectionPlan {
    /// Returns the faults with which a round can begin, in the order of the first rounds.
    fn round_faults(&self) -> Vec<ClusterFault> {
        let chosen = |fault: &&ClusterFault| match self.faults.is_empty() {
            true => !fault.is_of_machine(),
            false => self.faults.contains(fault),
        };
        let all = ClusterFault::value_variants().iter().filter(chosen).copied();
        all.filter(|fault| !fault.is_continuous() && fault.fits(self.cluster.size)).collect()
    }

    /// Starts members that have the disks and clocks that the faults need.
    async fn start_cluster(&self, folder: &Path) -> Result<OwnCluster> {
        let size = self.cluster.size;
        for fault in &self.faults {
            ensure!(fault.fits(size), "the fault `{}` needs at least 3 members", fault.name());
        }
        OwnCluster::start_for(&self.cluster, folder, &self.faults).await
    }

    fn compacts(&self) -> bool {
        self.faults.is_empty() || self.faults.contains(&ClusterFault::Compact)
    }

    /// Returns the fault with which a round begins.
    fn draw_fault(&self, number: u64, random: &mut ChaCha8Rng) -> ClusterFault {
        let faults = self.round_faults();
        let in_turn = usize::try_from(number).ok().and_then(|number| faults.get(number));
        let drawn = faults.choose_weighted(random, |fault| fault.weight()).ok();
        in_turn.or(drawn).copied().unwrap_or(ClusterFault::Compact)
    }
}

/// Starts a fresh cluster in `folder`, injects faults round by round, and prints the result of
/// each. `observe` gets each round's evidence.
///
/// *Errors*: the cluster did not start.
pub(super) async fn run(
    plan: &FaultInjectionPlan,
    folder: &Path,
    report: &mut CheckReport,
    observe: &mut dyn FnMut(&Evidence),
) -> Result<()> {
    let mut runner = RoundRunner::start(plan, folder).await?;
    let size = runner.cluster.size();
    let program = plan.cluster.program.display();
    let members = if size == 1 { "1 member".to_owned() } else { format!("{size} members") };
    report.subject = format!("{program}, version {}: {members}", runner.cluster.version);
    println!("{}", report.subject);
    let leaders = LeaderTrack::start(runner.cluster.sites().to_vec(), runner.clock);
    while let Some((round, findings)) = runner.run_next(report, observe).await {
        report.add(round, findings);
        report.leaders = leaders.changes();
    }
    if !report.findings.is_empty() {
        runner.cluster.save_data();
    }
    Ok(())
}

/// A cluster, and the rounds that remain to be run on it.
pub(super) struct RoundRunner<'a> {
    plan: &'a FaultInjectionPlan,
    pub(super) cluster: OwnCluster,
    clock: Instant,
    numbers: std::ops::Range<u64>,
    /// Whether the last round has paused a member.
    pub(super) has_paused: bool,
}

impl<'a> RoundRunner<'a> {
    pub(super) async fn start(plan: &'a FaultInjectionPlan, folder: &Path) -> Result<Self> {
        let cluster = plan.start_cluster(folder).await?;
        let rounds = plan.rounds.unwrap_or_else(|| plan.round_faults().len().max(1) as u64);
        Ok(Self { plan, cluster, clock: Instant::now(), numbers: 0..rounds, has_paused: false })
    }

    /// Runs a round, adds its counts to `report`, and returns its result. Returns `None` after the
    /// last round, and after a round in which the cluster stopped serving.
    pub(super) async fn run_next(
        &mut self,
        report: &mut CheckReport,
        observe: &mut dyn FnMut(&Evidence),
    ) -> Option<(RoundReport, Vec<Finding>)> {
        let number = self.numbers.next()?;
        let mut random = ChaCha8Rng::seed_from_u64(self.plan.seed);
        random.set_stream(number + 1);
        let fault = self.plan.draw_fault(number, &mut random);
        self.has_paused = false;
        let began_ns = self.now_ns();
        let name = format!("round {}", number + 1);
        let mut round = RoundReport { name, action: fault.name(), ..RoundReport::default() };
        let outcome = self.run_round(number, fault, random, (&mut round, report), observe).await;
        round.span_ns = (began_ns, self.now_ns());
        let mut findings = outcome.unwrap_or_else(|error| {
            self.numbers = 0..0;
            round.action += " failed";
            round.fault_ns = (round.fault_ns.0.max(began_ns), round.span_ns.1);
            vec![unavailability_finding(fault, &error)]
        });
        for text in self.cluster.find_panics() {
            // The log keeps the panic, so each later round would report it again.
            self.numbers = 0..0;
            findings.push(Finding { promise: Promise::Serves, text, evidence: Vec::new() });
        }
        if !self.cluster.is_engram {
            report.take_known(&mut findings, &NOT_PROMISED_BY_ETCD);
        }
        round.findings = findings.len();
        Some((round, findings))
    }

    async fn run_round(
        &mut self,
        number: u64,
        fault: ClusterFault,
        mut random: ChaCha8Rng,
        (round, report): (&mut RoundReport, &mut CheckReport),
        observe: &mut dyn FnMut(&Evidence),
    ) -> Result<Vec<Finding>> {
        if number > 0 && number.is_multiple_of(ROUNDS_PER_CLEARING) {
            self.clear_store().await?;
        }
        let began = Instant::now();
        let mut traffic = Traffic::start(TrafficPlan {
            sites: self.cluster.sites().to_vec(),
            clock: self.clock,
            prefix: String::new(),
            seed: self.plan.seed,
            round: number,
            clients: CLIENTS,
            is_exclusive: true,
            compacts: self.plan.compacts(),
            has_crowd: true,
            locks: LockPlan::MANY,
        })
        .await?;
        let load = Arc::clone(&traffic.load);
        let injected = self.inject(fault, &mut random, &load, round, &mut report.counts.rare).await;
        let mut findings = match injected {
            Ok(findings) => findings,
            Err(error) => {
                // The timeline shows when the cluster stopped serving.
                report.plot_responses(&traffic.stop().await?.operations);
                report.plot_errors(&load);
                return Err(error);
            }
        };
        pause::pause(ROUND_MIN.saturating_sub(began.elapsed())).await;
        let evidence = traffic.finish().await;
        report.plot_errors(&load);
        let evidence = evidence?;
        observe(&evidence);
        round.gap_ns = report.count(&evidence);
        let differ = self.compare_members(evidence.last_revision).await?;
        report.checked.extend(judge::checked_promises(&evidence).chain(fault.own_promise()));
        report.checked.insert(Promise::Serves);
        report.checked.extend((self.cluster.size() > 1).then_some(Promise::MembersAgree));
        findings.extend(judge::findings(evidence));
        findings.extend(differ);
        Ok(findings)
    }

    /// Injects and heals the faults of a round, between acknowledged writes. Returns the findings
    /// of the faults' own requests.
    async fn inject(
        &mut self,
        fault: ClusterFault,
        random: &mut ChaCha8Rng,
        load: &RoundLoad,
        round: &mut RoundReport,
        rare: &mut RareStates,
    ) -> Result<Vec<Finding>> {
        let cluster = &mut self.cluster;
        wait_for_acknowledged(load, WRITES_AROUND_FAULT, "before the fault").await?;
        let leader = cluster.leader().await?;
        round.fault_ns.0 = load.now_ns();
        let mut findings = Vec::new();
        if fault.can_overlap() {
            let mut kinds = self.plan.round_faults();
            kinds.retain(|kind| kind.can_overlap());
            let schedule = Schedule::draw(random, fault, &kinds, cluster.size(), leader);
            round.action = schedule.describe();
            self.has_paused = schedule.faults.iter().any(|it| it.kind == ClusterFault::Pause);
            injector::run(&schedule, cluster, load, rare).await?;
        } else {
            (round.action, findings) = fault.inject_alone(cluster, random, load, rare).await?;
        }
        cluster.all_ready().await?;
        wait_for_new_write(load).await?;
        round.fault_ns.1 = load.now_ns();
        wait_for_acknowledged(load, load.acknowledged() + WRITES_AROUND_FAULT, "after the fault")
            .await?;
        rare.add(RareState::LeaderReplaced, usize::from(cluster.leader().await? != leader));
        Ok(findings)
    }

    /// Compares the members' keys and, for Engram, the digests of their whole states.
    async fn compare_members(&self, revision: i64) -> Result<Option<Finding>> {
        let sites = self.cluster.sites();
        let differ = judge::check_agreement(sites, revision).await?;
        if differ.is_some() || !self.cluster.has_digest {
            return Ok(differ);
        }
        let urls = Vec::from_iter(sites.iter().map(|site| site.access.url().to_owned()));
        let text = digest::disagreement(&urls, RECOVERY_DEADLINE).await?;
        Ok(text.map(|text| Finding { promise: Promise::MembersAgree, text, evidence: Vec::new() }))
    }

    /// Deletes the keys of all earlier rounds, and compacts their history.
    async fn clear_store(&self) -> Result<()> {
        let site = &self.cluster.sites()[0];
        let clear = async || {
            let all =
                DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
            KvClient::new(site.access.dial().await?).delete_range(all).await?;
            let revision = traffic::write_through_all(self.cluster.sites(), "cleared").await?;
            traffic::compact(site, revision, false).await
        };
        let attempt = async || clear().await.map_err(|error| format!("{error:#}"));
        pause::until("emptying the store", RECOVERY_DEADLINE, attempt).await
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

fn unavailability_finding(fault: ClusterFault, error: &anyhow::Error) -> Finding {
    let text = format!("{error:#}");
    let mut lines = text.lines();
    let first = lines.next().unwrap_or_default();
    Finding {
        promise: Promise::Serves,
        text: format!("After the fault `{}` the cluster did not work: {first}", fault.name()),
        evidence: lines.map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(size: usize, faults: &[ClusterFault]) -> FaultInjectionPlan {
        let cluster = ClusterPlan { program: "etcd".into(), flags: Vec::new(), size };
        FaultInjectionPlan { cluster, seed: 1, rounds: None, faults: faults.to_vec() }
    }

    #[test]
    fn each_selected_fault_that_suits_the_cluster_size_gets_a_round() {
        use ClusterFault::{
            Compact, Cut, Delay, Kill, MoveLeader, Pause, PowerLoss, Restart, Snapshot,
        };
        let all = [Kill, Pause, Restart, Cut, Delay, MoveLeader, Snapshot];
        assert_eq!(plan(3, &[]).round_faults(), all);
        assert_eq!(plan(1, &[PowerLoss, Kill]).round_faults(), [Kill, PowerLoss]);
        assert_eq!(plan(1, &[]).round_faults(), [Kill, Pause, Restart]);
        let chosen = plan(3, &[Compact, Cut]);
        assert_eq!(chosen.round_faults(), [Cut]);
        assert!(chosen.compacts() && !plan(3, &[Cut]).compacts());
    }
}
