//! Runs a cluster as the standby of a busy source, before any clients of its own start. The source
//! is written and compacted directly, so a standby that falls behind needs a new snapshot.
//!
//! Invariants checked: a standby raises no alarm for a sound source, always has a whole copy, and
//! catches up after the faults, also while its leader is cut off from the source. It is promoted
//! only after the source is lost, and never becomes the primary while a member of the source has
//! another history.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest};
use raft_proto::log::command::Request;
use tokio::time::{Instant, timeout_at};

use crate::cluster::{SimCluster, SimProcess, SimSource};
use crate::faults::Nemesis;
use crate::features::Feature;
use crate::moves::{cut_members, request, start_source, state};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::rare::RareState;
use crate::stalls::pass_before;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, write_through};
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
            cut_members(cluster, source, phase.end),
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
}

/// Cuts first the leader and then all members off from the source, switches the source off at some
/// point of a seed, and promotes the standby.
pub(crate) async fn lose_source(cluster: &Arc<SimCluster>) {
    let Some(source) = cluster.source.as_deref() else { return };
    let (world, mut dice) = (&cluster.world, cluster.world.dice("loss of the source"));
    let phase = StandbyPhase { cluster, source, end: Instant::now(), has_odd_member: false };
    let are_members = || cluster.running().iter().all(|it| cluster.members().contains(it));
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    eventually(cluster, deadline, "a removed member still runs", are_members).await;
    let leader = cluster.leader().filter(|_| cluster.running().len() > 1);
    source.cut_members.lock().extend(leader);
    for member in cluster.running().into_iter().filter(|it| Some(*it) != leader) {
        write_through(cluster, member, Instant::now() + LIVENESS_TIMEOUT).await;
    }
    source.cut_members.lock().clear();
    phase.wait_for_copy(&mut dice).await;
    clock::pass(LIVENESS_TIMEOUT / 3).await;

    let terms = world.ledger.lock().terms();
    source.is_cut.store(true, Relaxed);
    StandbyPhase { end: Instant::now() + LIVENESS_TIMEOUT / 2, ..phase }.use_source().await;
    // A member with a much longer election timeout is the last to notice the loss.
    if world.ledger.lock().terms() > terms && !world.has(Feature::MixedFlags) {
        world.report(format_args!("the leader changed, although no member reached the source"));
    }
    source.is_cut.store(false, Relaxed);
    let end = Instant::now() + dice.millis(0, 4_000);
    while !state(cluster).has_staged_rows && pass_before(end, Duration::from_millis(1)).await {}
    source.is_cut.store(true, Relaxed);
    for member in source.cluster.members() {
        source.cluster.switch_off(member, &mut dice).await;
    }
    if dice.chance(500) {
        for member in cluster.running() {
            cluster.crash(member, &mut dice).await;
        }
        cluster.start(&cluster.down()).await;
    }
    promote(cluster, source, &mut dice).await;
}

/// Promotes a standby whose source is off, and checks that a restart finds the same keys.
async fn promote(cluster: &Arc<SimCluster>, source: &SimSource, dice: &mut Dice) {
    let (world, deadline) = (&cluster.world, Instant::now() + LIVENESS_TIMEOUT);
    let mut had_staged_rows = state(cluster).has_staged_rows;
    while let Err(error) = request(cluster, Action::Promote, dice).await {
        if Instant::now() > deadline {
            return world.report(format_args!("the promotion keeps failing: {error}"));
        }
        had_staged_rows = state(cluster).has_staged_rows;
    }
    if had_staged_rows {
        world.reach(RareState::PromotedDuringSeed);
    }
    for member in cluster.running() {
        cluster.stop(member).await;
    }
    cluster.start(&cluster.down()).await;
    let processes = || cluster.running().into_iter().filter_map(|it| cluster.process(it));
    let is_promoted = || processes().all(|it| it.reader().follow_phase() == Phase::Finished);
    eventually(cluster, Instant::now() + LIVENESS_TIMEOUT, "a member still follows", is_promoted)
        .await;
    let copied = world.ledger.lock().newest();
    processes().for_each(|process| check_copy(cluster, source, &process, copied));
}

/// Checks that a member has exactly the keys that the source had at a revision.
fn check_copy(cluster: &SimCluster, source: &SimSource, process: &SimProcess, revision: i64) {
    let everything = RangeRequest { range_end: vec![0].into(), ..requests::range("\0") };
    let stored = process.reader().range(&everything).unwrap_or_default().kvs;
    let stored = Vec::from_iter(stored.iter().filter_map(|kv| kv.decode().ok()));
    if !stored.iter().eq(source.cluster.world.ledger.lock().range(&[0], &[0], revision)) {
        let member = process.observer.process;
        cluster.world.report(format_args!("{member} has no whole copy of revision {revision}"));
    }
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
            let Some(process) = source.process(*dice.pick(&source.members())) else { continue };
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
            let members = [(); 2].map(|()| dice.below(self.source.plan.members));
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
                let odd = dice.below(self.source.plan.members);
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
        // A removed member may still run, and gets no more entries.
        let members_have_all = || {
            let Some(listed) = cluster.committed_members() else { return false };
            let is_listed = |slot: &usize| listed.iter().any(|it| it.id == cluster.id(*slot));
            cluster.running().into_iter().filter(is_listed).all(has_all)
        };
        loop {
            let state = state(cluster);
            if !state.alarm.is_empty() {
                drop(request(cluster, Action::Resume, dice).await);
            } else if state.phase() == Phase::Following && members_have_all() {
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
        let mut has_copy = false;
        loop {
            clock::pass(SAMPLE_INTERVAL).await;
            let now = state(self.cluster);
            if has_copy && now.has_staged_rows {
                world.reach(RareState::StandbySeededAgain);
            }
            if now.sequence <= sequence {
                continue;
            }
            if !now.alarm.is_empty() && !self.has_odd_member {
                world.report(format_args!("a standby of a sound source reports: {}", now.alarm));
            }
            if has_copy && now.phase() == Phase::Seeding {
                world.report(format_args!("the standby gave up its copy"));
            }
            for process in
                self.cluster.running().into_iter().filter_map(|it| self.cluster.process(it))
            {
                check_copy(self.cluster, self.source, &process, process.reader().revision().0);
            }
            (sequence, has_copy) = (now.sequence, now.phase() != Phase::Seeding);
        }
    }
}
