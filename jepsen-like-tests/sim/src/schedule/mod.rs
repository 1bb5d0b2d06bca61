//! Decides when the tasks of a process run, and how long the steps of its threads take.
//!
//! Invariants: a schedule only delays work, and never loses it. Apart from pauses and syncs, it
//! lets time pass only while the world is disturbed, so deadlines hold in a healed cluster.
//!
//! Must not know: what a task does.

mod ports;
mod turn;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::log::SyncTime;
use raft::tasks::{Scheduler, ThreadStep};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use self::ports::SimService;
use crate::durability::Disks;
use crate::features::Feature;
use crate::power_cuts::PowerCuts;
use crate::random::Dice;
use crate::rare::RareState;
use crate::triggers::Trigger;
use crate::world::SimWorld;

/// Each task joins one of this many groups at random. The tasks of a group starve together.
const GROUPS: usize = 16;
/// The number of turns at one instant from which a process counts as spinning.
const TURNS_PER_INSTANT_MAX: u32 = 200_000;

/// The scheduler of one process.
pub(crate) struct Schedule {
    world: Arc<SimWorld>,
    member: usize,
    sync_takes: SyncTime,
    pub(crate) power_cuts: Arc<PowerCuts>,
    state: Mutex<ScheduleState>,
    /// Is notified when pauses end early.
    pub(crate) resumed: Notify,
}

struct ScheduleState {
    dice: Dice,
    /// Decides on which connection a client's call arrives.
    connections: Dice,
    /// The probability, in thousandths, that a ready task goes to the back of the queue.
    yields_per_mille: u32,
    /// The probability, in thousandths, that a step of a thread is late.
    late_steps_per_mille: u32,
    /// The share of the groups that are slow, in thousandths.
    slow_per_mille: u32,
    groups: [TaskGroup; GROUPS],
    /// The time of the latest turn, and the number of turns at that time.
    turns: (Instant, u32),
    /// The latest step of the log, and the time at which it runs.
    log_step: (ThreadStep, Instant),
    has_ended: bool,
}

struct TaskGroup {
    held_until: Instant,
    /// The longest wait before each turn, or 0 if the group is not slow.
    lag_max_ms: u64,
}

/// The decision on a task that is ready.
enum TurnDecision {
    Run,
    Yield,
    WaitUntil(Instant),
}

impl Schedule {
    pub(crate) fn new(
        world: &Arc<SimWorld>,
        disks: &Arc<Disks>,
        member: usize,
        start: u64,
    ) -> Arc<Self> {
        let mut dice = world.dice(&format!("schedule of m{member}.{start}"));
        let mut draw = |feature, shares: &[u32]| *dice.pick(shares) * u32::from(world.has(feature));
        let yields_per_mille = draw(Feature::Shuffling, &[50, 300, 600]);
        let late_steps_per_mille = draw(Feature::Steps, &[2, 10, 30, 200]);
        let slow_per_mille = draw(Feature::Starvation, &[0, 100, 100, 250]);
        let now = Instant::now();
        let groups = std::array::from_fn(|_| TaskGroup {
            held_until: now,
            lag_max_ms: draw_lag_max_ms(&mut dice, slow_per_mille),
        });
        Arc::new(Self {
            world: Arc::clone(world),
            member,
            sync_takes: disks.0[member].sync_takes.clone(),
            power_cuts: Arc::new(PowerCuts::new(world, disks, member, start)),
            state: Mutex::new(ScheduleState {
                dice,
                connections: world.dice(&format!("connections of m{member}.{start}")),
                yields_per_mille,
                late_steps_per_mille,
                slow_per_mille,
                groups,
                turns: (now, 0),
                log_step: (ThreadStep::Acknowledge, now),
                has_ended: false,
            }),
            resumed: Notify::new(),
        })
    }

    /// Returns the time that the log lets pass before it takes records from its queue. With
    /// separate steps, the disk's time passes between the write and the sync instead.
    pub(crate) fn time_before_write(&self) -> SyncTime {
        if self.world.has(Feature::Steps) { SyncTime::default() } else { self.sync_takes.clone() }
    }

    /// Stops all tasks and handlers of the process, as SIGSTOP does. Its clocks keep running.
    pub(crate) fn pause(&self, span: Duration) {
        self.world.note(format_args!("m{} pauses for {span:?}", self.member));
        (0..GROUPS).for_each(|group| self.hold(group, span));
    }

    /// Stops a random group of tasks.
    pub(crate) fn starve(&self, span: Duration) {
        let group = self.draw_group();
        self.world.note(format_args!("m{} starves group {group} for {span:?}", self.member));
        self.hold(group, span);
    }

