//! Runs fault injection rounds on a cluster that the harness starts. A round sends traffic, injects
//! a fault, heals it, sends more traffic, and runs every checker.
//!
//! Invariants: the first rounds inject each selected fault once. A cluster that served and then
//! stops serving is a finding, not a harness error.
//!
//! Must not know: how a checker decides.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use checkers::finding::{Finding, Promise};
use clap::ValueEnum as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::faults::ClusterFault;
use super::judge;
use super::leader_track::LeaderTrack;
use super::own_cluster::{ClusterPlan, OwnCluster};
use super::report::{CheckReport, RoundReport};
use super::traffic::{Evidence, Traffic, TrafficPlan};
use crate::pause;
use crate::process::POLL;
use crate::rounds::wait_for_acknowledged;

/// The number of clients that read and write.
const CLIENTS: usize = 6;
/// The number of writes that must be acknowledged before a fault, and again after it is healed.
const WRITES_AROUND_FAULT: u64 = 100;
/// The minimum duration of a round, so that leases expire during it.
const ROUND_MIN: Duration = Duration::from_secs(4);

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
    /// Returns the faults that are injected one per round, in the order of the first rounds.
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
}

/// Starts a fresh cluster in `folder`, and injects faults round by round. `observe` gets each
/// round's evidence.
///
/// *Errors*: the cluster did not start.
pub(super) async fn run(
    plan: &FaultInjectionPlan,
    folder: &Path,
    report: &mut CheckReport,
    observe: &mut dyn FnMut(&Evidence),
) -> Result<()> {
    let mut cluster = plan.start_cluster(folder).await?;
    let size = cluster.size();
    let program = plan.cluster.program.display();
    let members = if size == 1 { "1 member".to_owned() } else { format!("{size} members") };
    report.subject = format!("{program}, version {}: {members}", cluster.version);
    println!("{}", report.subject);
    let faults = plan.round_faults();
    let rounds = plan.rounds.unwrap_or_else(|| faults.len().max(1) as u64);
    let mut random = ChaCha8Rng::seed_from_u64(plan.seed);
    let clock = Instant::now();
    let leaders = LeaderTrack::start(cluster.sites().to_vec(), clock);
    for number in 0..rounds {
        let fault = usize::try_from(number).ok().and_then(|number| faults.get(number));
        let fault = match fault {
            Some(fault) => *fault,
            None if faults.is_empty() => ClusterFault::Compact,
            None => faults[random.random_range(0..faults.len())],
        };
        let traffic = TrafficPlan {
            sites: cluster.sites().to_vec(),
            clock,
            prefix: String::new(),
            seed: plan.seed,
            round: number,
            clients: (CLIENTS, Duration::ZERO),
            is_exclusive: true,
            compacts: plan.compacts(),
        };
        let name = format!("round {}", number + 1);
        let began_ns = u64::try_from(clock.elapsed().as_nanos())?;
        let mut round = RoundReport { name, ..RoundReport::default() };
        let outcome =
            run_round(&mut cluster, fault, &mut random, traffic, (&mut round, report), observe)
                .await;
        round.span_ns = (began_ns, u64::try_from(clock.elapsed().as_nanos())?);
        let (findings, goes_on) = match outcome {
            Ok(findings) => (findings, true),
            Err(error) => {
                round.action = format!("{} failed", fault.name());
                round.fault_ns = (round.fault_ns.0.max(began_ns), round.span_ns.1);
                (vec![unavailability_finding(fault, &error)], false)
            }
        };
        round.findings = findings.len();
        report.add(round, findings);
        report.leaders = leaders.changes();
        if !goes_on {
            break;
        }
    }
    if !report.findings.is_empty() {
        cluster.save_data();
    }
    Ok(())
}

async fn run_round(
    cluster: &mut OwnCluster,
    fault: ClusterFault,
    random: &mut ChaCha8Rng,
    traffic: TrafficPlan,
    (round, report): (&mut RoundReport, &mut CheckReport),
    observe: &mut dyn FnMut(&Evidence),
) -> Result<Vec<Finding>> {
    let began = Instant::now();
    let mut traffic = Traffic::start(traffic).await?;
    let load = Arc::clone(&traffic.load);
    let injected = async {
        wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_FAULT, "before the fault")
            .await?;
        round.fault_ns.0 = load.now_ns();
        let findings;
        (round.action, findings) = fault.inject_and_heal(cluster, random, &load).await?;
        round.fault_ns.1 = load.now_ns();
        wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_FAULT, "after the fault")
            .await?;
        Ok(findings)
    };
    let mut findings = match injected.await {
        Ok(findings) => findings,
        Err(error) => {
            // The timeline shows when the cluster stopped serving.
            report.plot_responses(&traffic.stop().await?);
            report.plot_errors(&load);
            return Err(error);
        }
    };
    while began.elapsed() < ROUND_MIN {
        pause::pause(POLL).await;
    }
    let evidence = traffic.finish().await;
    report.plot_errors(&load);
    let evidence = evidence?;
    observe(&evidence);
    round.gap_ns = report.count(&evidence);
    let differ = judge::check_agreement(cluster.sites(), evidence.last_revision).await?;
    findings.extend(judge::findings(evidence));
    findings.extend(differ);
    report.checked.extend(judge::checked_promises().chain(fault.own_promise()));
    report.checked.insert(Promise::Serves);
    report.checked.extend((cluster.size() > 1).then_some(Promise::MembersAgree));
    Ok(findings)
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
        use ClusterFault::{Compact, Cut, Kill, MoveLeader, Pause, PowerLoss, Restart, Snapshot};
        assert_eq!(plan(3, &[]).round_faults(), [Kill, Pause, Restart, Cut, MoveLeader, Snapshot]);
        assert_eq!(plan(1, &[PowerLoss, Kill]).round_faults(), [Kill, PowerLoss]);
        assert_eq!(plan(1, &[]).round_faults(), [Kill, Pause, Restart]);
        let chosen = plan(3, &[Compact, Cut]);
        assert_eq!(chosen.round_faults(), [Cut]);
        assert!(chosen.compacts() && !plan(3, &[Cut]).compacts());
    }
}
