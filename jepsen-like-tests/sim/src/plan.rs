//! The plan of a run: cluster sizes, network conditions and faults, all derived from the seed.
//!
//! Every seed selects a different mix of faults (swarm testing), because a fault that is always
//! enabled hides bugs that the other faults would find on their own.

use std::time::Duration;

use raft::Retention;
use raft::log::LogLimits;
use watch::Limits;

use crate::features::Feature;
use crate::network::LinkConditions;
use crate::partitions::Partition;
use crate::random::Dice;
use crate::world::SimWorld;

/// The parameters of one simulation run.
#[derive(Clone, Debug)]
pub(crate) struct SimPlan {
    pub(crate) members: usize,
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    /// The duration of the fault injection phase.
    pub(crate) chaos: Duration,
    /// The longest pause of a client between two operations, in milliseconds.
    pub(crate) pause_max_ms: u64,
    /// The shortest and longest time between two faults, in milliseconds.
    pub(crate) between_faults_ms: (u64, u64),
    pub(crate) link_conditions: LinkConditions,
    pub(crate) faults: Vec<Fault>,
    pub(crate) retention: Retention,
    pub(crate) log_limits: LogLimits,
    pub(crate) watch_limits: Limits,
    /// The number of clients that hold leases.
    pub(crate) holders: usize,
    /// The interval at which the remaining TTL of a lease is checkpointed to the log.
    pub(crate) lease_checkpoint_interval: Duration,
    /// The interval at which idle watchers get a progress notification.
    pub(crate) progress_interval: Duration,
    /// The maximum number of members that are added during the run.
    pub(crate) joiners: usize,
    /// Whether a further member runs with `--spare`.
    pub(crate) has_spare: bool,
    /// The shortest and longest time between two membership changes, in milliseconds.
    pub(crate) between_changes_ms: (u64, u64),
    /// Whether all members require a healthy cluster before they accept a membership change.
    pub(crate) strict_changes: bool,
    /// The shortest and longest time between two shortages of space, in milliseconds.
    pub(crate) between_alarms_ms: (u64, u64),
    /// The maximum distance between two members, expressed as the minimum one-way latency of their
    /// link in milliseconds.
    pub(crate) distance_max_ms: u64,
    /// Whether the members' clocks occasionally stop and jump.
    pub(crate) clocks_stand_still: bool,
    /// The shortest and longest time before authentication is enabled again, in milliseconds.
    /// `None` leaves authentication disabled.
    pub(crate) between_switches_ms: Option<(u64, u64)>,
    /// The probability, in thousandths, that a storage engine flushes spontaneously before a write.
    pub(crate) engine_flushes_per_mille: u32,
    /// The final test that the cluster must pass after all faults have been healed.
    pub(crate) trial: Trial,
    /// The long-lasting partition during which the healed cluster must keep serving.
    pub(crate) partition: Partition,
    /// Whether the cluster follows a second one.
    pub(crate) moves: bool,
}

impl SimPlan {
    /// Generates the plan for the run's features. No feature changes the number of draws, so the
    /// rest of a plan stays the same when a feature is overridden.
    pub(crate) fn generate(world: &SimWorld) -> Self {
        let dice = &mut world.dice("plan");
        let has = |feature| world.has(feature);
        let faults = Fault::ALL
            .into_iter()
            .filter(|(_, feature, per_mille)| dice.chance(*per_mille) && has(*feature));
        let faults = faults.map(|(fault, ..)| fault).collect();
        let sizes = if has(Feature::Joins) { [1, 1, 1, 3, 3] } else { [3, 3, 3, 3, 5] };
        let members = *dice.pick(&sizes);
        let members = if has(Feature::Growth) { 1 } else { members };
        let joiners = dice.between(1, 3) as usize + usize::from(members == 1);
        let weather = random_link_conditions(dice);
        let mut plan = Self {
            members,
            clients: dice.between(2, 5) as usize,
            keys: dice.between(1, 5) as usize,
            chaos: dice.millis(12_000, 30_000),
            pause_max_ms: *dice.pick(&[5, 30, 100]),
            between_faults_ms: *dice.pick(&[(50, 2_000), (500, 4_000), (2_000, 8_000)]),
            link_conditions: if has(Feature::Partitions) { weather } else { LinkConditions::CALM },
            faults,
            retention: Retention {
                flush_bytes: *dice.pick(&[2_000, 64 << 20]),
                // A quiet member waits 20 times as long.
                flush_interval: Duration::from_millis(*dice.pick(&[250, 250, 1000, 5000])),
                keep_entries: *dice.pick(&[5, 50, 1000]),
                keep_bytes: *dice.pick(&[1_000, 20_000, 1 << 20]),
            },
            log_limits: LogLimits {
                segment_bytes: *dice.pick(&[8 << 10, 32 << 10, 128 << 10]),
                cached_bytes_max: *dice.pick(&[0, 4_000, 1 << 20]),
                unsynced_bytes_max: if dice.chance(170) { 2_000 } else { 64 << 20 },
            },
            watch_limits: random_watch_limits(dice),
            holders: dice.between(3, 12) as usize,
            lease_checkpoint_interval: *dice.pick(&[
                Duration::from_secs(1),
                Duration::from_secs(3),
                Duration::from_secs(300),
            ]),
            progress_interval: *dice.pick(&[Duration::from_millis(300), Duration::from_secs(60)]),
            joiners: if has(Feature::Joins) { joiners } else { 2 * usize::from(members == 1) },
            has_spare: has(Feature::Spares),
            between_changes_ms: *dice.pick(&[(100, 2_000), (1_000, 6_000)]),
            strict_changes: dice.chance(500),
            between_alarms_ms: *dice.pick(&[(100, 2_000), (2_000, 8_000)]),
            distance_max_ms: dice.pick(&[20, 60, 100]) * u64::from(has(Feature::Distances)),
            clocks_stand_still: has(Feature::StoppedClocks),
            between_switches_ms: has(Feature::Users)
                .then_some(*dice.pick(&[(100, 2_000), (1_000, 6_000)])),
            engine_flushes_per_mille: *dice.pick(&[0, 5, 50]),
            trial: *dice.pick(&Trial::ALL),
            partition: *dice.pick(&Partition::ALL),
            moves: false,
        };
        if has(Feature::Stragglers) {
            plan.retention = Retention { flush_bytes: 2_000, keep_entries: 5, ..plan.retention };
        }
        if has(Feature::Moves) || has(Feature::Standbys) { plan.with_moves(dice) } else { plan }
    }

