//! Runs a cluster as the standby of a busy source, before any clients of its own start. The source
//! is written and compacted directly, so a standby that falls behind needs a new snapshot.
//!
//! Invariants checked: a standby raises no alarm for a sound source, gives up its copy only for a
//! complete snapshot, and catches up after the faults. It is never promoted beside a running
//! source, and never becomes the primary while a member of the source has another history.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use raft_proto::log::command::Request;
use tokio::time::{Instant, timeout_at};

use crate::cluster::{SimCluster, SimSource};
use crate::faults::Nemesis;
use crate::features::Feature;
use crate::moves::{request, start_source, state};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::rare::RareState;
use crate::stalls::pass_before;
use crate::verdict::{LIVENESS_TIMEOUT, write_through};
use crate::{clock, requests};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// The phase in which a cluster only follows its source.
struct StandbyPhase<'a> {
    cluster: &'a SimCluster,
    source: &'a SimSource,
    end: Instant,
    /// Whether a member of the source reports other hashes at times, which justifies an alarm.
    has_odd_member: bool,
}

/// Runs the phase, and returns once the standby has caught up.
pub(crate) async fn run(cluster: &Arc<SimCluster>, plan: &SimPlan) {
    let world = &cluster.world;
    let Some(source) = cluster.source.as_deref().filter(|_| world.has(Feature::Standbys)) else {
        return;
    };
    *world.source.lock() = Some(Arc::clone(&source.cluster.world));
    start_source(&source.cluster).await;
    let mut dice = world.dice("standby");
    let plan =
        SimPlan { chaos: plan.chaos * 2 / 3, between_faults_ms: (2_000, 8_000), ..plan.clone() };
    let has_odd_member = dice.chance(250);
    let mut phase = StandbyPhase { cluster, source, end: Instant::now(), has_odd_member };
    // The faults of some runs strike the first copy.
    if dice.chance(750) {
        phase.wait_for_copy(&mut dice).await;
    }
    phase.end = Instant::now() + plan.chaos;
    let mut nemesis = Nemesis::new(cluster, &plan);
    let faults = async {
        tokio::join!(
            nemesis.inject_faults(),
            phase.use_source(),
            phase.cut_links(),
            phase.break_downloads(),
            phase.stop_members(),
            phase.give_commands()
        );
        nemesis.heal().await;
        phase.wait_for_copy(&mut dice).await;
    };
    tokio::select! {
        biased;
        () = faults => {}
        () = phase.check_states() => {}
    }
    *world.source.lock() = None;
}

