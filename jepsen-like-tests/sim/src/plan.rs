//! The plan of a run: cluster sizes, network conditions and faults, all derived from the seed.
//!
//! Every seed selects a different mix of faults (swarm testing), because a fault that is always
//! enabled hides bugs that the other faults would find on their own.

use std::time::Duration;

use raft::Retention;
use raft::log::LogLimits;
use watch::Limits;

use crate::network::LinkConditions;
use crate::partitions::Partition;
use crate::random::Dice;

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
    /// The shortest and longest time between two membership changes, in milliseconds. `None`
    /// disables membership changes.
    pub(crate) between_changes_ms: Option<(u64, u64)>,
    /// Whether members require a healthy cluster before they accept a membership change.
    pub(crate) strict_changes: bool,
    /// The shortest and longest time between two NOSPACE alarms, in milliseconds. `None` disables
    /// the alarms.
    pub(crate) between_alarms_ms: Option<(u64, u64)>,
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
    /// Whether members lose their data and repair themselves, instead of an operator changing them.
    pub(crate) repairs: bool,
    /// Whether the cluster follows a second one, and switches roles with it.
    pub(crate) moves: bool,
}

impl SimPlan {
    /// Generates a plan from the run's random stream.
    pub(crate) fn generate(dice: &mut Dice) -> Self {
        let faults: Vec<Fault> = Fault::USUAL.into_iter().filter(|_| dice.chance(600)).collect();
        Self {
            members: 3,
            clients: dice.between(2, 5) as usize,
            keys: dice.between(1, 5) as usize,
            chaos: dice.millis(8_000, 25_000),
            pause_max_ms: *dice.pick(&[5, 30, 100]),
            between_faults_ms: *dice.pick(&[(50, 2_000), (500, 4_000), (2_000, 8_000)]),
            link_conditions: random_link_conditions(dice),
            faults,
            retention: Retention {
                flush_bytes: *dice.pick(&[2_000, 64 << 20]),
                flush_interval: *dice.pick(&[Duration::from_secs(1), Duration::from_secs(5)]),
                keep_entries: *dice.pick(&[5, 50, 1000]),
                keep_bytes: *dice.pick(&[1_000, 20_000, 1 << 20]),
            },
            log_limits: LogLimits {
                segment_bytes: *dice.pick(&[8 << 10, 32 << 10, 128 << 10]),
                cached_bytes_max: *dice.pick(&[0, 4_000, 1 << 20]),
                ..LogLimits::default()
            },
            watch_limits: random_watch_limits(dice),
            holders: dice.between(1, 3) as usize,
            lease_checkpoint_interval: *dice.pick(&[
                Duration::from_secs(1),
                Duration::from_secs(3),
                Duration::from_secs(300),
            ]),
            progress_interval: *dice.pick(&[Duration::from_millis(300), Duration::from_secs(60)]),
            joiners: 0,
            between_changes_ms: None,
            strict_changes: true,
            between_alarms_ms: None,
            distance_max_ms: 0,
            clocks_stand_still: false,
            between_switches_ms: None,
            engine_flushes_per_mille: 0,
            trial: Trial::Rest,
            partition: Partition::LeaderPortClosed,
            repairs: false,
            moves: false,
        }
        .with_changes(dice)
        .with_alarms(dice)
        .with_distances(dice)
        .with_clocks(dice)
        .with_authentication(dice)
        .with_disks(dice)
        .with_trial(dice)
        .with_partitions(dice)
    }

    /// Enables membership changes in half of the runs. Some of these runs start with a single
    /// member.
    fn with_changes(self, dice: &mut Dice) -> Self {
        if dice.chance(500) {
            return self;
        }
        Self {
            members: *dice.pick(&[1, 3, 3]),
            joiners: dice.between(1, 4) as usize,
            between_changes_ms: Some(*dice.pick(&[(100, 2_000), (1_000, 6_000)])),
            strict_changes: dice.chance(500),
            ..self
        }
    }

    /// Enables occasional NOSPACE alarms and full disks in a quarter of the runs.
    fn with_alarms(self, dice: &mut Dice) -> Self {
        let interval_ms = dice.chance(250).then(|| *dice.pick(&[(100, 2_000), (2_000, 8_000)]));
        Self { between_alarms_ms: interval_ms, ..self }
    }

    /// Adds wide-area latency between the members in some runs.
    fn with_distances(self, dice: &mut Dice) -> Self {
        Self { distance_max_ms: *dice.pick(&[0, 0, 0, 20, 60, 100]), ..self }
    }

    fn with_clocks(self, dice: &mut Dice) -> Self {
        Self { clocks_stand_still: dice.chance(300), ..self }
    }

    fn with_authentication(self, dice: &mut Dice) -> Self {
        let interval_ms = dice.chance(300).then(|| *dice.pick(&[(100, 2_000), (1_000, 6_000)]));
        Self { between_switches_ms: interval_ms, ..self }
    }

    /// Enables slow disks in half of the runs. In some of these runs the limit on unsynced bytes is
    /// so low that the leader stops accepting proposals.
    fn with_disks(mut self, dice: &mut Dice) -> Self {
        self.engine_flushes_per_mille = *dice.pick(&[0, 5, 50]);
        if dice.chance(500) {
            self.faults.push(Fault::SlowDisk);
            self.log_limits.unsynced_bytes_max = *dice.pick(&[2_000, 64 << 20, 64 << 20]);
        }
        self
    }

    pub(crate) fn with_repairs(self, dice: &mut Dice) -> Self {
        let members = *dice.pick(&[3, 3, 5]);
        Self {
            repairs: true,
            members,
            joiners: 0,
            between_changes_ms: None,
            between_alarms_ms: None,
            ..self
        }
    }

    pub(crate) fn with_moves(self, dice: &mut Dice) -> Self {
        Self {
            moves: true,
            members: 3,
            joiners: 0,
            between_changes_ms: None,
            between_alarms_ms: None,
            between_switches_ms: None,
            holders: self.holders * dice.below(2),
            chaos: self.chaos * 2,
            trial: Trial::Rest,
            ..self
        }
    }

    fn with_trial(self, dice: &mut Dice) -> Self {
        let trial = *dice.pick(&[
            Trial::Rest,
            Trial::FollowerReturns,
            Trial::SlowFollowers,
            Trial::CorruptMember,
        ]);
        Self { trial, ..self }
    }

    fn with_partitions(mut self, dice: &mut Dice) -> Self {
        let faults = [Fault::Firewall, Fault::Unfit];
        self.faults.extend(faults.into_iter().filter(|_| dice.chance(400)));
        Self { partition: *dice.pick(&Partition::ALL), ..self }
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Messages from one member to another are dropped.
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
}

impl Fault {
    /// The faults that most runs include. The others are selected separately.
    pub(crate) const USUAL: [Fault; 9] = [
        Fault::OneWay,
        Fault::TwoWay,
        Fault::Isolated,
        Fault::Storm,
        Fault::Crash,
        Fault::CrashAll,
        Fault::Restart,
        Fault::Transfer,
        Fault::DiskError,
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
    /// One member applies a different value than the other members.
    CorruptMember,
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
