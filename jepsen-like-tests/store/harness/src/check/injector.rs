//! Carries out a schedule of overlapping faults on a cluster.
//!
//! Invariants: the state of each process and link follows from the faults that are active, so the
//! end of one fault never heals another. A member that exits by itself fails the round, even if a
//! later fault would have killed it.
//!
//! Must not know: how a schedule is drawn, and what is checked.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;

use super::faults::ClusterFault;
use super::own_cluster::OwnCluster;
use super::rare_states::{RareState, RareStates};
use super::schedule::{Schedule, ScheduleStep};
use crate::pause::{pause, until};
use crate::rounds::load::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, wait_for_acknowledged, wait_for_new_write};

/// The number of writes that must be acknowledged during faults that spare a majority.
const WRITES_MEANWHILE: u64 = 40;
/// A member counts as starting for this long.
const STARTING: Duration = Duration::from_secs(1);

/// Runs all steps of a schedule. Afterwards all members are running and connected.
pub(super) async fn run(
    schedule: &Schedule,
    cluster: &mut OwnCluster,
    load: &RoundLoad,
    rare: &mut RareStates,
) -> Result<()> {
    let started = vec![None; cluster.size()];
    let mut injector =
        Injector { schedule, cluster, active: Vec::new(), started, transfers: JoinSet::new() };
    for step in &schedule.steps {
        match *step {
            ScheduleStep::Begin(index) => injector.begin(index, rare).await?,
            ScheduleStep::End(index) => {
                injector.active.retain(|it| *it != index);
                injector.apply_faults().await?;
            }
            ScheduleStep::Burst { is_large } => load.send_burst(is_large),
            ScheduleStep::Wait(length) => pause(length).await,
            ScheduleStep::AwaitWrites => {
                wait_for_new_write(load).await?;
                let count = load.acknowledged() + WRITES_MEANWHILE;
                wait_for_acknowledged(load, count, "during a fault").await?;
            }
        }
    }
    injector.finish_transfers().await
}

struct Injector<'a> {
    schedule: &'a Schedule,
    cluster: &'a mut OwnCluster,
    /// The indexes of the active faults.
    active: Vec<usize>,
    /// The time at which this schedule last started each member.
    started: Vec<Option<Instant>>,
    /// The requested transfers of the leadership. Each tells whether it has succeeded.
    transfers: JoinSet<bool>,
}

impl Injector<'_> {
    async fn begin(&mut self, index: usize, rare: &mut RareStates) -> Result<()> {
        let fault = &self.schedule.faults[index];
        rare.add(RareState::OverlappingFault, usize::from(!self.active.is_empty()));
        self.active.push(index);
        let spares_majority = self.schedule.spares_a_majority(&self.active);
        rare.add(RareState::MajorityLost, usize::from(!spares_majority));
        if fault.kind == ClusterFault::MoveLeader {
            self.transfers.spawn(self.cluster.move_leader(fault.members[0]));
        }
        self.apply_faults().await?;
        let mut starts = fault.members.iter().filter_map(|at| self.started[*at]);
        if fault.kind == ClusterFault::Pause && starts.any(|start| start.elapsed() < STARTING) {
            rare.add(RareState::PauseAtStart, 1);
        }
        Ok(())
    }

    async fn apply_faults(&mut self) -> Result<()> {
        let schedule = self.schedule;
        let faults = Vec::from_iter(self.active.iter().map(|index| &schedule.faults[*index]));
        self.cluster.set_cuts(faults.iter().flat_map(|fault| fault.cuts.clone()).collect());
        for at in 0..self.cluster.size() {
            let has = |kind| faults.iter().any(|it| it.kind == kind && it.members.contains(&at));
            let is_running = self.cluster.is_running(at)?;
            if has(ClusterFault::Kill) || has(ClusterFault::Restart) {
                if is_running && has(ClusterFault::Kill) {
                    self.cluster.kill(at)?;
                } else if is_running {
                    self.cluster.thaw(at)?;
                    self.cluster.stop(at).await?;
                }
                continue;
            }
            if !is_running {
                self.cluster.start_member(at)?;
                self.started[at] = Some(Instant::now());
            }
            match has(ClusterFault::Pause) {
                true => self.cluster.freeze(at)?,
                false => self.cluster.thaw(at)?,
            }
        }
        Ok(())
    }

    /// Repeats the last transfer if other faults have defeated all transfers.
    async fn finish_transfers(self) -> Result<()> {
        let mut faults = self.schedule.faults.iter();
        let Some(last) = faults.rfind(|it| it.kind == ClusterFault::MoveLeader) else {
            return Ok(());
        };
        if self.transfers.join_all().await.contains(&true) {
            return Ok(());
        }
        until("a transfer of the leadership", RECOVERY_DEADLINE, async || {
            let is_moved = self.cluster.move_leader(last.members[0]).await;
            is_moved.then_some(()).ok_or_else(|| "no member has carried it out".to_owned())
        })
        .await
    }
}