impl StandbyPhase<'_> {
    fn dice(&self, name: &str) -> Dice {
        self.cluster.world.dice(&format!("standby: {name}"))
    }

    /// Writes and compacts the source, with quiet times in between.
    async fn use_source(&self) {
        let (mut dice, source) = (self.dice("clients"), &self.source.cluster);
        let mut pause_max_ms = 0;
        while pass_before(self.end, dice.millis(1, pause_max_ms.max(1))).await {
            pause_max_ms = 200;
            let Some(process) = source.process(dice.below(source.size())) else { continue };
            let key = format!("direct{}", dice.below(8));
            let request = match dice.below(10) {
                // After an alarm, a standby can resume only if the source still has its revision.
                0 | 1 if !self.has_odd_member => {
                    pause_max_ms = *dice.pick(&[200, 200, 200, 5_000]);
                    let revision = source.world.ledger.lock().newest() - dice.pick(&[0, 0, 3]);
                    let mut client = process.kv_of_root();
                    let call = client.compact(CompactionRequest { revision, physical: false });
                    drop(timeout_at(self.end, call).await);
                    continue;
                }
                2 => Request::DeleteRange(DeleteRangeRequest {
                    key: key.into(),
                    ..Default::default()
                }),
                _ => Request::Put(requests::put(&key, "direct", 0)),
            };
            let call = requests::send(&process, request);
            drop(process.await_response(Duration::from_secs(1), call).await);
        }
    }

    async fn cut_links(&self) {
        let mut dice = self.dice("links");
        while pass_before(self.end, dice.millis(1_000, 6_000)).await {
            self.cluster.world.note(format_args!("the source is cut off"));
            self.source.is_cut.store(true, Relaxed);
            pass_before(self.end, dice.millis(100, 2_500)).await;
            self.source.is_cut.store(false, Relaxed);
        }
    }

    async fn break_downloads(&self) {
        let mut dice = self.dice("downloads");
        while pass_before(self.end, dice.millis(2_000, 15_000)).await {
            self.source.breaks_downloads.store(true, Relaxed);
            pass_before(self.end, dice.millis(1_000, 8_000)).await;
            self.source.breaks_downloads.store(false, Relaxed);
        }
    }

    /// Switches one or two members of the source off for a while. One always runs.
    async fn stop_members(&self) {
        let (mut dice, source) = (self.dice("members"), &self.source.cluster);
        let pause_max_ms = *dice.pick(&[3_000, 40_000]);
        while pass_before(self.end, dice.millis(1_000, pause_max_ms)).await {
            let members = [(); 2].map(|()| dice.below(source.size()));
            for member in members {
                source.switch_off(member, &mut dice).await;
            }
            pass_before(self.end, dice.millis(500, 8_000)).await;
            for member in members {
                source.switch_on(member).await;
            }
        }
    }

    /// Gives the commands that a standby must reject.
    async fn give_commands(&self) {
        let (mut dice, world) = (self.dice("commands"), &self.cluster.world);
        while pass_before(self.end, dice.millis(0, 1_000)).await {
            if self.has_odd_member && dice.chance(400) {
                let odd = dice.below(self.source.cluster.size());
                *self.source.odd_member.lock() = Some(odd);
                if request(self.cluster, Action::Switch, &mut dice).await.is_ok() {
                    world.report(format_args!(
                        "a switch ignored the history of the source's m{odd}"
                    ));
                }
                *self.source.odd_member.lock() = None;
            } else if request(self.cluster, Action::Promote, &mut dice).await.is_ok() {
                world.report(format_args!("the standby was promoted beside a running source"));
            }
        }
    }

    async fn wait_for_copy(&self, dice: &mut Dice) {
        let (cluster, source) = (self.cluster, &self.source.cluster);
        let deadline = Instant::now() + 4 * LIVENESS_TIMEOUT;
        // This write follows all those whose outcome is unknown.
        write_through(source, 0, deadline).await;
        let newest = source.world.ledger.lock().newest();
        let has_all =
            |it: usize| cluster.process(it).is_some_and(|it| it.reader().revision().0 >= newest);
        loop {
            let state = state(cluster);
            if !state.alarm.is_empty() {
                drop(request(cluster, Action::Resume, dice).await);
            } else if state.phase() == Phase::Following
                && cluster.members().into_iter().all(has_all)
            {
                return;
            }
            if Instant::now() > deadline {
                return cluster.world.report(format_args!("the standby stays behind in {state:?}"));
            }
            clock::pass(SAMPLE_INTERVAL).await;
        }
    }

    /// Checks each state of the standby. Never returns.
    async fn check_states(&self) {
        let world = &self.cluster.world;
        let mut sequence = 0;
        // The number of complete downloads when the copy became complete, while it is.
        let mut downloads_at_copy = None;
        loop {
            clock::pass(SAMPLE_INTERVAL).await;
            let now = state(self.cluster);
            if now.sequence <= sequence {
                continue;
            }
            if !now.alarm.is_empty() && !self.has_odd_member {
                world.report(format_args!("a standby of a sound source reports: {}", now.alarm));
            }
            let downloads = self.source.complete_downloads.load(Relaxed);
            if now.phase() == Phase::Following {
                downloads_at_copy.get_or_insert(downloads);
            } else if let Some(before) =
                downloads_at_copy.take_if(|_| now.phase() == Phase::Seeding)
            {
                world.reach(RareState::StandbySeededAgain);
                if before == downloads {
                    world
                        .report(format_args!("the standby gave up its copy for a broken snapshot"));
                }
            }
            sequence = now.sequence;
        }
    }
}
