//! Draws the faults of a round from the seed: their members, their order and how they overlap.
//!
//! A fault often hits the members that the previous fault has hit, or exactly the others. That
//! yields a pause during a restart, or slow followers and then a deposed leader.
//!
//! Invariants: each fault begins once and ends once. A schedule waits for writes only while a
//! majority has no fault and no link is delayed.
//!
//! Must not know: how a fault is injected.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use rig::partitions::Cut;

use super::faults::ClusterFault;

/// The numbers of faults in a round. Each entry is equally likely.
const FAULT_COUNTS: [usize; 5] = [1, 2, 2, 3, 4];
/// The time for which a fault lasts before the next step. Mostly, no election timeout passes.
const SHORT_MS: Range<u64> = 100..1000;
const LONG_MS: Range<u64> = 1500..3500;
/// The time between two steps that belong together.
const BRIEF_MS: Range<u64> = 0..250;
/// The limits for the delay of one direction of a link. Each entry is equally likely.
const DELAYS_MAX_MS: [u64; 4] = [50, 300, 600, 1200];

/// The faults of one round, and the steps that begin and end them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Schedule {
    pub(super) faults: Vec<PlannedFault>,
    pub(super) steps: Vec<ScheduleStep>,
    /// The member that leads when the schedule begins.
    pub(super) leader: usize,
    size: usize,
}

/// One fault of a schedule.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub(super) kind: ClusterFault,
    /// The members that have the fault, or the target of a transfer.
    pub(super) members: Vec<usize>,
    /// The effects on the network.
    pub(super) cuts: Vec<Cut>,
}

/// One step of a schedule. A fault is named by its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScheduleStep {
    Begin(usize),
    End(usize),
    /// The crowd of clients sends requests all at once, with many large values or with few.
    Burst {
        is_large: bool,
    },
    Wait(Duration),
    /// The majority must acknowledge writes, after an election if one is needed.
    AwaitWrites,
}

impl Schedule {
    /// Draws a schedule that begins with a fault of the kind `first`, and continues with `kinds`.
    pub(super) fn draw(
        random: &mut ChaCha8Rng,
        first: ClusterFault,
        kinds: &[ClusterFault],
        size: usize,
        leader: usize,
    ) -> Self {
        let mut schedule = Self { faults: Vec::new(), steps: Vec::new(), leader, size };
        let mut active: Vec<usize> = Vec::new();
        for index in 0..FAULT_COUNTS.choose(random).copied().unwrap_or(1) {
            let drawn = kinds.choose_weighted(random, |kind| kind.weight()).ok();
            let mut kind = drawn.copied().filter(|_| index > 0).unwrap_or(first);
            let mut members = schedule.draw_members(random, kind);
            let stopped = schedule.faults.last().filter(|previous| previous.kind.stops_members());
            let pauses_start = stopped.is_some()
                && kinds.contains(&ClusterFault::Pause)
                && random.random_bool(0.25);
            if let Some(stopped) = stopped.filter(|_| pauses_start) {
                kind = ClusterFault::Pause;
                members.clone_from(&stopped.members);
            }
            let cuts = schedule.draw_cuts(random, kind, &members);
            schedule.faults.push(PlannedFault { kind, members, cuts });
            if pauses_start || random.random_bool(0.25) {
                schedule.end_faults(random, &mut active, 0.5);
            }
            let begin = ScheduleStep::Begin(index);
            // A burst matters most if the members have to queue it.
            let stalls = matches!(kind, ClusterFault::Pause | ClusterFault::Cut);
            let burst = ScheduleStep::Burst { is_large: stalls && random.random_bool(0.5) };
            if random.random_bool(0.3) {
                schedule.steps.extend([burst, draw_wait(random, BRIEF_MS), begin]);
            } else {
                schedule.steps.extend([begin, burst]);
            }
            if !active.is_empty() && random.random_bool(0.6) {
                schedule.steps.push(draw_wait(random, BRIEF_MS));
                schedule.steps.extend(active.drain(..).map(ScheduleStep::End));
            }
            active.push(index);
            let length_ms = if random.random_bool(0.15) { LONG_MS } else { SHORT_MS };
            schedule.steps.push(draw_wait(random, length_ms));
        }
        schedule.end_faults(random, &mut active, 1.0);
        schedule
    }

    /// Returns whether a majority of the members has none of these faults.
    pub(super) fn spares_a_majority(&self, active: &[usize]) -> bool {
        let faults = active.iter().map(|index| &self.faults[*index]);
        let harmful = faults.filter(|fault| fault.kind != ClusterFault::MoveLeader);
        let hit: BTreeSet<&usize> = harmful.flat_map(|fault| &fault.members).collect();
        2 * hit.len() < self.size
    }

    /// Describes the faults in the order of their beginnings.
    pub(super) fn describe(&self) -> String {
        let describe = |fault: &PlannedFault| {
            let names = Vec::from_iter(fault.members.iter().map(|at| format!("m{}", at + 1)));
            let members = match fault.members[..] {
                [at] if at == self.leader => format!("{}, the leader", names[0]),
                _ if names.len() == self.size => "all members at once".to_owned(),
                _ => names.join(" and "),
            };
            match (fault.kind, fault.cuts.first()) {
                (ClusterFault::Kill, _) => format!("killed {members}"),
                (ClusterFault::Restart, _) => format!("restarted {members}"),
                (ClusterFault::Pause, _) => format!("paused {members}"),
                (ClusterFault::Delay, _) => format!("delayed the links of {members}"),
                (ClusterFault::MoveLeader, _) => format!("made {} the leader", names[0]),
                (_, Some(Cut::Refused(_))) => format!("refused the connections of {members}"),
                (_, Some(Cut::SendsNothing(_))) => format!("held the bytes from {members}"),
                (_, Some(Cut::ReceivesNothing(_))) => format!("held the bytes for {members}"),
                (_, Some(Cut::Apart(..))) => format!("cut one link of {members}"),
                _ => format!("cut off {members}"),
            }
        };
        Vec::from_iter(self.faults.iter().map(describe)).join("; ")
    }