    /// Returns the slot of the spare member, if the run has one.
    pub(crate) fn spare(&self) -> Option<usize> {
        self.has_spare.then_some(self.members + self.joiners)
    }

    fn with_moves(self, dice: &mut Dice) -> Self {
        Self {
            moves: true,
            holders: self.holders * dice.below(2),
            chaos: self.chaos * 3 / 2,
            trial: Trial::Rest,
            ..self
        }
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Messages to or from a member are dropped.
    OneWay,
    /// Messages between two members are dropped in both directions.
    TwoWay,
    /// A member is cut off from all others.
    Isolated,
    /// All links temporarily delay, lose and duplicate more messages than usual.
    Storm,
    /// A member loses power.
    Crash,
    /// All members lose power.
    CrashAll,
    /// A member is stopped cleanly and started again.
    Restart,
    /// The leader is requested to transfer its leadership.
    Transfer,
    /// A member's disk fails. The member must stop by itself, and restarts from its synced data.
    DiskError,
    /// A member's log disk becomes slow, and may fail before it recovers.
    SlowDisk,
    /// A firewall blocks calls in one direction between a member and some or all other members.
    /// Calls in the opposite direction still work.
    Firewall,
    /// A member is temporarily marked as unfit to lead, so it hands over or avoids the leadership.
    Unfit,
    /// One lane to or from a member is held, and then releases one message at a time.
    HeldLane,
}

impl Fault {
    /// Each fault with its feature, and with the share of that feature's runs that have the fault,
    /// in thousandths.
    const ALL: [(Fault, Feature, u32); 13] = [
        (Fault::OneWay, Feature::Partitions, 700),
        (Fault::TwoWay, Feature::Partitions, 700),
        (Fault::Isolated, Feature::Partitions, 700),
        (Fault::Storm, Feature::Partitions, 700),
        (Fault::Firewall, Feature::Partitions, 500),
        (Fault::Crash, Feature::Crashes, 700),
        (Fault::CrashAll, Feature::Crashes, 700),
        (Fault::Restart, Feature::Crashes, 700),
        (Fault::DiskError, Feature::Crashes, 700),
        (Fault::Transfer, Feature::Transfers, 1000),
        (Fault::Unfit, Feature::Transfers, 500),
        (Fault::SlowDisk, Feature::SlowDisks, 1000),
        (Fault::HeldLane, Feature::HeldLanes, 1000),
    ];
}

/// The final test of a run, which the cluster must pass after all faults have been healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    /// The cluster stays idle.
    Rest,
    /// A follower is cut off for a while and then rejoins.
    FollowerReturns,
    /// The log disks of all followers are slow while clients write.
    SlowFollowers,
}

impl Trial {
    const ALL: [Self; 3] = [Self::Rest, Self::FollowerReturns, Self::SlowFollowers];
}

fn random_link_conditions(dice: &mut Dice) -> LinkConditions {
    let high = *dice.pick(&[1, 10, 60]);
    LinkConditions {
        latency_ms: (0, high),
        lost: *dice.pick(&[0, 0, 10, 50]),
        repeated: *dice.pick(&[0, 20, 100]),
        reset: *dice.pick(&[0, 0, 5, 20]),
    }
}

fn random_watch_limits(dice: &mut Dice) -> Limits {
    if dice.chance(300) {
        return Limits::default();
    }
    Limits {
        queue_items_max: *dice.pick(&[1, 4, 64]),
        catch_up_revisions_max: *dice.pick(&[1, 3, 50]),
        catch_up_watchers_max: *dice.pick(&[1, 4]),
        response_bytes_max: *dice.pick(&[200, 100_000]),
        fragment_bytes_max: *dice.pick(&[200, 100_000]),
        ..Limits::default()
    }
}
