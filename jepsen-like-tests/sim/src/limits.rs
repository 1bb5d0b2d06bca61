//! Lowers the limits and windows of a process, so that a few clients with small values reach them.
//! Each process draws its own limits, so the members of a cluster differ.

use raft::PipelineLimits;
use server::Tuning;

use crate::features::Feature;
use crate::observer::ProcessName;
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::world::SimWorld;

/// Returns the plan's tuning, with about half of its limits lowered, if the run has small limits.
pub(crate) fn draw(world: &SimWorld, plan: &SimPlan, process: ProcessName) -> Tuning {
    let mut tuning = Tuning {
        retention: plan.retention,
        log_limits: plan.log_limits,
        watch_limits: plan.watch_limits.clone(),
        lease_checkpoint_interval: plan.lease_checkpoint_interval,
        ..Tuning::default()
    };
    // The clients' values are small, so few batches have the usual size for compression. But values
    // that imitate the log's bytes must reach the log unchanged.
    if !world.has(Feature::LogValues) {
        tuning.pipeline.compressed_bytes_min = 1;
    }
    if !world.has(Feature::SmallLimits) {
        return tuning;
    }
    let dice = &mut world.dice(&format!("limits of {process}"));
    lower_pipeline(dice, &mut tuning.pipeline);
    lower(dice, &mut tuning.retention.flush_bytes, &[1, 500]);
    lower(dice, &mut tuning.retention.keep_bytes, &[1, 5_000, 50_000]);
    lower(dice, &mut tuning.log_limits.segment_bytes, &[6 << 10]);
    lower(dice, &mut tuning.log_limits.unsynced_bytes_max, &[1, 500]);
    lower(dice, &mut tuning.lease_checkpoints_per_command_max, &[1, 2]);
    lower(dice, &mut tuning.lease_renewal_batch_max, &[1, 2]);
    let watch = &mut tuning.watch_limits;
    lower(dice, &mut watch.queue_bytes_max, &[1, 2_000]);
    lower(dice, &mut watch.hub_queue_bytes_max, &[1, 5_000]);
    lower(dice, &mut watch.control_responses_max, &[1, 2]);
    lower(dice, &mut watch.catch_up_bytes_max, &[1, 500]);
    lower(dice, &mut watch.response_bytes_max, &[1]);
    lower(dice, &mut watch.fragment_bytes_max, &[1]);
    world.note(format_args!("{process} has {tuning:?}"));
    tuning
}

fn lower_pipeline(dice: &mut Dice, limits: &mut PipelineLimits) {
    lower(dice, &mut limits.batch_bytes_max, &[1, 100, 500]);
    lower(dice, &mut limits.batch_commands_max, &[1, 2, 3]);
    lower(dice, &mut limits.uncommitted_bytes_max, &[1, 200]);
    lower(dice, &mut limits.urgent_commands_max, &[1]);
    limits.urgent_commands_max = limits.urgent_commands_max.min(limits.batch_commands_max);
    // With one entry per round trip, a distant follower could not catch up within the deadlines.
    if dice.chance(300) {
        limits.append_entries_max = dice.between(1, 3);
    } else {
        lower(dice, &mut limits.appends_in_flight_max, &[1, 2, 4]);
        lower(dice, &mut limits.append_bytes_in_flight_max, &[1, 500]);
    }
    // Smaller chunks would take most of a run's processor time.
    lower(dice, &mut limits.snapshot_chunk_bytes, &[500, 4_000]);
    lower(dice, &mut limits.apply_entries_max, &[1, 2]);
    lower(dice, &mut limits.apply_bytes_max, &[1, 200]);
    lower(dice, &mut limits.compact_rows_max, &[1, 8]);
    lower(dice, &mut limits.verified_state_bytes, &[1]);
}

fn lower<T: Copy + Ord>(dice: &mut Dice, limit: &mut T, choices: &[T]) {
    if dice.chance(500) {
        *limit = (*dice.pick(choices)).min(*limit);
    }
}