    /// Ends the active faults in a random order. Before each, the schedule waits for writes with
    /// this probability, if the majority can acknowledge them.
    fn end_faults(&mut self, random: &mut ChaCha8Rng, active: &mut Vec<usize>, awaits: f64) {
        active.shuffle(random);
        while let Some(&index) = active.last() {
            let is_delayed = active.iter().any(|it| self.faults[*it].kind == ClusterFault::Delay);
            if random.random_bool(awaits) && self.spares_a_majority(active) && !is_delayed {
                self.steps.push(ScheduleStep::AwaitWrites);
            }
            self.steps.extend([ScheduleStep::End(index), draw_wait(random, BRIEF_MS)]);
            active.pop();
        }
    }

    fn draw_members(&self, random: &mut ChaCha8Rng, kind: ClusterFault) -> Vec<usize> {
        let all_but =
            |spared: &[usize]| Vec::from_iter((0..self.size).filter(|it| !spared.contains(it)));
        let follower = (self.leader + random.random_range(1..self.size.max(2))) % self.size;
        let mut members = match (random.random_range(0..10), self.faults.last()) {
            _ if kind == ClusterFault::MoveLeader => vec![follower],
            (0..4, Some(previous)) => all_but(&previous.members),
            (4..6, Some(previous)) => previous.members.clone(),
            _ => match random.random_range(0..10) {
                0..4 => vec![self.leader],
                4..6 => vec![follower],
                6..8 if kind == ClusterFault::Kill => all_but(&[]),
                _ => all_but(&[self.leader]),
            },
        };
        if kind == ClusterFault::Restart {
            members.truncate(1);
        }
        if members.is_empty() { vec![self.leader] } else { members }
    }

    fn draw_cuts(&self, random: &mut ChaCha8Rng, kind: ClusterFault, hit: &[usize]) -> Vec<Cut> {
        match kind {
            ClusterFault::Cut => {
                let shape = random.random_range(0..7);
                let offset = random.random_range(1..self.size);
                let cut = |&at: &usize| match shape {
                    0 => Cut::Refused(at),
                    1 => Cut::SendsNothing(at),
                    2 => Cut::ReceivesNothing(at),
                    3 => Cut::Apart(at, (at + offset) % self.size),
                    _ => Cut::Silent(at),
                };
                hit.iter().map(cut).collect()
            }
            ClusterFault::Delay => {
                let max_ms = DELAYS_MAX_MS.choose(random).copied().unwrap_or(0);
                let pairs =
                    (0..self.size).flat_map(|to| (0..self.size).map(move |from| (from, to)));
                let links = pairs.filter(|(from, to)| from != to);
                let delay = |(from, to)| {
                    Cut::Delayed(from, to, Duration::from_millis(random.random_range(0..=max_ms)))
                };
                links
                    .filter(|(from, to)| hit.contains(from) || hit.contains(to))
                    .map(delay)
                    .collect()
            }
            _ => Vec::new(),
        }
    }
}

fn draw_wait(random: &mut ChaCha8Rng, range_ms: Range<u64>) -> ScheduleStep {
    ScheduleStep::Wait(Duration::from_millis(random.random_range(range_ms)))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;
    use ClusterFault::{Delay, Kill, MoveLeader, Pause, Restart};

    fn draw(seed: u64, size: usize) -> Schedule {
        let mut kinds = vec![Kill, Pause, Restart, ClusterFault::Cut, Delay, MoveLeader];
        kinds.retain(|kind| kind.fits(size));
        Schedule::draw(&mut ChaCha8Rng::seed_from_u64(seed), Pause, &kinds, size, 0)
    }

    #[test]
    fn every_fault_ends_and_writes_are_awaited_only_from_a_majority() {
        for (seed, size) in (0..500).zip([1, 2, 3, 5].into_iter().cycle()) {
            let schedule = draw(seed, size);
            let mut active = Vec::new();
            for step in &schedule.steps {
                match step {
                    ScheduleStep::Begin(index) => active.push(*index),
                    ScheduleStep::End(index) => active.retain(|it| it != index),
                    ScheduleStep::AwaitWrites => assert!(schedule.spares_a_majority(&active)),
                    ScheduleStep::Burst { .. } | ScheduleStep::Wait(_) => {}
                }
            }
            assert_eq!(active, [0; 0], "seed {seed}");
            assert_eq!(schedule.faults[0].kind, Pause);
            assert_eq!(schedule, draw(seed, size));
        }
    }

    #[test]
    fn ordinary_seeds_stall_the_followers_and_then_the_leader() {
        let texts = Vec::from_iter((0..200).map(|seed| draw(seed, 3).describe()));
        let wanted = "paused m2 and m3; paused m1, the leader";
        assert!(texts.iter().any(|text| text.starts_with(wanted)), "{texts:?}");
    }
}