    /// Chooses other groups to be slow, so that one run tries many orders of the same tasks.
    /// `per_mille` replaces the usual share of slow groups for this draw.
    pub(crate) fn redraw_lags(&self, per_mille: Option<u32>) {
        let state = &mut *self.state.lock();
        let per_mille = per_mille.unwrap_or(state.slow_per_mille);
        for group in &mut state.groups {
            group.lag_max_ms = draw_lag_max_ms(&mut state.dice, per_mille);
        }
    }

    /// Ends all pauses and all starvation early.
    pub(crate) fn resume(&self) {
        self.state.lock().groups.iter_mut().for_each(|group| group.held_until = Instant::now());
        self.resumed.notify_waiters();
    }

    /// Lets the tasks of a dead process finish without delays or checks.
    pub(crate) fn end(&self) {
        self.power_cuts.stop();
        self.resume();
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.has_ended, true) && state.log_step.0 == ThreadStep::Sync {
            self.world.reach(RareState::CrashBetweenWriteAndSync);
        }
    }

    fn hold(&self, group: usize, span: Duration) {
        let mut state = self.state.lock();
        let until = &mut state.groups[group].held_until;
        *until = (Instant::now() + span).max(*until);
    }

    fn draw_group(&self) -> usize {
        self.state.lock().dice.below(GROUPS)
    }

    fn is_disturbed(&self) -> bool {
        self.world.is_disturbed.load(Ordering::Relaxed)
    }

    fn decide(&self, group: usize, has_waited: bool) -> TurnDecision {
        let now = Instant::now();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.turns = (now, if state.turns.0 == now { state.turns.1 + 1 } else { 0 });
        if state.turns.1 == TURNS_PER_INSTANT_MAX && !state.has_ended {
            self.world.report(format_args!("a task of m{} spins without waiting", self.member));
        }
        let TaskGroup { held_until, lag_max_ms } = state.groups[group];
        if state.turns.1 >= TURNS_PER_INSTANT_MAX {
            TurnDecision::WaitUntil(now + Duration::from_secs(1))
        } else if state.has_ended {
            TurnDecision::Run
        } else if now < held_until {
            TurnDecision::WaitUntil(held_until)
        } else if lag_max_ms > 0 && !has_waited && self.is_disturbed() {
            TurnDecision::WaitUntil(now + state.dice.millis(0, lag_max_ms))
        } else if state.dice.chance(state.yields_per_mille) {
            TurnDecision::Yield
        } else {
            TurnDecision::Run
        }
    }

    fn draw_delay(&self, step: ThreadStep) -> Duration {
        if !self.world.has(Feature::Steps) {
            return Duration::ZERO;
        }
        let mut state = self.state.lock();
        let sync_ms = self.sync_takes.get().as_millis() as u64;
        let usual = match step {
            ThreadStep::Sync => state.dice.millis(sync_ms.div_ceil(4), sync_ms),
            _ => Duration::ZERO,
        };
        // A rare step is late more often than a step that every entry passes.
        let (per_mille, limits_ms): (u32, &[u64]) = match step {
            ThreadStep::Mark | ThreadStep::Recycle => (400, &[20, 100, 500]),
            ThreadStep::Compact => (state.late_steps_per_mille, &[3]),
            _ => (state.late_steps_per_mille, &[2, 2, 2, 2, 2, 20, 20, 300]),
        };
        if !self.is_disturbed() || !state.dice.chance(per_mille) {
            return usual;
        }
        let limit_ms = *state.dice.pick(limits_ms);
        usual + state.dice.millis(1, limit_ms)
    }

    /// Tries a power cut after the log's previous step.
    fn follow_log(&self, step: ThreadStep, delay: Duration) {
        let now = Instant::now();
        let previous = std::mem::replace(&mut self.state.lock().log_step, (step, now + delay));
        let per_mille = match previous {
            (ThreadStep::Mark, at) if at == now => {
                self.world.reach(RareState::RecordQueuedDuringMark);
                300
            }
            (ThreadStep::Recycle, _) => 300,
            _ => 1,
        };
        self.power_cuts.sample(per_mille);
        if step == ThreadStep::Recycle {
            self.world.signal(Trigger::Purge, self.member);
        }
    }
}

fn draw_lag_max_ms(dice: &mut Dice, slow_per_mille: u32) -> u64 {
    if dice.chance(slow_per_mille) { *dice.pick(&[3, 20, 100]) } else { 0 }
}

impl Scheduler for Schedule {
    fn adopt(self: Arc<Self>, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        self.run(task)
    }

    fn delay(&self, step: ThreadStep) -> Option<Duration> {
        if self.state.lock().has_ended {
            return None;
        }
        let delay = self.draw_delay(step);
        if !matches!(step, ThreadStep::Apply | ThreadStep::Compact | ThreadStep::Blocking) {
            self.follow_log(step, delay);
        }
        (!delay.is_zero()).then_some(delay)
    }
}
