//! How the seats of the server are divided among the levels, and lent between them.
//!
//! Invariants: a level that needs its nominal seats gets them; no level goes below its lower or
//! above its upper limit; lending keeps the sum of all seats.

use schema::Value;

use super::queues::QueueShape;

/// The most seats that one request takes.
const WIDTH_MAX: u64 = 10;

/// What the spec of a level means on this server. Numbers are seats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LevelSettings {
    pub(super) is_exempt: bool,
    pub(super) nominal: u64,
    pub(super) lower: u64,
    pub(super) upper: u64,
    /// The most that one request takes.
    pub(super) width_max: u64,
    /// None for a level that refuses at once.
    pub(super) queues: Option<QueueShape>,
}

impl LevelSettings {
    /// Of a spec, on a server with so many seats whose levels have so many shares together.
    pub(super) fn new(spec: &Value, seats: u64, all_shares: u64) -> Self {
        let nominal = seats.saturating_mul(of(spec)).div_ceil(all_shares.max(1));
        let part = |percent: &str| {
            Some(nominal.saturating_mul(limits(spec)[percent].as_u64()?).saturating_add(50) / 100)
        };
        let queues = QueueShape::read(&limits(spec)["limitResponse"]["queuing"]);
        // A flow with one wide request in each of its queues must not fill the level.
        let width = |shape: QueueShape| (nominal * 15).div_ceil(100).min(nominal / shape.hand);
        Self {
            is_exempt: spec["type"] == "Exempt",
            nominal,
            lower: nominal.saturating_sub(part("lendablePercent").unwrap_or(0)),
            upper: nominal + part("borrowingLimitPercent").unwrap_or(seats),
            width_max: queues.map_or(WIDTH_MAX, width).clamp(1, WIDTH_MAX),
            queues,
        }
    }
}

/// The shares of a level.
pub(super) fn of(spec: &Value) -> u64 {
    limits(spec)["nominalConcurrencyShares"].as_u64().unwrap_or(0)
}

fn limits(spec: &Value) -> &Value {
    &spec[if spec["type"] == "Exempt" { "exempt" } else { "limited" }]
}

/// The seats of each level, given the seats that each one asked for.
pub(super) fn divide(levels: &[(LevelSettings, u64)]) -> Vec<u64> {
    let each = |seats: fn(&LevelSettings, u64) -> u64| -> Vec<u64> {
        levels.iter().map(|(level, demand)| seats(level, *demand)).collect()
    };
    let nominal = each(|level, _| level.nominal);
    let all = nominal.iter().sum();
    let mut seats = each(|level, demand| demand.clamp(level.lower, level.nominal));
    fill(&mut seats, &each(|level, demand| demand.min(level.upper)), all);
    // Seats that no level borrows stay with their owner, ready for a burst.
    fill(&mut seats, &nominal, all);
    seats
}

/// Raises the seats towards their goals in equal parts, until their sum is `all`.
fn fill(seats: &mut [u64], goals: &[u64], all: u64) {
    let mut free = all - seats.iter().sum::<u64>();
    let lacks = seats.iter_mut().zip(goals).map(|(has, goal)| (goal.saturating_sub(*has), has));
    let mut lacks: Vec<_> = lacks.collect();
    // The modest first: what they leave of their part goes to the others.
    lacks.sort_unstable();
    for (left, (lack, has)) in (1..=lacks.len() as u64).rev().zip(lacks) {
        let part = lack.min(free / left);
        *has += part;
        free -= part;
    }
}
