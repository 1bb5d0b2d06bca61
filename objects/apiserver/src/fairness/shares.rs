//! Divides the server's seats among the priority levels, and lends idle seats between levels.
//!
//! Invariants: a level that needs its nominal seats gets them, every level stays between its lower
//! and upper limit, and lending preserves the total number of seats.

use schema::Value;

use super::queues::QueueShape;

/// The maximum number of seats that one request can occupy.
const WIDTH_MAX: u64 = 10;

/// The settings of a priority level, computed from its spec for this server. The concurrency limits
/// `nominal`, `lower` and `upper` are measured in seats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LevelSettings {
    pub(super) is_exempt: bool,
    pub(super) nominal: u64,
    pub(super) lower: u64,
    pub(super) upper: u64,
    /// The maximum number of seats that one request of this level can occupy.
    pub(super) width_max: u64,
    /// The queuing configuration. `None` for a level that rejects excess requests immediately.
    pub(super) queues: Option<QueueShape>,
}

impl LevelSettings {
    /// Computes the settings from a spec. `seats` is the server's total number of seats, and
    /// `all_shares` is the sum of the shares of all levels.
    pub(super) fn new(spec: &Value, seats: u64, all_shares: u64) -> Self {
        let nominal = seats.saturating_mul(nominal_shares(spec)).div_ceil(all_shares.max(1));
        let part = |percent: &str| {
            Some(nominal.saturating_mul(limits(spec)[percent].as_u64()?).saturating_add(50) / 100)
        };
        let queues = QueueShape::read(&limits(spec)["limitResponse"]["queuing"]);
        // A flow with one wide request in each of its queues must not fill the whole level.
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

/// Returns the nominal concurrency shares of a priority level.
pub(super) fn nominal_shares(spec: &Value) -> u64 {
    limits(spec)["nominalConcurrencyShares"].as_u64().unwrap_or(0)
}

fn limits(spec: &Value) -> &Value {
    &spec[if spec["type"] == "Exempt" { "exempt" } else { "limited" }]
}

/// Computes the seat limit of each priority level from the demand of all levels.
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

/// Raises the seat counts evenly towards their goals, until their sum is `all`.
fn fill(seats: &mut [u64], goals: &[u64], all: u64) {
    let mut free = all - seats.iter().sum::<u64>();
    let deficits = seats.iter_mut().zip(goals).map(|(has, goal)| (goal.saturating_sub(*has), has));
    let mut deficits: Vec<_> = deficits.collect();
    // Serve the smallest deficits first, so that the unused part of their share goes to the other
    // levels.
    deficits.sort_unstable();
    for (left, (deficit, has)) in (1..=deficits.len() as u64).rev().zip(deficits) {
        let part = deficit.min(free / left);
        *has += part;
        free -= part;
    }
}
